//! The keys of a segment in the registers of a thread block, and the steps of [`block_select`](super::block_select) on them: finding the
//! k-th key, choosing among ties, and assigning output offsets.

use super::block_candidates::Boundary;
use super::block_pass::{BUCKETS, Pass};
use super::candidates::{Candidates, FEW, MANY, Staged};
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::{begin_stage, block, opaque, warp};
use crate::primitives::extremes::{block_extremes, extremes_words};
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::set::Set;
use crate::primitives::ties::Ties;
use crate::primitives::{block_sum_before, find_bucket, find_bucket_scratch, strided, warps};
use cluster_topk_abi::policy::{BlockMemory, SelectMemory};

/// The ordered keys of a segment: item `i` of thread `t` is key `THREADS × i + t`. `ALONE` says whether the block has the shared memory of a
/// multiprocessor to itself.
pub(super) struct Tile<
    W,
    const ITEMS: usize,
    const GROUPS: usize,
    const THREADS: u32,
    const ALONE: bool = false,
> {
    pub(super) held: [W; ITEMS],
    pub(super) len: u32,
    /// The number of keys of the segment from this thread's first key to the end.
    pub(super) left: u32,
}

/// The bound that the delegates give for the k-th key.
pub(super) struct Bound<W> {
    /// The interval that holds it.
    pub(super) interval: KeyInterval<W>,
    /// The delegates within it; `u32::MAX` if they do not bound the k-th key, or if many of them equal the best one.
    pub(super) delegates: u32,
}

/// The result of a search for the k-th key.
pub(super) struct Search<W, const ITEMS: usize, const THREADS: u32> {
    /// The interval that holds the k-th key. What is better is selected.
    pub(super) interval: KeyInterval<W>,
    /// Whether all keys of the interval are selected. Otherwise it is a single value, and some of the ties are.
    pub(super) is_exact: bool,
    /// This thread's keys within the bound, if only these were read: all that are in the interval or better.
    pub(super) staged: Option<Staged<W, ITEMS, THREADS>>,
}

/// A thread's items, partitioned by the interval that holds the k-th key.
#[derive(Clone, Copy)]
pub(super) struct Partitioned {
    /// Those that are better than the interval.
    pub(super) better: Set,
    /// Those within it.
    pub(super) within: Set,
    /// The output offset of the block's first item within it.
    pub(super) first_within: u32,
}

