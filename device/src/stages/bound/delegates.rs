//! A block finds the best of its own keys in one read, without a sample (Gaihre et al., "Dr. Top-k", 2021).
//!
//! 1. *Read.* Each thread divides its vectors into a few *groups*, and keeps the best key of each group, its
//!    *delegate*.
//! 2. *Bound.* At least r keys are within the delegate of rank r, which is the cutoff.
//! 3. *Reload.* The block loads the vectors of the delegates within the cutoff again, and keeps their keys
//!    within it. It loads a whole group only if a second vector of it may have such keys.
//!
//! Blocks take rotated turns by lines of the cache, so that no block has many of the best keys if the best
//! lie side by side or have a period. A block counts its vectors from the end of the segment whose ties are
//! preferred: this number is a vector's *position*.

use super::sample::{Sampled, bound, reached_by};
use crate::arch::shared::Shared;
use crate::arch::{begin_stage, block, thread};
use crate::group::Block;
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::set::Set;
use crate::primitives::strided;
use crate::primitives::ties::Preference;
use crate::source::{Keys, Source};
use crate::stages::cutoff::Cutoff;
use crate::stages::refine::{Search, refine};
use cluster_topk_abi::policy::{Prefilter, SegmentLines};

const GROUPS: usize = Prefilter::DELEGATES as usize;

/// Counters at the front of the list: single vectors to reload, whole groups to reload, and candidates of the
/// first and the second attempt.
const VECTORS: u32 = 0;
const WHOLE_GROUPS: u32 = 1;
const KEPT: [u32; 2] = [2, 3];
const COUNTERS: u32 = 4;

/// The words of the list: the counters, the positions of single vectors after them, and the first positions
/// of whole groups at the end.
pub const fn list_words(policy: Prefilter) -> u32 {
    COUNTERS + policy.max_delegates()
}

/// Calls `keep` with a place in a row, the ordered key and the index of each of this block's best items.
/// Returns their cutoff and their number, in every thread. They are at least `policy.rank`, or all items of
/// the block. A later call for the same place replaces an earlier one.
///
/// # Safety
///
/// All threads of the block call it together with the same `policy`, whose rank is at least 1 and at most the
/// delegates of the block. Nobody else uses `list`, of [`list_words`].
#[inline(always)]
pub unsafe fn keep_best<K: Key, const THREADS: u32, const BUCKETS: u32>(
    block: &mut Block<THREADS, BUCKETS>,
    keys: &Keys<'_, K, THREADS>,
    policy: Prefilter,
    preference: Preference,
    list: Shared<u32>,
    keep: impl Fn(u32, K::Ordered, u32),
) -> (Cutoff<K::Ordered>, u32) {
    begin_stage!("read");
    if thread::index() < COUNTERS {
        list.store(thread::index(), 0);
    }
    let positions = Positions::of(keys, preference);
    let delegates = Delegates::read(keys, positions);
    // SAFETY: what is branched on is the same in the whole block.
    unsafe { block::sync() };
    let Sampled { least, cutoff: last } = delegates.bound(block, policy.rank);
    begin_stage!("reload");
    delegates.list(last, list);
    block::sync();

    let mut cutoff = last;
    if last.preference < positions.lines.keys.saturating_sub(1) {
        // Ties are within the cutoff up to the end of the delegate's vector.
        let first = keys.index_of(positions.vector(last.preference));
        let other_end = first + const { K::PER_VEC16 as u32 - 1 };
        cutoff.preference = preference.of_index(first).max(preference.of_index(other_end));
    } else {
        cutoff.preference = u32::MAX;
    }
    let mut reloaded = Reloaded { keys, list, positions, preference, cutoff };
    let mut count = reloaded.keep(KEPT[0], policy.row_len, &keep);
    if count > policy.row_len {
        let (slack, greatest) = (policy.row_len / 4, cutoff.ordered.min(K::ONES.widened()));
        // Keys of the edges may be better than all delegates.
        let search = Search { k: policy.row_len - slack, least, greatest, slack, has_better: true };
        // SAFETY: more items are within the cutoff.
        reloaded.cutoff = unsafe { refine(block, &reloaded, preference, search) };
        count = reloaded.keep(KEPT[1], policy.row_len, &keep);
    }
    (reloaded.cutoff, count)
}

