//! The rows of items that are a valid top-k of one segment.
//!
//! A page table need not be one to one, and a call need not write indices, so the outputs may not tell which
//! key a slot holds. Items are therefore compared by their *marks*: a hash of all that is written for one.

use crate::requirement::{Contract, OutputOrdering, TieBreak};

#[derive(Clone, Copy, Debug)]
pub(super) struct ExpectedItem {
    /// The best key has the least.
    pub(super) ordered_key: u64,
    pub(super) index: u32,
    pub(super) fingerprint: u64,
}

/// The k-th key of a segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExpectedKth {
    pub(super) ordered_key: u64,
    pub(super) better_count: usize,
    pub(super) tie_count: usize,
}

pub(super) struct ExpectedRow {
    /// The number of its items.
    pub(super) len: usize,
    /// None if no item is selected by its key.
    pub(super) kth: Option<ExpectedKth>,
    /// The marks that it must have, sorted.
    required: Vec<u64>,
    /// Those of which it has as many as it has slots left, sorted.
    optional: Vec<u64>,
    /// Those with which it must begin.
    prefix: Vec<u64>,
    /// That of the items behind them.
    order: ExpectedOrder,
}

enum ExpectedOrder {
    Any,
    /// The marks stand in the same order as here.
    SubsequenceOf(Vec<u64>),
    /// Each slot has its rank, and any of the marks that are paired with that rank.
    ByKey {
        ordered_keys: Vec<u64>,
        allowed_pairs: Vec<(u64, u64)>,
    },
}

impl ExpectedRow {
    /// The row has the items that are `always` selected, and the best `count` of the others. `best` has
    /// these, and all that tie with the last of them.
    pub(super) fn new(
        always: &[ExpectedItem],
        mut best: Vec<ExpectedItem>,
        count: usize,
        contract: Contract,
    ) -> Self {
        best.sort_unstable_by_key(|item| (item.ordered_key, item.index));
        let kth = best.last().map(|worst| {
            let better_count = best.partition_point(|item| item.ordered_key < worst.ordered_key);
            ExpectedKth { ordered_key: worst.ordered_key, better_count, tie_count: best.len() - better_count }
        });
        let better = kth.map_or(0, |kth| kth.better_count);
        let surplus = best.len() - count;
        match contract.tie_break {
            TieBreak::Unspecified => {}
            TieBreak::PreferSmallerIndex => best.truncate(count),
            TieBreak::PreferLargerIndex => drop(best.drain(better..better + surplus)),
        }
        let mut prefix = fingerprints(always);
        let order = match contract.ordering {
            OutputOrdering::Unsorted => ExpectedOrder::Any,
            OutputOrdering::StableSorted => ExpectedOrder::SubsequenceOf(fingerprints(&best)),
            OutputOrdering::Sorted => ExpectedOrder::ByKey {
                ordered_keys: best.iter().map(|item| item.ordered_key).take(count).collect(),
                allowed_pairs: sorted(best.iter().map(|item| (item.ordered_key, item.fingerprint)).collect()),
            },
            OutputOrdering::SortedByIndex => {
                prefix.clear();
                let mut all = [always, &best].concat();
                all.sort_unstable_by_key(|item| item.index);
                ExpectedOrder::SubsequenceOf(fingerprints(&all))
            }
        };
        Self {
            len: always.len() + count,
            kth,
            required: sorted([fingerprints(always), fingerprints(&best[..better])].concat()),
            optional: sorted(fingerprints(&best[better..])),
            prefix,
            order,
        }
    }

    /// Whether these are the marks of a valid row. There are [`len`](Self::len) of them.
    pub(super) fn accepts(&self, row: &[u64]) -> bool {
        let Some(rest) = row.strip_prefix(&self.prefix[..]) else { return false };
        self.has_expected_items(row) && self.order.is_satisfied_by(rest)
    }

    fn has_expected_items(&self, row: &[u64]) -> bool {
        let mut required = &self.required[..];
        let mut optional = &self.optional[..];
        for mark in sorted(row.to_vec()) {
            if let Some(rest) = required.strip_prefix(&[mark]) {
                required = rest;
                continue;
            }
            let not_less = &optional[optional.partition_point(|&other| other < mark)..];
            let Some(rest) = not_less.strip_prefix(&[mark]) else { return false };
            optional = rest;
        }
        required.is_empty()
    }
}

impl ExpectedOrder {
    fn is_satisfied_by(&self, row: &[u64]) -> bool {
        match self {
            Self::Any => true,
            Self::SubsequenceOf(all) => {
                let mut later = all.iter();
                row.iter().all(|mark| later.any(|other| other == mark))
            }
            Self::ByKey { ordered_keys, allowed_pairs } => ordered_keys
                .iter()
                .zip(row)
                .all(|(&rank, &mark)| allowed_pairs.binary_search(&(rank, mark)).is_ok()),
        }
    }
}

fn fingerprints(items: &[ExpectedItem]) -> Vec<u64> {
    items.iter().map(|item| item.fingerprint).collect()
}

fn sorted<T: Ord>(mut all: Vec<T>) -> Vec<T> {
    all.sort_unstable();
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The best three of keys with the ranks 7, 5, 7, 1, 7, and the key 9 in any case. Marks are indices.
    fn accepts(tie_break: TieBreak, ordering: OutputOrdering, row: [u64; 4]) -> bool {
        let item =
            |(ordered_key, index): (u64, u32)| ExpectedItem { ordered_key, index, fingerprint: index.into() };
        let best = [7, 5, 7, 1, 7].into_iter().zip(0..).map(item).collect();
        ExpectedRow::new(&[item((0, 9))], best, 3, Contract { tie_break, ordering, ..Contract::DEFAULT })
            .accepts(&row)
    }

    #[test]
    fn any_choice_of_ties_is_valid_and_nothing_else() {
        let accepts = |row| accepts(TieBreak::Unspecified, OutputOrdering::Unsorted, row);
        assert_eq!([[9, 0, 1, 3], [9, 3, 4, 1], [9, 1, 3, 2]].map(accepts), [true; 3]);
        // A tie in place of a better key; a key twice; a worse key; the key 9 not in front.
        assert_eq!([[9, 0, 2, 3], [9, 1, 3, 3], [9, 1, 3, 5], [0, 1, 3, 9]].map(accepts), [false; 4]);
    }

    #[test]
    fn a_tie_break_is_kept() {
        let rows = [[9, 3, 1, 0], [9, 3, 1, 2], [9, 3, 1, 4]];
        let of = |tie_break| rows.map(|row| accepts(tie_break, OutputOrdering::Unsorted, row));
        assert_eq!(of(TieBreak::PreferSmallerIndex), [true, false, false]);
        assert_eq!(of(TieBreak::PreferLargerIndex), [false, false, true]);
    }

    #[test]
    fn an_order_is_kept() {
        let rows = [[9, 3, 1, 2], [9, 1, 3, 2], [1, 2, 3, 9]];
        let of = |ordering| rows.map(|row| accepts(TieBreak::Unspecified, ordering, row));
        assert_eq!(of(OutputOrdering::Sorted), [true, false, false]);
        assert_eq!(of(OutputOrdering::StableSorted), [true, false, false]);
        assert_eq!(of(OutputOrdering::SortedByIndex), [false, false, true]);
    }
}
