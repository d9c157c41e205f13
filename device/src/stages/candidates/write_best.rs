//! Writes the k best of up to 256 [candidates](super) to the output row, by one warp.
//!
//! If the candidates are few, the worst are dropped, one value after another, until k are left. If they are
//! many, or too many must go, bisection finds the k-th. Where it matters which ties are selected, a second
//! bisection finds the index of the last one. If the call asks for sorted output, the warp sorts the k items
//! in its registers.

use super::{CandidateBuffer, MAX_CANDIDATES, MAX_FEW_CANDIDATES, MAX_WARP_K};
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp;
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use crate::primitives::ties::TiePreference;
use crate::primitives::warp_bound::{bisect_for_bound, repeat_unrolled};
use crate::primitives::warp_sort::warp_bitonic_sort;
use crate::primitives::warp_tile::WarpTile;
use cluster_topk_abi::params::Flags;

/// The most items that a lane sorts.
const SORTED_PER_LANE: usize = (MAX_WARP_K / WARP_SIZE) as usize;
/// Candidates of a lane if they are few: those at `lane`, `lane + 32`, ….
const FEW_CANDIDATES_PER_LANE: usize = (MAX_FEW_CANDIDATES / WARP_SIZE) as usize;
/// Candidates of a lane otherwise.
const MAX_CANDIDATES_PER_LANE: usize = (MAX_CANDIDATES / WARP_SIZE) as usize;
/// The most candidates that are dropped one after another. For more it takes fewer steps to find the k-th by
/// bisection.
const MAX_DROPPED: u32 = 32;

/// The output offset of each of this lane's candidates, in any order; `u32::MAX` for those that are not
/// selected.
type OutputOffsets<const N: usize> = [u32; N];

impl<W: OrderedKey> CandidateBuffer<W> {
    /// Writes the `k` best of the `count` candidates to the output row.
    ///
    /// # Safety
    ///
    /// All lanes of a warp call it together. `k` is at most [`MAX_WARP_K`]. There are `k` to `capacity`
    /// candidates, all within `bound`, and a barrier has followed the last [`add`](Self::add).
    #[inline(always)]
    pub(crate) unsafe fn write_best<K: Key<Ordered = W>>(
        self,
        segment: &Segment<'_, K>,
        key_order: KeyOrder<K>,
        count: u32,
        k: u32,
        bound: W,
    ) {
        let flags = segment.flags();
        let (is_sorted, preference) =
            (flags.contains(Flags::SORTED), TiePreference::from_flags(flags, segment.len()));
        // The output offsets of this lane's candidates, once they are known; and how many candidates are left
        // to choose from, or to sort.
        let (mut known, mut left) = (None, count);
        // To rank a few candidates takes no longer than to drop some of them first.
        if !is_sorted || count > WARP_SIZE {
            if self.capacity <= MAX_FEW_CANDIDATES || count <= MAX_FEW_CANDIDATES {
                // SAFETY: the branches are the same in the whole warp.
                let offsets = unsafe { offsets_for_few(self.items, count, k, bound, flags) };
                if is_sorted {
                    self.compact_selected(offsets, k);
                } else {
                    known = Some(offsets);
                }
            } else {
                let offsets =
                    offsets_by_bisection::<W, MAX_CANDIDATES_PER_LANE>(self.items, count, k, bound, flags);
                self.compact_selected(offsets, k);
            }
            left = k;
        }
        if known.is_none() && left <= WARP_SIZE {
            let own = thread::lane();
            let offset =
                if own < left { self.items.rank_among_best(own, left, k, preference) } else { u32::MAX };
            known = Some([offset, u32::MAX, u32::MAX]);
        }
        if let Some(offsets) = known {
            let row = segment.key_index_row();
            for (item, &offset) in offsets.iter().enumerate() {
                if offset < k {
                    let own = item as u32 * WARP_SIZE + thread::lane();
                    let item = (offset, self.items.index(own), self.items.ordered(own));
                    segment.write_item(row, item, key_order);
                }
            }
            return;
        }
        if is_sorted {
            if k <= 2 * WARP_SIZE {
                self.sort::<2>(k);
            } else {
                self.sort::<SORTED_PER_LANE>(k);
            }
        }
        for own in strided(thread::lane(), k, WARP_SIZE) {
            segment.write_ordered(own, self.items.index(own), self.items.ordered(own), key_order);
        }
    }

