//! Sorts a segment's candidates, best first.
//!
//! Short lists are sorted by comparison. Otherwise, a radix sort usually orders the candidates by a *prefix*
//! of at most 32 bits. For ranks of up to 32 bits, the prefix covers the whole rank. For *wide* (64-bit)
//! ranks, it covers only a part. Items with equal prefixes are then sorted by comparison, which is faster
//! than further radix passes.

use super::candidate::SegmentCandidate;
use crate::cpu::runtime::parallel;
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::runtime::workers::SegmentWorkers;

/// The minimum number of wide ranks that several threads sort together. Narrower ranks were sorted faster by
/// one thread than by two.
const MIN_LEN_FOR_PARALLEL_SORT: usize = 1 << 16;
/// A single thread splits a list of at least this many wide ranks in half before sorting it. The radix sort's
/// copy of the whole list would not fit in the cache, and would need fresh pages.
const MIN_LEN_FOR_SPLIT_SORT: usize = 3 << 16;

/// Returns whether a list of `len` items of type `W` may be radix sorted, which allocates a copy of the list.
pub(crate) const fn uses_radix_sort<W>(len: usize) -> bool {
    // Items of more than 64 bits take twice as long to compare, so the radix sort pays off earlier.
    len >= if size_of::<W>() > size_of::<u64>() { 128 } else { 512 }
}

/// Sorts `items` so that the best one comes first.
pub(crate) fn sort_descending<R: RankWithScratch, W: SegmentCandidate<R>>(
    items: &mut [W],
    workers: SegmentWorkers,
) {
    let is_wide = const { size_of::<R>() > size_of::<u32>() };
    let min_long_len =
        if workers == SegmentWorkers::Pool { MIN_LEN_FOR_PARALLEL_SORT } else { MIN_LEN_FOR_SPLIT_SORT };
    if !uses_radix_sort::<W>(items.len()) {
        sort_by_comparison(items);
    } else if is_descending(items) {
        // The items are already sorted, for example by an earlier call.
    } else if is_wide && items.len() >= min_long_len {
        sort_long_list(items, workers);
    } else if items.is_sorted() {
        items.reverse();
    } else if is_wide {
        sort_wide_ranks(items);
    } else {
        // The radix sort is ascending, so inverting the rank puts the best first.
        sort_by_prefix(items, |item| item.rank() ^ R::ONES);
    }
}

/// Sorts a long list of wide ranks. It partitions the list into parts for the radix sort, unless a sample has
/// equal ranks, or is already sorted in either direction. Partitioning would destroy that existing order,
/// from which a comparison sort benefits.
fn sort_long_list<R: RankWithScratch, W: SegmentCandidate<R>>(items: &mut [W], workers: SegmentWorkers) {
    let sort_part: fn(&mut [W]) = |part| sort_descending(part, SegmentWorkers::CallingThread);
    let sample = sample_items(items);
    let are_ties_in_order = Vec::from_iter(tied_pairs_in_order(sample, |item| item.rank()));
    let should_split = are_ties_in_order.is_empty() && !sample.is_sorted() && !is_descending(&sample);
    if workers == SegmentWorkers::Pool {
        parallel::sort_descending(items, should_split.then_some(sort_part));
    } else if should_split {
        let (better, _, worse) = items.select_nth_unstable_by(items.len() / 2, |a, b| b.cmp(a));
        [better, worse].into_iter().for_each(sort_part);
    } else {
        // A stable sort by rank is fast if there are few distinct ranks. If tied items were already in order,
        // it leaves nothing for the comparison sort to do.
        if are_ties_in_order.len() >= 8 && !are_ties_in_order.contains(&false) {
            items.sort_by_key(|item| item.rank() ^ R::ONES);
        }
        sort_by_comparison(items);
    }
}

/// Sorts items with wide ranks. The prefix is the distance of a rank from the best rank, shifted right until
/// the largest distance fits in 24 or 32 bits.
fn sort_wide_ranks<R: RankWithScratch, W: SegmentCandidate<R>>(items: &mut [W]) {
    let ranks = items.iter().map(|item| item.rank().to_u64());
    let (worst, best) = ranks.fold((u64::MAX, 0), |(worst, best), rank| (worst.min(rank), best.max(rank)));
    // Each byte of the prefix costs a radix pass. These widths distinguish most items, even if 11 of the bits
    // are spent on a float's exponent.
    let prefix_bits = if items.len() < 1 << 14 { 24 } else { 32 };
    let shift = (best - worst).bit_width().saturating_sub(prefix_bits);
    let prefix = move |item: &W| ((best - item.rank().to_u64()) >> shift) as u32;
    // Items that have equal prefixes and are out of order must be compared anyway. That is common if a single
    // outlier stretches the range of a narrow cluster of keys.
    let is_radix_sort_useful =
        tied_pairs_in_order(sample_items(items), prefix).all(|is_in_order| is_in_order);
    if is_radix_sort_useful { sort_by_prefix(items, prefix) } else { sort_by_comparison(items) }
}

/// Returns 16 items that are spread over the list, in their original order.
fn sample_items<W: Copy>(items: &[W]) -> [W; 16] {
    // The term `i % 8` makes the spacing uneven, so that periodic keys cannot hide their ties.
    core::array::from_fn(|i| items[i * (items.len() / 16) + i % 8])
}

/// Yields a flag for each pair of sampled items for which the function `key` returns the same value. The flag
/// is true if the better item comes first.
fn tied_pairs_in_order<W: Ord, K: Eq>(sample: [W; 16], key: impl Fn(&W) -> K) -> impl Iterator<Item = bool> {
    let keys = sample.each_ref().map(key);
    let pairs = (0..16).flat_map(|b| (0..b).map(move |a| (a, b)));
    pairs.filter(move |&(a, b)| keys[a] == keys[b]).map(move |(a, b)| sample[a] > sample[b])
}

/// Radix sorts the items by ascending `prefix`, and then sorts each run of equal prefixes by comparison.
fn sort_by_prefix<W: Ord, P: Ord + radsort::Key>(items: &mut [W], prefix: impl Fn(&W) -> P + Copy) {
    if !items.is_sorted_by_key(prefix) {
        radsort::sort_by_key(items, prefix);
    }
    if !is_descending(items) {
        items.chunk_by_mut(|a, b| prefix(a) == prefix(b)).for_each(sort_by_comparison);
    }
}

fn sort_by_comparison<W: Ord>(items: &mut [W]) {
    items.sort_unstable_by(|a, b| b.cmp(a));
}

fn is_descending<W: Ord>(items: &[W]) -> bool {
    items.is_sorted_by(|a, b| a >= b)
}
