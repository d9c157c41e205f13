//! The sort of a segment's candidates.
//!
//! A radix sort orders them by a *prefix* of at most 32 bits, which is only a part of a *wide* rank. Items
//! with equal prefixes are compared afterwards: passes over their other bits would take longer.

use super::candidate::SegmentCandidate;
use crate::cpu::runtime::parallel;
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::runtime::workers::SegmentWorkers;

/// This many wide ranks or more are sorted by several threads. Narrow ones were faster on one than on two.
const MIN_LEN_FOR_PARALLEL_SORT: usize = 1 << 16;
/// One thread halves so many first. Their copy would leave the cache, and take fresh pages.
const MIN_LEN_FOR_SPLIT_SORT: usize = 3 << 16;

/// Whether this many items of type `W` may get the radix sort. That allocates a copy of them.
pub(crate) const fn uses_radix_sort<W>(items: usize) -> bool {
    // Items of two words take twice as long to compare.
    items >= if size_of::<W>() > size_of::<u64>() { 128 } else { 512 }
}

/// Sorts the best item to the front.
pub(crate) fn sort_descending<R: RankWithScratch, W: SegmentCandidate<R>>(
    items: &mut [W],
    workers: SegmentWorkers,
) {
    let is_wide = const { size_of::<R>() > size_of::<u32>() };
    let long =
        if workers == SegmentWorkers::Pool { MIN_LEN_FOR_PARALLEL_SORT } else { MIN_LEN_FOR_SPLIT_SORT };
    if !uses_radix_sort::<W>(items.len()) {
        sort_by_comparison(items);
    } else if is_descending(items) {
        // Nothing is left to do, as after an earlier sort.
    } else if is_wide && items.len() >= long {
        sort_long_list(items, workers);
    } else if items.is_sorted() {
        items.reverse();
    } else if is_wide {
        sort_wide_ranks(items);
    } else {
        sort_by_prefix(items, |item| item.rank() ^ R::ONES);
    }
}

/// Splits wide ranks into parts, unless that would spoil an order which they have.
fn sort_long_list<R: RankWithScratch, W: SegmentCandidate<R>>(items: &mut [W], workers: SegmentWorkers) {
    let sort_part: fn(&mut [W]) = |part| sort_descending(part, SegmentWorkers::CallingThread);
    let sample = sample_items(items);
    let ties = Vec::from_iter(tied_pairs_in_order(sample, |item| item.rank()));
    let splits = ties.is_empty() && !sample.is_sorted() && !is_descending(&sample);
    if workers == SegmentWorkers::Pool {
        parallel::sort_descending(items, splits.then_some(sort_part));
    } else if splits {
        let (better, _, worse) = items.select_nth_unstable_by(items.len() / 2, |a, b| b.cmp(a));
        [better, worse].into_iter().for_each(sort_part);
    } else {
        // A stable sort is quick for few distinct ranks, and leaves nothing to do if their items are in
        // order.
        if ties.len() >= 8 && !ties.contains(&false) {
            items.sort_by_key(|item| item.rank() ^ R::ONES);
        }
        sort_by_comparison(items);
    }
}

/// The prefix is the top of a rank's distance from the best one, scaled to the range of the ranks.
fn sort_wide_ranks<R: RankWithScratch, W: SegmentCandidate<R>>(items: &mut [W]) {
    let ranks = items.iter().map(|item| item.rank().to_u64());
    let (worst, best) = ranks.fold((u64::MAX, 0), |(worst, best), rank| (worst.min(rank), best.max(rank)));
    // Each byte takes a pass. These tell most items apart, even if 11 go to the exponent of a float.
    let bits = if items.len() < 1 << 14 { 24 } else { 32 };
    let shift = (best - worst).bit_width().saturating_sub(bits);
    let prefix = move |item: &W| ((best - item.rank().to_u64()) >> shift) as u32;
    // Ties that are out of order, as in a narrow cluster beside an outlier, would have to be compared anyway.
    let pays = tied_pairs_in_order(sample_items(items), prefix).all(|is_in_order| is_in_order);
    if pays { sort_by_prefix(items, prefix) } else { sort_by_comparison(items) }
}

fn sample_items<W: Copy>(items: &[W]) -> [W; 16] {
    // The second term keeps a period of the keys from hiding ties.
    core::array::from_fn(|i| items[i * (items.len() / 16) + i % 8])
}

/// For each two items with the same `key`, whether the earlier one is the better.
fn tied_pairs_in_order<W: Ord, K: Eq>(sample: [W; 16], key: impl Fn(&W) -> K) -> impl Iterator<Item = bool> {
    let (keys, pairs) = (sample.each_ref().map(key), (0..16).flat_map(|b| (0..b).map(move |a| (a, b))));
    pairs.filter(move |&(a, b)| keys[a] == keys[b]).map(move |(a, b)| sample[a] > sample[b])
}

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