impl<W: OrderedKey, const ITEMS: usize, const GROUPS: usize, const THREADS: u32, const ALONE: bool>
    Tile<W, ITEMS, GROUPS, THREADS, ALONE>
{
    const fn memory() -> BlockMemory {
        assert!(BlockMemory::scratch_words(THREADS) >= find_bucket_scratch(THREADS));
        if ALONE {
            BlockMemory::alone(W::BYTES, THREADS, ITEMS as u32)
        } else {
            BlockMemory::of(W::BYTES, THREADS, ITEMS as u32)
        }
    }

    /// The words behind the histogram that are free until keys are staged there: one for each lane, if there are any.
    const SPARE: u32 = if Self::memory().rows > 0 { WARP } else { 0 };

    /// The shared memory of a pass.
    #[inline(always)]
    fn pass() -> Pass<THREADS> {
        Self::pass_at(const { Self::memory().histogram })
    }

    /// [`pass`](Self::pass) with the histogram at another place.
    #[inline(always)]
    fn pass_at(histogram: u32) -> Pass<THREADS> {
        let memory = const { Self::memory() };
        // SAFETY: the launch provides it, behind what else there is.
        let histogram = unsafe { Shared::<u32>::carve(histogram, BUCKETS + Self::SPARE) };
        // SAFETY: as above.
        let scratch = unsafe { Shared::<u32>::carve(memory.scratch, find_bucket_scratch(THREADS)) };
        Pass { histogram, scratch }
    }

    /// Bounds the `k`-th key by the delegates. The bucket that holds their `k`-th is divided again as long as it leaves more than `slack` delegates
    /// too many; not if that is `u32::MAX`. No key is worse than `worst`.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together with the same `k`, 0 < `k` < number of keys.
    #[inline(always)]
    pub(super) unsafe fn bound(&self, k: u32, slack: u32, worst: W) -> Bound<W> {
        begin_stage!("bound");
        let pass = Self::pass();
        let mut held_best = [W::WORST; GROUPS];
        for (item, &ordered) in self.held.iter().enumerate() {
            if let Some(delegate) = held_best.get_mut(item % GROUPS) {
                *delegate = ordered.min(*delegate);
            }
        }
        // SAFETY: the caller's promise.
        let (least, greatest) = unsafe { self.range(&held_best, k) };
        let interval = KeyInterval { least, greatest: worst, k };
        // Delegates bound the k-th key well if there are at least twice as many as k. A short segment has no more of them
        // than keys.
        if k > self.len.min(GROUPS as u32 * THREADS) / 2 {
            return Bound { interval, delegates: u32::MAX };
        }
        let (mut of_delegates, mut delegates) = (KeyInterval { greatest, ..interval }, u32::MAX);
        while of_delegates.least < of_delegates.greatest {
            let shift = of_delegates.shift(BUCKETS);
            pass.clear();
            // In the first pass no delegate is better than the interval.
            let counts_all = Self::SPARE > 0 && slack == u32::MAX;
            if counts_all && thread::index() < Self::SPARE {
                pass.histogram.store(BUCKETS + thread::index(), 0);
            }
            // SAFETY: the caller's promise, and the loop's condition is the same in all threads.
            unsafe { block::sync() };
            for &delegate in &held_best {
                if counts_all {
                    pass.count_or_drop(delegate, of_delegates.least, shift);
                } else {
                    pass.count(delegate, of_delegates, shift);
                }
            }
            // SAFETY: as above; at least as many delegates lie within the interval: those of the k best groups.
            let bucket = unsafe { pass.find(of_delegates.k) };
            let left = of_delegates.k.wrapping_sub(bucket.before);
            of_delegates = of_delegates.narrowed(bucket.index, shift, left);
            delegates = k.wrapping_sub(left).wrapping_add(bucket.count);
            if slack == u32::MAX || delegates <= k.wrapping_add(slack) {
                break;
            }
            if bucket.index == 0 {
                // If many keys equal the best one, this saves the passes that would narrow the bucket to it.
                let is_best_or_later = |&delegate: &W| delegate == least || delegate > of_delegates.greatest;
                // SAFETY: as above.
                if unsafe { block::sync_all(held_best.iter().all(is_best_or_later)) } {
                    (of_delegates.greatest, delegates) = (least, u32::MAX);
                }
            }
        }
        Bound { interval: KeyInterval { greatest: of_delegates.greatest, ..interval }, delegates }
    }

    /// Copies this thread's keys within `bound` to shared memory, if they are expected to fit. What is held beyond the last key is at least
    /// `worst`, and must not be within the bound.
    #[inline(always)]
    pub(super) fn stage(&self, bound: &Bound<W>, worst: W) -> Option<Staged<W, ITEMS, THREADS>> {
        begin_stage!("gather");
        let memory = const { Self::memory() };
        if const { Self::memory().rows == 0 }
            || bound.interval.greatest >= worst
            || bound.delegates > memory.delegates_for_rows()
        {
            return None;
        }
        // SAFETY: the launch provides it. The selected items are stored to the same bytes, but after its last use.
        let columns = unsafe { Shared::carve(memory.selected, memory.rows * THREADS) };
        Some(Staged::new(&self.held, bound.interval.greatest, columns, memory.rows, thread::index()))
    }

    /// The largest k for which one warp selects from the candidates. Beyond that it takes longer than all threads do, if `all_can`.
    pub(super) const fn max_k_of_warp(all_can: bool) -> u32 {
        // With 64 keys a thread, 8,192 segments of 16,384 keys take 203 µs if one warp selects 128 items, and 170 µs if all threads select 130.
        if ITEMS >= 64 && all_can { 64 } else { 128 }
    }

    /// The most candidates of which one warp selects. If there are few segments, with more threads each, it takes longer than all threads do.
    const BY_WARP: u32 = if ITEMS >= 32 || ITEMS as u32 * 8 >= THREADS { MANY } else { FEW };

    /// The most candidates of which all threads select, or 0: of short segments, where the staged keys leave no room for a second histogram, and where
    /// registers would be spilled. The candidates lie in place of the first histogram, and the second one in place of the staged keys.
    pub(super) const BY_BLOCK: u32 = {
        let memory = Self::memory();
        // The histogram, and the boundary or the sorted candidates.
        let has_room = memory.among_candidates().list + memory.list_bytes(BUCKETS / 2) <= memory.bytes(0)
            && Boundary::<W>::BYTES <= memory.list_bytes(0);
        match W::BYTES {
            4 if ITEMS >= 32 && has_room => BUCKETS * 4 / 8,
            8 if ITEMS >= 64 && has_room => BUCKETS * 4 / 10 / WARP * WARP,
            _ => 0,
        }
    };

    /// The candidates of the block, for the keys within a bound if they are few, from which one warp or all threads select. They lie where the
    /// histogram does.
    #[inline(always)]
    pub(super) fn candidates(by_warp: bool) -> Candidates<W> {
        let memory = const { Self::memory() };
        let capacity = if by_warp { Self::BY_WARP } else { Self::BY_BLOCK };
        const { assert!(MANY * 8 + MANY * 2 <= BUCKETS * 4) };
        // SAFETY: the launch provides it.
        unsafe {
            Candidates::carve(
                memory.histogram,
                memory.histogram + capacity * 8,
                capacity,
                memory.candidate_count(),
            )
        }
    }

    /// The shared memory with which all threads select from the candidates, in place of the staged keys.
    #[inline(always)]
    pub(super) fn among_candidates() -> (Pass<THREADS>, SelectMemory) {
        let memory = const { Self::memory().among_candidates() };
        (Self::pass_at(memory.histogram), memory)
    }

    /// Narrows the interval that holds the `k`-th key until it decides which keys are selected. Only the `staged` keys are read, if they fit.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, with the same bound and their staged keys; a barrier has followed the last use of
    /// the histogram.
    #[inline(always)]
    pub(super) unsafe fn search(
        &self,
        bound: &Bound<W>,
        staged: Option<Staged<W, ITEMS, THREADS>>,
    ) -> Search<W, ITEMS, THREADS> {
        begin_stage!("refine");
        let pass = Self::pass();
        let (mut interval, mut is_exact, mut fits, mut within) = (bound.interval, false, false, self.len);
        // Without ties about k delegates are within the bound, which is at most half of all. Many more are a sign of ties.
        let mut may_be_equal =
            (const { GROUPS as u32 * THREADS / 8 * 5 }..u32::MAX).contains(&bound.delegates);
        while !is_exact && interval.least < interval.greatest {
            // If all keys of the interval are equal, their extremes show that sooner than more passes. Blocks that are alone test for ties in `bound`.
            if may_be_equal && !ALONE {
                // SAFETY: the caller's promise; the branches are the same in all threads. Barriers have followed the last use of the extremes.
                interval = unsafe { self.tightened(interval) };
                if interval.least == interval.greatest {
                    break;
                }
            }
            let shift = interval.shift(BUCKETS);
            pass.clear();
            if let Some(staged) = &staged {
                // SAFETY: the caller's promise; the loop's condition and the branch are the same in all threads.
                fits = unsafe { !block::sync_any(!staged.fits()) };
            } else {
                // SAFETY: as above.
                unsafe { block::sync() };
            }
            match &staged {
                Some(staged) if fits => staged.each(|_, ordered| pass.count(ordered, interval, shift)),
                _ => self.held.iter().for_each(|&ordered| pass.count(ordered, interval, shift)),
            }
            // SAFETY: as above; at least `interval.k` keys lie within the interval.
            let bucket = unsafe { pass.find(interval.k) };
            interval = interval.narrowed(bucket.index, shift, interval.k.wrapping_sub(bucket.before));
            is_exact = bucket.count == interval.k;
            // If the pass has separated no keys, they may be equal.
            may_be_equal = bucket.count == within;
            within = bucket.count;
        }
        Search { interval, is_exact, staged: if fits { staged } else { None } }
    }

    /// The interval from the least to the greatest key within `interval`. One barrier.
    ///
    /// # Safety
    ///
    /// As for [`block_extremes`]. The interval holds a key.
    #[inline(always)]
    unsafe fn tightened(&self, interval: KeyInterval<W>) -> KeyInterval<W> {
        // The distances of keys beyond either end wrap around, and are greater than those within.
        let (mut above, mut below) = (W::WORST, W::WORST);
        for &ordered in &self.held {
            above = above.min(ordered.minus(interval.least));
            below = below.min(interval.greatest.minus(ordered));
        }
        // SAFETY: the caller's promise.
        let (above, inverted) =
            unsafe { block_extremes::<W, THREADS>(Self::extremes(), above, below ^ W::WORST) };
        KeyInterval {
            least: interval.least.plus(above),
            greatest: interval.greatest.minus(inverted ^ W::WORST),
            ..interval
        }
    }

    /// The range of the delegates' histogram. It holds at least `k` delegates if there are `2 k` or more.
    ///
    /// A narrower range has narrower buckets and gives a tighter bound. So for small `k` it ends at the worst of the threads' best delegates. For
    /// larger `k` each thread counts with two: the best of its even groups and the best of its odd groups.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    #[inline(always)]
    unsafe fn range(&self, delegates: &[W; GROUPS], k: u32) -> (W, W) {
        let mut halves = [W::WORST; 2];
        for (group, &delegate) in delegates.iter().enumerate() {
            let [even, odd] = &mut halves;
            let half = if group % 2 == 0 { even } else { odd };
            *half = delegate.min(*half);
        }
        // The first key of group `g` is item `g`. Groups without keys do not count.
        let worst_of = |delegates: &[W]| {
            let of_key = |(group, &delegate)| if self.is_key(group) { delegate } else { W::BEST };
            delegates.iter().enumerate().map(of_key).fold(W::BEST, W::max)
        };
        let [even, odd] = halves;
        let least = even.min(odd);
        let greatest = if k <= self.len.min(THREADS) / 2 {
            worst_of(&[least])
        } else if GROUPS > 2 && k <= self.len.min(2 * THREADS) / 2 {
            worst_of(&halves)
        } else {
            worst_of(delegates)
        };
        // SAFETY: the caller's promise.
        unsafe { block_extremes::<W, THREADS>(Self::extremes(), least, greatest) }
    }

    /// Where the least and the greatest ordered key of each warp lie.
    #[inline(always)]
    fn extremes() -> Shared<W> {
        // SAFETY: the launch provides it, behind the scratch.
        unsafe { Shared::carve(const { Self::memory().extremes }, extremes_words(THREADS)) }
    }

    /// This thread's keys.
    #[inline(always)]
    pub(super) fn keys(&self) -> Set {
        Set::first::<ITEMS>(self.left.div_ceil(THREADS))
    }

    /// Partitions this thread's keys by the interval that holds the `k`-th. Only the `staged` keys are read, if there are any.
    #[inline(always)]
    pub(super) fn partition(
        &self,
        interval: KeyInterval<W>,
        k: u32,
        staged: Option<Staged<W, ITEMS, THREADS>>,
    ) -> Partitioned {
        let (mut better, mut within) = (Set::EMPTY, Set::EMPTY);
        let mut add = |item: usize, ordered: W| {
            if ordered < interval.least {
                better.insert(item);
            }
            if ordered <= interval.greatest {
                within.insert(item);
            }
        };
        match staged {
            Some(staged) => staged.each(|item, ordered| add(item as usize, ordered)),
            None => self.held.iter().enumerate().for_each(|(item, &ordered)| add(item, ordered)),
        }
        Partitioned {
            better,
            within: within.without(better).and(self.keys()),
            first_within: k.wrapping_sub(interval.k),
        }
    }

    /// This thread's items among the `k` of the block's `tied` ones that `ties` prefers, and the index of the last of these `k`.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, with their own ties; there are at least `k` in all.
    #[inline(always)]
    pub(super) unsafe fn selected_ties(&self, tied: Set, k: u32, ties: Ties) -> (Set, u32) {
        const { assert!(ITEMS as u32 * warps(THREADS) <= BUCKETS) };
        let prefers_larger = ties == Ties::LARGER_INDEX;
        // The lanes of a warp hold 32 consecutive keys as their item `i`: a row. The histogram has a bucket for each row, with the number
        // of its ties. Rows are in the order of their indices, or in reverse if larger indices are preferred.
        let rows = const { ITEMS as u32 * warps(THREADS) };
        let in_preference = |row: u32| if prefers_larger { rows.wrapping_sub(row + 1) } else { row };
        let Pass { histogram, scratch } = Self::pass();
        for unused in strided(rows + thread::index(), BUCKETS, THREADS) {
            histogram.store(unused, 0);
        }
        // Opaque, so that the compiler does not compute places and masks in advance and keep them in registers.
        let lane = opaque(thread::lane());
        for first in strided(0, ITEMS as u32, WARP) {
            // SAFETY: the whole block is here, so the whole warp is.
            let (item, count) = (first + lane, unsafe { tied.count_lanes(first, lane) });
            if item < ITEMS as u32 {
                histogram.store(in_preference(item * const { warps(THREADS) } + thread::warp_index()), count);
            }
        }
        // SAFETY: as above.
        unsafe { block::sync() };
        // SAFETY: as above; the counts are complete.
        let bucket = unsafe { find_bucket::<THREADS, BUCKETS>(histogram, scratch, k) };
        let row = in_preference(bucket.index);
        let (item, of_warp) = (row / const { warps(THREADS) }, row % const { warps(THREADS) });
        let is_tied = of_warp == thread::warp_index() && tied.holds(item);
        // SAFETY: as above.
        let row_ties = unsafe { warp::ballot(warp::ALL, is_tied) };
        if is_tied && (row_ties & ties.preferred_lanes()).count_ones() + 1 == k.wrapping_sub(bucket.before) {
            // The counts have been read.
            histogram.store(0, item * THREADS + thread::index());
        }
        // SAFETY: as above.
        unsafe { block::sync() };
        // The index of the last tie that is selected: item `i` of this thread has index `THREADS × i + thread`.
        let last = histogram.load(0);
        let items_before =
            |end: u32| Set::first::<ITEMS>(end.saturating_sub(thread::index()).div_ceil(THREADS));
        let selected =
            if prefers_larger { tied.without(items_before(last)) } else { tied.and(items_before(last + 1)) };
        (selected, last)
    }

    /// Lists the `selected` keys by their indices, each at its output offset: those better than the interval first, then as
    /// many within it as there is room for, in the order of threads. They may be read after a block barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together; nobody else uses the scratch.
    #[inline(always)]
    pub(super) unsafe fn scatter(&self, items: Partitioned, selected: Shared<u16>) {
        begin_stage!("scatter");
        // Two counts of at most 65,535 in one word, so that one scan serves both.
        let counts = items.better.count() + (items.within.count() << 16);
        // SAFETY: the caller's promise.
        let before = unsafe { block_sum_before(THREADS, Self::pass().scratch, counts) };
        list_items::<THREADS>(items.better, before & 0xffff, selected);
        list_items::<THREADS>(items.within, items.first_within.wrapping_add(before >> 16), selected);
    }

    #[inline(always)]
    fn is_key(&self, item: usize) -> bool {
        item as u32 * THREADS < self.left
    }
}

/// Lists this thread's items from place `at` on, each by its number in the tile, as far as the list has room.
#[inline(always)]
pub(super) fn list_items<const THREADS: u32>(items: Set, mut at: u32, list: Shared<u16>) {
    items.each_while(|item| {
        let fits = at < list.len();
        if fits {
            list.store(at, (item * THREADS + thread::index()) as u16);
        }
        at = at.wrapping_add(1);
        fits
    });
}
