//! Decides whether an output row is a valid top-k of its segment.
//!
//! The outputs do not always reveal which key a slot holds, because a call need not write indices, and a page
//! table can map different indices to the same one. Items are therefore compared by their *fingerprints*. A
//! fingerprint is a hash of everything that the call writes for one item.

use crate::requirement::{Contract, OutputOrdering, TieBreak};

/// An item that a valid result must or may contain.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExpectedItem {
    /// The key as an unsigned integer, such that the best key is the smallest.
    pub(super) ordered_key: u64,
    pub(super) index: u32,
    pub(super) fingerprint: u64,
}

/// The k-th best key of a segment, and the numbers of keys that are better than it or tie with it. The ties
/// include the k-th key itself. Keys that the call forces or excludes are not counted.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExpectedKth {
    pub(super) ordered_key: u64,
    pub(super) better_count: usize,
    pub(super) tie_count: usize,
}

/// Describes all valid results for one segment.
pub(super) struct ExpectedRow {
    /// The number of items in a valid row.
    pub(super) len: usize,
    /// The k-th key. It is `None` if the row has no items other than *forced* ones, which the call selects
    /// whatever their keys are.
    pub(super) kth: Option<ExpectedKth>,
    /// The sorted fingerprints of the items that the row must contain.
    required: Vec<u64>,
    /// The sorted fingerprints of the ties with the k-th key, any of which may fill the remaining slots. If
    /// the call has a tie-break, these are only the ties that it selects.
    optional: Vec<u64>,
    /// The fingerprints with which the row must begin, in order. They belong to the forced items. The prefix
    /// is empty if the row is sorted by index.
    prefix: Vec<u64>,
    /// The required order of the items after the prefix.
    order: ExpectedOrder,
}

/// A requirement on the order of a row's items.
enum ExpectedOrder {
    Any,
    /// The row's fingerprints must appear in the same order as in this list, which may have additional ties.
    SubsequenceOf(Vec<u64>),
    /// The row must be sorted by key, with ties in any order.
    ByKey {
        /// The ordered key that each slot must hold.
        ordered_keys: Vec<u64>,
        /// The sorted `(ordered key, fingerprint)` pairs of all items that the row may contain.
        allowed_pairs: Vec<(u64, u64)>,
    },
}

impl ExpectedRow {
    /// Describes a row that consists of the `forced` items, which the call always selects, and the `count`
    /// best other items. `best` must contain those `count` items, and all further ties with the worst of
    /// them.
    pub(super) fn new(
        forced: &[ExpectedItem],
        mut best: Vec<ExpectedItem>,
        count: usize,
        contract: Contract,
    ) -> Self {
        best.sort_unstable_by_key(|item| (item.ordered_key, item.index));
        let kth = best.last().map(|worst| {
            let better_count = best.partition_point(|item| item.ordered_key < worst.ordered_key);
            ExpectedKth { ordered_key: worst.ordered_key, better_count, tie_count: best.len() - better_count }
        });
        let better_count = kth.map_or(0, |kth| kth.better_count);
        let excess_ties = best.len() - count;
        // A tie-break leaves no choice among the ties, so remove those that it does not prefer.
        match contract.tie_break {
            TieBreak::Unspecified => {}
            TieBreak::PreferSmallerIndex => best.truncate(count),
            TieBreak::PreferLargerIndex => drop(best.drain(better_count..better_count + excess_ties)),
        }
        let mut prefix = fingerprints(forced);
        let order = match contract.ordering {
            OutputOrdering::Unsorted => ExpectedOrder::Any,
            OutputOrdering::StableSorted => ExpectedOrder::SubsequenceOf(fingerprints(&best)),
            OutputOrdering::Sorted => ExpectedOrder::ByKey {
                ordered_keys: best.iter().map(|item| item.ordered_key).take(count).collect(),
                allowed_pairs: sorted(best.iter().map(|item| (item.ordered_key, item.fingerprint)).collect()),
            },
            OutputOrdering::SortedByIndex => {
                // In this order the forced items do not come first, but are sorted among the others.
                prefix.clear();
                let mut items = [forced, &best].concat();
                items.sort_unstable_by_key(|item| item.index);
                ExpectedOrder::SubsequenceOf(fingerprints(&items))
            }
        };
        Self {
            len: forced.len() + count,
            kth,
            required: sorted([fingerprints(forced), fingerprints(&best[..better_count])].concat()),
            optional: sorted(fingerprints(&best[better_count..])),
            prefix,
            order,
        }
    }