/// The map from a block's positions to the numbers of vectors.
#[derive(Clone, Copy)]
struct Positions {
    lines: SegmentLines,
    preference: Preference,
}

impl Positions {
    #[inline(always)]
    fn of<K: Key, const THREADS: u32>(keys: &Keys<'_, K, THREADS>, preference: Preference) -> Self {
        let lines = SegmentLines::rotating(keys.vectors(), keys.rank(), keys.members(), Prefilter::LINE);
        Self { lines, preference: preference.among(keys.vectors()) }
    }

    /// Beyond the end it is the last vector. To load that again needs no branch, so all loads are in flight
    /// together.
    #[inline(always)]
    fn vector(self, position: u32) -> u32 {
        self.preference.index_of(self.lines.index(position).min(self.preference.greatest()))
    }
}

/// What a thread knows of its groups. Group `g` of thread `t` has the position `t + g × THREADS`, and every
/// `GROUPS × THREADS` from there on.
struct Delegates<W, const THREADS: u32> {
    best: [W; GROUPS],
    /// The position of the first vector with the best key.
    position: [u32; GROUPS],
    /// The best key of the other vectors.
    second: [W; GROUPS],
    /// Vectors of the block.
    vectors: u32,
}

impl<W: OrderedKey, const THREADS: u32> Delegates<W, THREADS> {
    /// Reads this thread's vectors.
    #[inline(always)]
    fn read<K: Key<Ordered = W>>(keys: &Keys<'_, K, THREADS>, positions: Positions) -> Self {
        let vectors = positions.lines.keys;
        // In this form the compiler sees which bits of a position follow from the batch, the group and the
        // thread.
        let of_batch = |batch: u32| -> [u32; GROUPS] {
            core::array::from_fn(|group| {
                (batch * GROUPS as u32 + group as u32) * THREADS + thread::index() % THREADS
            })
        };
        let (mut best, mut second) = ([W::WORST; GROUPS], [W::WORST; GROUPS]);
        let mut position = of_batch(0);
        for batch in 0..vectors.div_ceil(GROUPS as u32 * THREADS) {
            let own = of_batch(batch);
            let loaded = keys.load(own.map(|at| positions.vector(at)));
            for group in 0..GROUPS {
                let ordered = keys.key_order.best_of(loaded[group]);
                let ordered = if own[group] < vectors { ordered } else { W::WORST };
                if ordered < best[group] {
                    position[group] = own[group];
                }
                second[group] = second[group].min(ordered.max(best[group]));
                best[group] = best[group].min(ordered);
            }
        }
        Self { best, position, second, vectors }
    }

    /// The block's delegate of rank `rank` or slightly more, with its position as its preference. All are
    /// within it if the block has too few.
    ///
    /// # Safety
    ///
    /// As for [`keep_best`].
    #[inline(always)]
    unsafe fn bound<const BUCKETS: u32>(&self, block: &mut Block<THREADS, BUCKETS>, rank: u32) -> Sampled<W> {
        begin_stage!("bound");
        if self.vectors < rank {
            return Sampled::NOTHING;
        }
        let (mut least, mut greatest) = (W::WORST, W::BEST);
        self.each(|ordered, _| (least, greatest) = (least.min(ordered), greatest.max(ordered)));
        if rank <= THREADS && self.vectors >= THREADS {
            // SAFETY: the branch is the same in the whole block.
            greatest = unsafe { reached_by::<W, THREADS>(least, rank) };
        }
        let by_position = Preference::SMALLER_INDEX.among(self.vectors);
        bound(block, self, least, greatest, rank, by_position)
    }