    /// Sorts the first `k` candidates, equal ones by index. A lane reads and writes those at `lane`, `lane +
    /// 32`, … only.
    ///
    /// # Safety
    ///
    /// As for [`write_best`](Self::write_best); `k` is at most `32 N`.
    #[inline(always)]
    unsafe fn sort<const N: usize>(self, k: u32) {
        let place = |item: usize| item as u32 * WARP_SIZE + thread::lane();
        let mut items = [W::WORST.with_index(u32::MAX); N];
        for (nth, item) in items.iter_mut().enumerate() {
            if place(nth) < k {
                *item = self.items.ordered(place(nth)).with_index(self.items.index(place(nth)));
            }
        }
        warp_bitonic_sort(&mut items, k);
        for (nth, &item) in items.iter().enumerate() {
            let (ordered, index) = W::split_item(item);
            if place(nth) < k {
                self.items.set(place(nth), ordered, index);
            }
        }
    }

    /// Moves those of this lane's candidates whose offset is below `k` there.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together; offsets below `k` are distinct.
    #[inline(always)]
    unsafe fn compact_selected<const N: usize>(self, offsets: OutputOffsets<N>, k: u32) {
        let mut items = [(W::WORST, 0); N];
        for (item, own) in items.iter_mut().enumerate() {
            let at = item as u32 * WARP_SIZE + thread::lane();
            if offsets.get(item).is_some_and(|&offset| offset < k) {
                *own = (self.items.ordered(at), self.items.index(at));
            }
        }
        warp::sync(warp::FULL_MASK);
        for (&offset, &(ordered, index)) in offsets.iter().zip(&items) {
            if offset < k {
                self.items.set(offset, ordered, index);
            }
        }
        warp::sync(warp::FULL_MASK);
    }
}

/// The [`OutputOffsets`] of few candidates.
///
/// # Safety
///
/// As for [`offsets_by_bisection`].
#[inline(always)]
unsafe fn offsets_for_few<W: OrderedKey>(
    candidates: SharedItems<W>,
    count: u32,
    k: u32,
    bound: W,
    flags: Flags,
) -> OutputOffsets<FEW_CANDIDATES_PER_LANE> {
    let kept = if count <= WARP_SIZE {
        drop_worst(candidates, count, k).map(|[first]| [first, u32::MAX, u32::MAX])
    } else {
        drop_worst(candidates, count, k)
    };
    match kept {
        Some(offsets) => offsets,
        None => offsets_by_bisection(candidates, count, k, bound, flags),
    }
}

/// The [`OutputOffsets`] of this lane's candidates, from the k-th that bisection finds.
///
/// # Safety
///
/// All 32 lanes call it together; `k` ≤ `count` ≤ `32 N`, and all candidates are within `bound` and may be
/// read.
#[inline(always)]
unsafe fn offsets_by_bisection<W: OrderedKey, const N: usize>(
    candidates: SharedItems<W>,
    count: u32,
    k: u32,
    bound: W,
    flags: Flags,
) -> OutputOffsets<N> {
    let mut offsets = [u32::MAX; N];
    let keys: [W; N] = load_lane_keys(candidates, count, W::WORST);
    let tile = WarpTile { keys, remaining: count.saturating_sub(thread::lane()) };
    let tied = tile.assign_offsets(bound, k, TiePreference::SMALLER_INDEX, |item, offset| {
        if let Some(to) = offsets.get_mut(item) {
            *to = offset;
        }
    });
    match tied {
        // SAFETY: the branch is the same in all lanes.
        Some(kth) if TiePreference::matters(flags) => unsafe {
            offsets_with_tie_break(candidates, count, k, kth, flags)
        },
        _ => offsets,
    }
}

