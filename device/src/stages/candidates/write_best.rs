//! Uses one warp to select the k best of up to 256 [candidates](super) and to write them to the output row.
//! Lane `l` handles the candidates in slots `l`, `l + 32`, ….
//!
//! If there are few candidates, the warp drops the worst key repeatedly until k candidates are left. If there
//! are many, or if too many would have to be dropped, it finds the k-th key by bisection. When it matters
//! which ties are selected, a second bisection finds the index of the last selected tie. For sorted output,
//! the warp then sorts the k items in its registers.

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

/// The maximum number of items that each lane sorts.
const SORTED_PER_LANE: usize = (MAX_WARP_K / WARP_SIZE) as usize;
const FEW_CANDIDATES_PER_LANE: usize = (MAX_FEW_CANDIDATES / WARP_SIZE) as usize;
const MAX_CANDIDATES_PER_LANE: usize = (MAX_CANDIDATES / WARP_SIZE) as usize;
/// The maximum number of candidates that [`drop_worst`] removes one at a time. For more, finding the k-th key
/// by bisection takes fewer steps.
const MAX_DROPPED: u32 = 32;

/// The output offsets of a lane's candidates. Element `i` belongs to the candidate in slot `32 × i + lane`,
/// and is `u32::MAX` if that candidate is not selected.
type OutputOffsets<const N: usize> = [u32; N];