    /// Returns whether `row` is a valid result. It must hold the fingerprints of [`len`](Self::len) items.
    pub(super) fn accepts(&self, row: &[u64]) -> bool {
        let Some(after_prefix) = row.strip_prefix(&self.prefix[..]) else { return false };
        self.has_expected_items(row) && self.order.is_satisfied_by(after_prefix)
    }

    /// Returns whether `row` consists of all required items and some optional ones, using each at most once.
    fn has_expected_items(&self, row: &[u64]) -> bool {
        let mut required = &self.required[..];
        let mut optional = &self.optional[..];
        // All three lists are sorted, so one pass can match them up.
        for fingerprint in sorted(row.to_vec()) {
            if let Some(rest) = required.strip_prefix(&[fingerprint]) {
                required = rest;
                continue;
            }
            let remaining_optional = &optional[optional.partition_point(|&other| other < fingerprint)..];
            let Some(rest) = remaining_optional.strip_prefix(&[fingerprint]) else { return false };
            optional = rest;
        }
        required.is_empty()
    }
}

impl ExpectedOrder {
    fn is_satisfied_by(&self, row: &[u64]) -> bool {
        match self {
            Self::Any => true,
            Self::SubsequenceOf(expected) => {
                let mut remaining = expected.iter();
                row.iter().all(|fingerprint| remaining.any(|other| other == fingerprint))
            }
            Self::ByKey { ordered_keys, allowed_pairs } => {
                ordered_keys.iter().zip(row).all(|(&ordered_key, &fingerprint)| {
                    allowed_pairs.binary_search(&(ordered_key, fingerprint)).is_ok()
                })
            }
        }
    }
}

fn fingerprints(items: &[ExpectedItem]) -> Vec<u64> {
    items.iter().map(|item| item.fingerprint).collect()
}

fn sorted<T: Ord>(mut values: Vec<T>) -> Vec<T> {
    values.sort_unstable();
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether `row` is valid for a segment whose ordered keys at the indices 0 to 4 are 7, 5, 7, 1
    /// and 7. The row must hold the best three of these keys, and a forced item with index 9. Each item's
    /// fingerprint is its index.
    fn accepts(tie_break: TieBreak, ordering: OutputOrdering, row: [u64; 4]) -> bool {
        let item =
            |(ordered_key, index): (u64, u32)| ExpectedItem { ordered_key, index, fingerprint: index.into() };
        let best = [7, 5, 7, 1, 7].into_iter().zip(0..).map(item).collect();
        ExpectedRow::new(&[item((0, 9))], best, 3, Contract { tie_break, ordering, ..Contract::DEFAULT })
            .accepts(&row)
    }

    #[test]
    fn only_the_choice_of_ties_is_free() {
        let accepts = |row| accepts(TieBreak::Unspecified, OutputOrdering::Unsorted, row);
        assert_eq!([[9, 0, 1, 3], [9, 3, 4, 1], [9, 1, 3, 2]].map(accepts), [true; 3]);
        // These rows have, respectively: a tie instead of a better key, a duplicate, an item that is not
        // among the best, and the forced item in a slot other than the first.
        assert_eq!([[9, 0, 2, 3], [9, 1, 3, 3], [9, 1, 3, 5], [0, 1, 3, 9]].map(accepts), [false; 4]);
    }

    #[test]
    fn tie_break_is_enforced() {
        let rows = [[9, 3, 1, 0], [9, 3, 1, 2], [9, 3, 1, 4]];
        let accepted_rows = |tie_break| rows.map(|row| accepts(tie_break, OutputOrdering::Unsorted, row));
        assert_eq!(accepted_rows(TieBreak::PreferSmallerIndex), [true, false, false]);
        assert_eq!(accepted_rows(TieBreak::PreferLargerIndex), [false, false, true]);
    }

    #[test]
    fn output_order_is_enforced() {
        let rows = [[9, 3, 1, 2], [9, 1, 3, 2], [1, 2, 3, 9]];
        let accepted_rows = |ordering| rows.map(|row| accepts(TieBreak::Unspecified, ordering, row));
        assert_eq!(accepted_rows(OutputOrdering::Sorted), [true, false, false]);
        assert_eq!(accepted_rows(OutputOrdering::StableSorted), [true, false, false]);
        assert_eq!(accepted_rows(OutputOrdering::SortedByIndex), [false, false, true]);
    }
}