/// The [`OutputOffsets`] of this lane's candidates that are better than `kth`, and of as many of the ties that the
/// call prefers as make `k`.
///
/// # Safety
///
/// As for [`offsets_by_bisection`]. At most `k` candidates are better than `kth`, and more than `k` reach it.
#[inline(always)]
unsafe fn offsets_with_tie_break<W: OrderedKey, const N: usize>(
    candidates: SharedItems<W>,
    count: u32,
    k: u32,
    kth: W,
    flags: Flags,
) -> OutputOffsets<N> {
    // Only the order of preferences matters here, so any length does that no segment exceeds.
    let preference = TiePreference::from_flags(flags, u32::MAX / 2);
    // Better candidates have the value 0. Ties follow by preference, each with a value of its own, so that
    // exactly k reach some value.
    let (mut values, mut least, mut greatest) = ([u32::MAX; N], u32::MAX, 0);
    for (item, value) in values.iter_mut().enumerate() {
        let own = item as u32 * WARP_SIZE + thread::lane();
        if own < count {
            let ordered = candidates.ordered(own);
            if ordered < kth {
                *value = 0;
            } else if ordered == kth {
                *value = preference.for_index(candidates.index(own)) + 1;
                (least, greatest) = (least.min(*value - 1), greatest.max(*value));
            }
        }
    }
    let least = least.warp_min();
    let greatest = greatest.warp_max();
    // SAFETY: it does no harm that better candidates lie below `least`: at most k reach that.
    let last = unsafe { bisect_for_bound(&values, least, greatest, k, 0) };
    offsets_where(&values, |_, value| value <= last).0
}

/// The [`OutputOffsets`] of this lane's candidates that are kept, by their number and value; and how many the warp
/// keeps.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
unsafe fn offsets_where<T: Copy, const N: usize>(
    values: &[T; N],
    is_kept: impl Fn(u32, T) -> bool,
) -> (OutputOffsets<N>, u32) {
    let (mut offsets, mut kept) = ([u32::MAX; N], 0);
    for (item, (offset, &value)) in offsets.iter_mut().zip(values).enumerate() {
        let is_kept = is_kept(item as u32 * WARP_SIZE + thread::lane(), value);
        let lanes = warp::ballot(warp::FULL_MASK, is_kept);
        if is_kept {
            *offset = kept + (lanes & warp::lanes_below()).count_ones();
        }
        kept += lanes.count_ones();
    }
    (offsets, kept)
}

/// The ordered keys of this lane's candidates, and `missing` beyond the last.
#[inline(always)]
fn load_lane_keys<W: OrderedKey, const N: usize>(
    candidates: SharedItems<W>,
    count: u32,
    missing: W,
) -> [W; N] {
    let mut held = [missing; N];
    for (item, ordered) in held.iter_mut().enumerate() {
        let own = item as u32 * WARP_SIZE + thread::lane();
        if own < count {
            *ordered = candidates.ordered(own);
        }
    }
    held
}

/// The output offsets of this lane's candidates, of which the `count - k` worst are dropped; a dropped one
/// gets `u32::MAX`. `None` for keys of 64 bits, if more than [`MAX_DROPPED`] are to be dropped, and if equal
/// keys are among those dropped or at the boundary.
///
/// # Safety
///
/// As for [`offsets_by_bisection`].
#[inline(always)]
unsafe fn drop_worst<W: OrderedKey, const N: usize>(
    candidates: SharedItems<W>,
    count: u32,
    k: u32,
) -> Option<OutputOffsets<N>> {
    let dropped = count.wrapping_sub(k);
    if !W::HAS_NATIVE_WARP_REDUCE || dropped > MAX_DROPPED {
        return None;
    }
    let held: [W; N] = load_lane_keys(candidates, count, W::BEST);
    // Subtracting the worst value from all makes it the least. The others wrap around, which keeps their
    // order: they are now greater than all that have been dropped. What has been subtracted in all leads
    // back to the last value dropped.
    let mut left = held;
    let drop_one = || {
        let own = left.iter().fold(W::BEST, |worst, &value| worst.max(value));
        // SAFETY: the trip count is the same in every lane.
        let worst = unsafe { own.warp_max() };
        left.iter_mut().for_each(|value| *value = value.wrapping_sub(worst));
    };
    repeat_unrolled(dropped, drop_one);
    let last_dropped = held[0].wrapping_sub(left[0]);
    let is_kept = |own, ordered| own < count && (dropped == 0 || ordered < last_dropped);
    let (offsets, kept) = offsets_where(&held, is_kept);
    (kept == k).then_some(offsets)
}