impl<W: OrderedKey> CandidateBuffer<W> {
    /// Writes the `k` best of the buffer's `count` candidates to the output row.
    ///
    /// # Safety
    ///
    /// All lanes of one warp must call this function together, after a barrier that follows the last
    /// [`add`](Self::add). All lanes must pass the same arguments. `k` must be from 1 to [`MAX_WARP_K`].
    /// `count` must be in `k..=capacity`, and at most [`MAX_CANDIDATES`]. At least `k` candidates must
    /// have an ordered key of at most `bound`.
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
        // `final_offsets` is set once each lane knows where its candidates go. `remaining_count` is the
        // number of candidates that are still to be ranked or sorted.
        let (mut final_offsets, mut remaining_count) = (None, count);
        // First reduce the candidates to the k best. Sorted output of at most 32 candidates skips this step,
        // because ranking all of them below takes no longer than dropping some of them first.
        if !is_sorted || count > WARP_SIZE {
            // The first test implies the second. If the capacity is a constant, it lets the compiler remove
            // the `else` branch.
            if self.capacity <= MAX_FEW_CANDIDATES || count <= MAX_FEW_CANDIDATES {
                // SAFETY: the enclosing branches are uniform across the warp.
                let offsets = unsafe { offsets_for_few(self.items, count, k, bound, flags) };
                if is_sorted {
                    self.compact_selected(offsets, k);
                } else {
                    final_offsets = Some(offsets);
                }
            } else {
                let offsets =
                    offsets_by_bisection::<W, MAX_CANDIDATES_PER_LANE>(self.items, count, k, bound, flags);
                self.compact_selected(offsets, k);
            }
            remaining_count = k;
        }
        // With at most one candidate per lane, each lane *ranks* its candidate: it counts the candidates that
        // precede it in the output, which gives its offset.
        if final_offsets.is_none() && remaining_count <= WARP_SIZE {
            let slot = thread::lane();
            let offset = if slot < remaining_count {
                self.items.rank_among_best(slot, remaining_count, k, preference)
            } else {
                u32::MAX
            };
            // Each lane has at most one candidate here, so its other two offsets are unused.
            final_offsets = Some([offset, u32::MAX, u32::MAX]);
        }
        if let Some(offsets) = final_offsets {
            // A faster writer, which exists if the output consists of keys and 32-bit indices, and the kernel
            // has no options.
            let output_row = segment.key_index_row();
            for (item, &offset) in offsets.iter().enumerate() {
                if offset < k {
                    let slot = item as u32 * WARP_SIZE + thread::lane();
                    let item = (offset, self.items.index(slot), self.items.ordered(slot));
                    segment.write_item(output_row, item, key_order);
                }
            }
            return;
        }
        if is_sorted {
            if k <= 2 * WARP_SIZE {
                // Two items per lane suffice.
                self.sort::<2>(k);
            } else {
                self.sort::<SORTED_PER_LANE>(k);
            }
        }
        for slot in strided(thread::lane(), k, WARP_SIZE) {
            segment.write_ordered(slot, self.items.index(slot), self.items.ordered(slot), key_order);
        }
    }

    /// Sorts the first `k` candidates by key and then by index. Each lane reads and writes only the slots
    /// `lane`, `lane + 32`, ….
    ///
    /// # Safety
    ///
    /// The conditions of [`write_best`](Self::write_best) apply, and `k` must be at most `32 × N`.
    #[inline(always)]
    unsafe fn sort<const N: usize>(self, k: u32) {
        let slot_of = |item: usize| item as u32 * WARP_SIZE + thread::lane();
        let mut items = [W::WORST.with_index(u32::MAX); N];
        for (i, item) in items.iter_mut().enumerate() {
            if slot_of(i) < k {
                *item = self.items.ordered(slot_of(i)).with_index(self.items.index(slot_of(i)));
            }
        }
        warp_bitonic_sort(&mut items, k);
        for (i, &item) in items.iter().enumerate() {
            let (ordered, index) = W::split_item(item);
            if slot_of(i) < k {
                self.items.set(slot_of(i), ordered, index);
            }
        }
    }

    /// Moves each candidate whose offset is below `k` to the slot with that number, so that the selected
    /// candidates fill the start of the buffer.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together. The offsets below `k` must be distinct.
    #[inline(always)]
    unsafe fn compact_selected<const N: usize>(self, offsets: OutputOffsets<N>, k: u32) {
        let mut items = [(W::WORST, 0); N];
        for (item, candidate) in items.iter_mut().enumerate() {
            let slot = item as u32 * WARP_SIZE + thread::lane();
            if offsets.get(item).is_some_and(|&offset| offset < k) {
                *candidate = (self.items.ordered(slot), self.items.index(slot));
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

/// Selects the `k` best of at most [`MAX_FEW_CANDIDATES`] candidates, and returns this lane's
/// [`OutputOffsets`]. It tries [`drop_worst`] first, and falls back to bisection.
///
/// # Safety
///
/// The conditions of [`offsets_by_bisection`] apply, with `N` equal to [`FEW_CANDIDATES_PER_LANE`].
#[inline(always)]
unsafe fn offsets_for_few<W: OrderedKey>(
    candidates: SharedItems<W>,
    count: u32,
    k: u32,
    bound: W,
    flags: Flags,
) -> OutputOffsets<FEW_CANDIDATES_PER_LANE> {
    // With at most 32 candidates, each lane needs to handle only one of its three slots.
    let offsets_after_dropping = if count <= WARP_SIZE {
        drop_worst(candidates, count, k).map(|[first]| [first, u32::MAX, u32::MAX])
    } else {
        drop_worst(candidates, count, k)
    };
    match offsets_after_dropping {
        Some(offsets) => offsets,
        None => offsets_by_bisection(candidates, count, k, bound, flags),
    }
}

/// Selects the `k` best candidates by bisecting for the k-th key, and returns this lane's [`OutputOffsets`].
///
/// # Safety
///
/// All 32 lanes must call this function together, with `k` ≤ `count` ≤ `32 × N`. A barrier must have followed
/// the last write to the candidates, and at least `k` of them must have an ordered key of at most `bound`.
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
    // `WarpTile` takes a candidate's slot for its index, so it breaks ties arbitrarily. If the choice among
    // the ties matters, it is made again below.
    let tile = WarpTile { keys, remaining: count.saturating_sub(thread::lane()) };
    let tied_key = tile.assign_offsets(bound, k, TiePreference::SMALLER_INDEX, |item, offset| {
        if let Some(item_offset) = offsets.get_mut(item) {
            *item_offset = offset;
        }
    });
    match tied_key {
        // SAFETY: the branch is uniform across the warp, and `assign_offsets` returns its threshold only if
        // some of its ties are not selected.
        Some(kth) if TiePreference::matters(flags) => unsafe {
            offsets_with_tie_break(candidates, count, k, kth, flags)
        },
        _ => offsets,
    }
}

/// Selects all candidates that are better than `kth`, plus enough of the preferred ties to make `k`. Returns
/// this lane's [`OutputOffsets`].
///
/// # Safety
///
/// All 32 lanes must call this function together, with `count` ≤ `32 × N`, after a barrier that follows the
/// last write to the candidates. At most `k` candidates may be better than `kth`, and more than `k` must be
/// at least as good as `kth`.
#[inline(always)]
unsafe fn offsets_with_tie_break<W: OrderedKey, const N: usize>(
    candidates: SharedItems<W>,
    count: u32,
    k: u32,
    kth: W,
    flags: Flags,
) -> OutputOffsets<N> {
    // Only the order of the preferences matters here, so the maximum segment length, `u32::MAX / 2`, can
    // stand in for the real length.
    let preference = TiePreference::from_flags(flags, u32::MAX / 2);
    // Better candidates get the value 0, and each tie gets its preference plus 1. The ties' values are
    // distinct, so there is a threshold that exactly `k` values pass. `min..=max` will range from just below
    // the smallest value of a tie to the largest.
    let (mut values, mut min, mut max) = ([u32::MAX; N], u32::MAX, 0);
    for (item, value) in values.iter_mut().enumerate() {
        let slot = item as u32 * WARP_SIZE + thread::lane();
        if slot < count {
            let ordered = candidates.ordered(slot);
            if ordered < kth {
                *value = 0;
            } else if ordered == kth {
                *value = preference.for_index(candidates.index(slot)) + 1;
                (min, max) = (min.min(*value - 1), max.max(*value));
            }
        }
    }
    let min = min.warp_min();
    let max = max.warp_max();
    // SAFETY: all lanes are here, and more than `k` values are at most `max`. The better candidates may be
    // below `min`. That is harmless, because at most `k` values are at most `min`, so the threshold need not
    // be lower than `min`. The last argument, a slack of 0, asks for a threshold that exactly `k` values
    // pass.
    let threshold = unsafe { bisect_for_bound(&values, min, max, k, 0) };
    offsets_where(&values, |_, value| value <= threshold).0
}

/// Assigns consecutive output offsets to the warp's candidates for which `is_kept(slot, value)` is true.
/// Returns this lane's [`OutputOffsets`], and the number of candidates that the whole warp keeps.
///
/// # Safety
///
/// All 32 lanes must call this function together.
#[inline(always)]
unsafe fn offsets_where<T: Copy, const N: usize>(
    values: &[T; N],
    is_kept: impl Fn(u32, T) -> bool,
) -> (OutputOffsets<N>, u32) {
    let (mut offsets, mut kept_count) = ([u32::MAX; N], 0);
    for (item, (offset, &value)) in offsets.iter_mut().zip(values).enumerate() {
        let is_kept = is_kept(item as u32 * WARP_SIZE + thread::lane(), value);
        let keeping_lanes = warp::ballot(warp::FULL_MASK, is_kept);
        if is_kept {
            *offset = kept_count + (keeping_lanes & warp::lanes_below()).count_ones();
        }
        kept_count += keeping_lanes.count_ones();
    }
    (offsets, kept_count)
}

/// Returns the ordered keys of this lane's candidates, with `padding` for the slots at or past `count`.
#[inline(always)]
fn load_lane_keys<W: OrderedKey, const N: usize>(
    candidates: SharedItems<W>,
    count: u32,
    padding: W,
) -> [W; N] {
    let mut keys = [padding; N];
    for (item, ordered) in keys.iter_mut().enumerate() {
        let slot = item as u32 * WARP_SIZE + thread::lane();
        if slot < count {
            *ordered = candidates.ordered(slot);
        }
    }
    keys
}

/// Selects the `k` best candidates by dropping the worst key `count - k` times, and returns this lane's
/// [`OutputOffsets`].
///
/// Returns `None` in three cases:
///
/// * The keys have 64 bits, for which there is no single-instruction warp reduction.
/// * More than [`MAX_DROPPED`] candidates would have to be dropped.
/// * The number of remaining candidates is not `k`, because equal keys are always dropped together.
///
/// # Safety
///
/// All 32 lanes must call this function together, with `k` ≤ `count` ≤ `32 × N`, after a barrier that follows
/// the last write to the candidates.
#[inline(always)]
unsafe fn drop_worst<W: OrderedKey, const N: usize>(
    candidates: SharedItems<W>,
    count: u32,
    k: u32,
) -> Option<OutputOffsets<N>> {
    let drop_count = count.wrapping_sub(k);
    if !W::HAS_NATIVE_WARP_REDUCE || drop_count > MAX_DROPPED {
        return None;
    }
    let keys: [W; N] = load_lane_keys(candidates, count, W::BEST);
    // Each step subtracts the current maximum from all values. The maximum becomes 0, while the other values
    // wrap around. They keep their order and stay above every dropped value, so the next step finds the
    // next-worst key. The total that has been subtracted equals the last key that was dropped.
    let mut shifted = keys;
    let drop_one = || {
        let lane_worst = shifted.iter().fold(W::BEST, |worst, &value| worst.max(value));
        // SAFETY: all lanes run the same number of steps.
        let worst = unsafe { lane_worst.warp_max() };
        shifted.iter_mut().for_each(|value| *value = value.wrapping_sub(worst));
    };
    repeat_unrolled(drop_count, drop_one);
    let last_dropped = keys[0].wrapping_sub(shifted[0]);
    let is_kept = |slot, ordered| slot < count && (drop_count == 0 || ordered < last_dropped);
    let (offsets, kept_count) = offsets_where(&keys, is_kept);
    (kept_count == k).then_some(offsets)
}
