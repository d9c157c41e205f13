//! The sort of a segment's candidates.

use super::candidate::Candidate;
use crate::cpu::runtime::parallel;
use crate::cpu::runtime::scratch::Pooled;
use crate::cpu::runtime::workers::Workers;

/// This many items or more are sorted by several threads, unless a radix sort serves them: on two threads
/// that was faster.
const PARALLEL_SORT: usize = 1 << 16;

/// Whether one thread sorts this many items with ranks of type `R` by a radix sort. That allocates a copy of
/// the items.
pub(crate) const fn uses_radix_sort<R>(items: usize) -> bool {
    size_of::<R>() <= 4 && items >= 512
}

/// Sorts the best item to the front.
pub(crate) fn sort_descending<R: Pooled, W: Candidate<R>>(items: &mut [W], workers: Workers) {
    let by_comparison = |items: &mut [W]| items.sort_unstable_by(|a, b| b.cmp(a));
    if const { !uses_radix_sort::<R>(PARALLEL_SORT) }
        && workers == Workers::Pool
        && items.len() >= PARALLEL_SORT
    {
        return parallel::sort_descending(items);
    }
    // The comparison sort only has to reverse ascending items.
    if !uses_radix_sort::<R>(items.len()) || items.is_sorted() {
        return by_comparison(items);
    }
    let is_descending = |items: &[W]| items.is_sorted_by(|a, b| a >= b);
    if is_descending(items) {
        return;
    }
    // Sorting by index too would double the number of passes. Equal ranks are sorted afterwards, if they are
    // out of order.
    let key = |item: &W| item.rank() ^ R::ONES;
    if !items.is_sorted_by_key(key) {
        radsort::sort_by_key(items, key);
    }
    if !is_descending(items) {
        items.chunk_by_mut(|a, b| a.rank() == b.rank()).for_each(by_comparison);
    }
}
