//! The sort of a segment's candidates.
//!
//! A radix sort orders them by a *prefix* of at most 32 bits, which is only a part of a *wide* rank. Items
//! with equal prefixes are compared afterwards: passes over their other bits would take longer.

use super::candidate::Candidate;
use crate::cpu::runtime::parallel;
use crate::cpu::runtime::scratch::Pooled;
use crate::cpu::runtime::workers::Workers;

/// This many wide ranks or more are sorted by several threads. Narrow ones were faster on one than on two.
const PARALLEL_SORT: usize = 1 << 16;
/// More wide ranks than these are halved first. Their copy would leave the cache, and take fresh pages.
const MOST_WIDE_RANKS: usize = 3 << 16;

/// Whether this many items of type `W` may get the radix sort. That allocates a copy of them.
pub(crate) const fn uses_radix_sort<W>(items: usize) -> bool {
    // Items of two words take twice as long to compare.
    items >= if size_of::<W>() > size_of::<u64>() { 128 } else { 512 }
}

/// Sorts the best item to the front.
pub(crate) fn sort_descending<R: Pooled, W: Candidate<R>>(items: &mut [W], workers: Workers) {
    if !uses_radix_sort::<W>(items.len()) {
        return by_comparison(items);
    }
    if is_descending(items) {
        return;
    }
    if items.is_sorted() {
        items.reverse();
    } else if const { size_of::<R>() <= size_of::<u32>() } {
        by_prefix(items, |item| item.rank() ^ R::ONES);
    } else if workers == Workers::Pool && items.len() >= PARALLEL_SORT {
        parallel::sort_descending(items, |part| sort_descending(part, Workers::One));
    } else {
        sort_wide(items);
    }
}

/// The prefix is the top of a rank's distance from the best one, scaled to the range of the ranks.
fn sort_wide<R: Pooled, W: Candidate<R>>(items: &mut [W]) {
    if items.len() > MOST_WIDE_RANKS {
        // Halving would put equal ranks out of order.
        if sample_has_tie(items, |item| item.rank(), |_, _| true) {
            return by_comparison(items);
        }
        let (better, _, worse) = items.select_nth_unstable_by(items.len() / 2, |a, b| b.cmp(a));
        return [better, worse].into_iter().for_each(|half| sort_descending(half, Workers::One));
    }
    let ranks = items.iter().map(|item| item.rank().to_u64());
    let (worst, best) = ranks.fold((u64::MAX, 0), |(worst, best), rank| (worst.min(rank), best.max(rank)));
    // Each byte takes a pass. These tell most items apart, even if 11 go to the exponent of a float.
    let bits = if items.len() < 1 << 14 { 24 } else { 32 };
    let shift = (u64::BITS - (best - worst).leading_zeros()).saturating_sub(bits);
    let prefix = move |item: &W| ((best - item.rank().to_u64()) >> shift) as u32;
    // Ties that are out of order, as in a narrow cluster beside an outlier, would have to be compared anyway.
    // Equal items count, too, since comparisons sort those quickly.
    if sample_has_tie(items, prefix, |a, b| a <= b) { by_comparison(items) } else { by_prefix(items, prefix) }
}

/// Whether two of a few items have the same `key`, and `counts` holds for the earlier and the later one.
fn sample_has_tie<W, K: Eq>(items: &[W], key: impl Fn(&W) -> K, counts: impl Fn(&W, &W) -> bool) -> bool {
    // The second term keeps a period of the keys from hiding ties.
    let sample: [&W; 16] = core::array::from_fn(|i| &items[i * (items.len() / 16) + i % 8]);
    let keys = sample.map(key);
    (0..sample.len()).any(|b| (0..b).any(|a| keys[a] == keys[b] && counts(sample[a], sample[b])))
}

fn by_prefix<W: Ord, P: Ord + radsort::Key>(items: &mut [W], prefix: impl Fn(&W) -> P + Copy) {
    if !items.is_sorted_by_key(prefix) {
        radsort::sort_by_key(items, prefix);
    }
    if !is_descending(items) {
        items.chunk_by_mut(|a, b| prefix(a) == prefix(b)).for_each(by_comparison);
    }
}

fn by_comparison<W: Ord>(items: &mut [W]) {
    items.sort_unstable_by(|a, b| b.cmp(a));
}

fn is_descending<W: Ord>(items: &[W]) -> bool {
    items.is_sorted_by(|a, b| a >= b)
}
