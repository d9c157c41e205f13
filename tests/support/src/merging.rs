//! Test cases for merging and accumulating keys that arrive in parts, and a reference that sorts all keys.

use crate::generators::{pick, rng};
use cluster_topk::requirement::{Contract, OutputOrdering, TieBreak};
use cluster_topk::{Direction, MaskBits};
use rand::RngExt;
use std::ops::Range;

/// A matrix of keys with one row per query, whose columns are divided into parts.
#[derive(Clone, Debug)]
pub struct Case {
    /// Which keys are the best.
    pub direction: Direction,
    /// A contract that allows only one result.
    pub contract: Contract,
    /// The number of queries.
    pub queries: usize,
    /// The number of items to select per query.
    pub k: usize,
    /// The columns of each part. Some parts have fewer than `k` columns, or none.
    pub parts: Vec<Range<usize>>,
    /// One row per query. There are many ties, and many keys equal the key that pads an empty slot.
    pub keys: Vec<Vec<u8>>,
    /// Whether each column may be selected.
    pub allowed: Vec<bool>,
    /// A random id for each column.
    pub ids: Vec<i64>,
}

impl Case {
    /// Returns a random case whose parts have up to `longest` columns.
    #[must_use]
    pub fn random(seed: u64, longest: usize, k: usize) -> Self {
        let random = &mut rng(seed);
        let mut columns = 0;
        let parts = Vec::from_iter((0..random.random_range(1..5)).map(|_| {
            let first = columns;
            let most = pick(random, &[2, longest, longest]);
            columns += random.random_range(0..=most);
            first..columns
        }));
        let (queries, share) = (random.random_range(1..4), pick(random, &[1.0, 0.6]));
        let tie_break = pick(random, &[TieBreak::PreferSmallerIndex, TieBreak::PreferLargerIndex]);
        let ordering = pick(random, &[OutputOrdering::StableSorted, OutputOrdering::SortedByIndex]);
        Self {
            direction: pick(random, &Direction::ALL),
            contract: Contract { tie_break, ordering, ..Contract::DEFAULT },
            queries,
            k,
            parts,
            keys: (0..queries)
                .map(|_| (0..columns).map(|_| pick(random, &[0, 7, 8, 255])).collect())
                .collect(),
            allowed: (0..columns).map(|_| random.random_bool(share)).collect(),
            ids: (0..columns).map(|_| random.random_range(0..i64::MAX)).collect(),
        }
    }

    /// Returns the keys of a part in row-major order, and the part's mask.
    #[must_use]
    pub fn chunk(&self, part: &Range<usize>) -> (Vec<u8>, MaskBits) {
        (
            self.keys.iter().flat_map(|row| &row[part.clone()]).copied().collect(),
            MaskBits::from_bools(&self.allowed[part.clone()]),
        )
    }

    /// Returns the `k` best keys of each query among `columns`, and their ids, by a full sort. `id` maps a
    /// column to its id. Short rows are padded with the worst key and the id −1.
    #[must_use]
    pub fn best(&self, columns: Range<usize>, id: impl Fn(usize) -> i64) -> (Vec<u8>, Vec<i64>) {
        let flip = if self.direction == Direction::Largest { 255 } else { 0 };
        let rows = self.keys.iter().flat_map(|row| {
            let mut order = Vec::from_iter(columns.clone().filter(|&column| self.allowed[column]));
            if self.contract.tie_break == TieBreak::PreferLargerIndex {
                order.reverse();
            }
            order.sort_by_key(|&column| row[column] ^ flip);
            order.truncate(self.k);
            order.sort_unstable();
            if self.contract.ordering == OutputOrdering::StableSorted {
                order.sort_by_key(|&column| row[column] ^ flip);
            }
            let items = Vec::from_iter(order.iter().map(|&column| (row[column], id(column))));
            items.into_iter().chain(std::iter::repeat((255 ^ flip, -1))).take(self.k)
        });
        rows.unzip()
    }

    /// Like [`Self::best`], but among all columns.
    #[must_use]
    pub fn expected(&self, id: impl Fn(usize) -> i64) -> (Vec<u8>, Vec<i64>) {
        self.best(0..self.ids.len(), id)
    }

    /// Returns ids and mask flags that together exclude the columns that are not allowed. Such a column gets
    /// the id −1. If `has_a_share` is set, those with an even index are excluded by the mask instead.
    #[must_use]
    pub fn with_empty_places(&self, has_a_share: bool) -> (Vec<i64>, Vec<bool>) {
        let place = |column: usize| match self.allowed[column] {
            true => (self.ids[column], true),
            false if has_a_share && column.is_multiple_of(2) => (self.ids[column], false),
            false => (-1, true),
        };
        (0..self.ids.len()).map(place).unzip()
    }

    /// Returns a row of ids for each query. They are the columns' ids, with the query's index in the two
    /// lowest bits.
    #[must_use]
    pub fn id_rows(&self) -> Vec<i64> {
        (0..self.queries as i64).flat_map(|query| self.ids.iter().map(move |id| id & !3 | query)).collect()
    }

    /// Returns the expected keys and ids for a call that passes [`Self::id_rows`].
    #[must_use]
    pub fn expected_by_id_rows(&self) -> (Vec<u8>, Vec<i64>) {
        let (keys, ids) = self.expected(|column| self.ids[column] & !3);
        (keys, ids.iter().enumerate().map(|(at, id)| id | (at / self.k) as i64).collect())
    }

    /// Returns the [best](Self::best) keys and ids of each part, concatenated. `id` receives a column, and
    /// the first column of its part.
    #[must_use]
    pub fn lists(&self, id: impl Fn(usize, usize) -> i64) -> (Vec<u8>, Vec<i64>) {
        let each = self.parts.iter().map(|part| self.best(part.clone(), |column| id(column, part.start)));
        let (keys, ids): (Vec<_>, Vec<_>) = each.unzip();
        (keys.concat(), ids.concat())
    }
}