    /// Adds this thread's groups to `list` whose delegates are within `last`.
    #[inline(always)]
    fn list(&self, last: Cutoff<W>, list: Shared<u32>) {
        for group in 0..GROUPS {
            let (start, position) = (thread::index() + group as u32 * THREADS, self.position[group]);
            if start < self.vectors && last.admits(self.best[group], position) {
                // The least position that the second best key can have. It keeps equal keys from being
                // reloaded all.
                let other = if position == start { start + GROUPS as u32 * THREADS } else { start };
                let is_whole = other < self.vectors && last.admits(self.second[group], other);
                let nth = list.fetch_add(if is_whole { WHOLE_GROUPS } else { VECTORS }, 1);
                if is_whole {
                    list.store(list.len() - 1 - nth, start);
                } else {
                    list.store(COUNTERS + nth, position);
                }
            }
        }
    }
}

impl<W: OrderedKey, const THREADS: u32> Source<W> for Delegates<W, THREADS> {
    #[inline(always)]
    fn each(&self, mut each: impl FnMut(W, u32)) {
        for group in 0..GROUPS {
            if self.position[group] < self.vectors {
                each(self.best[group], self.position[group]);
            }
        }
    }
}

/// The items of the block within a cutoff, from the listed vectors and groups, and from the edges.
struct Reloaded<'a, 'p, K: Key, const THREADS: u32> {
    keys: &'a Keys<'p, K, THREADS>,
    list: Shared<u32>,
    positions: Positions,
    preference: Preference,
    cutoff: Cutoff<K::Ordered>,
}

impl<K: Key, const THREADS: u32> Reloaded<'_, '_, K, THREADS> {
    /// Keeps as many items as there is `room` for, and returns the number of all.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. The counter is zero.
    #[inline(always)]
    unsafe fn keep(&self, counter: u32, room: u32, keep: &impl Fn(u32, K::Ordered, u32)) -> u32 {
        self.each(|ordered, index| {
            let at = self.list.fetch_add(counter, 1);
            if at < room {
                keep(at, ordered, index);
            }
        });
        block::sync();
        self.list.load(counter)
    }
}

impl<K: Key, const THREADS: u32> Source<K::Ordered> for Reloaded<'_, '_, K, THREADS> {
    #[inline(always)]
    fn each(&self, mut each: impl FnMut(K::Ordered, u32)) {
        let Self { keys, list, positions, preference, cutoff } = self;
        let mut within = |ordered, index| {
            if cutoff.admits(ordered, preference.of_index(index)) {
                each(ordered, index);
            }
        };
        let (single, whole) = (list.load(VECTORS), list.load(WHOLE_GROUPS));
        let step = GROUPS as u32 * THREADS;
        let of_group = positions.lines.keys.div_ceil(step).max(1);
        for nth in strided(thread::index(), single + whole * of_group, THREADS) {
            let position = match nth.checked_sub(single) {
                None => list.load(COUNTERS + nth),
                Some(nth) => list.load(list.len() - 1 - nth / of_group) + nth % of_group * step,
            };
            if position < positions.lines.keys {
                let number = positions.vector(position);
                keys.each_key(keys.load([number])[0], number, &mut within);
            }
        }
        keys.each_edge(within);
    }
}

/// The keys that [`keep_best`] reads with the first two arguments. Those that are worse than the third may be
/// left out.
#[derive(Debug)]
pub struct KeysOfBlock<'p, K: Key, const THREADS: u32>(
    pub Keys<'p, K, THREADS>,
    pub Preference,
    pub K::Ordered,
);

impl<K: Key, const THREADS: u32> Source<K::Ordered> for KeysOfBlock<'_, K, THREADS> {
    #[inline(always)]
    fn each(&self, mut each: impl FnMut(K::Ordered, u32)) {
        const BATCH: usize = 4;
        let Self(keys, preference, greatest) = self;
        let positions = Positions::of(keys, *preference);
        for next in strided(thread::index(), positions.lines.keys, BATCH as u32 * THREADS) {
            let number = |nth: u32| positions.vector(next + nth * THREADS);
            let numbers: [u32; BATCH] = core::array::from_fn(|nth| number(nth as u32));
            let matter =
                Set::matching(&keys.load(numbers), |vector| keys.key_order.best_of(vector) <= *greatest);
            matter.each_while(|nth| {
                (next + nth * THREADS < positions.lines.keys)
                    .then(|| keys.each_key(keys.load([number(nth)])[0], number(nth), &mut each))
                    .is_some()
            });
        }
        keys.each_edge(each);
    }
}
