//! Keys that come in parts, and the best of them all.

use crate::generators::{pick, rng};
use cluster_topk::requirement::{Contract, OutputOrdering, TieBreak};
use cluster_topk::{Direction, MaskBits};
use rand::RngExt;
use std::ops::Range;

/// The keys of some queries, whose columns are cut into parts.
#[derive(Clone, Debug)]
pub struct Case {
    /// Which keys are the best.
    pub direction: Direction,
    /// One that pins the result.
    pub contract: Contract,
    /// The number of queries.
    pub queries: usize,
    /// The items of each.
    pub k: usize,
    /// The columns of each part. Some have fewer than `k`, or none.
    pub parts: Vec<Range<usize>>,
    /// A row for each query. Many are equal, and equal to the key of an empty place.
    pub keys: Vec<Vec<u8>>,
    /// Whether each column counts.
    pub allowed: Vec<bool>,
    /// An id for each column, in no order.
    pub ids: Vec<i64>,
}

impl Case {
    /// Parts of up to `longest` columns.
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

    /// The keys of a part, as rows, and its mask.
    #[must_use]
    pub fn chunk(&self, part: &Range<usize>) -> (Vec<u8>, MaskBits) {
        (
            self.keys.iter().flat_map(|row| &row[part.clone()]).copied().collect(),
            MaskBits::from_bools(&self.allowed[part.clone()]),
        )
    }

    /// The best keys among some columns by a full sort, with what `id` makes of their columns; rows of `k`.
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

    /// The same among all columns.
    #[must_use]
    pub fn expected(&self, id: impl Fn(usize) -> i64) -> (Vec<u8>, Vec<i64>) {
        self.best(0..self.ids.len(), id)
    }

    /// Ids with −1 for the columns that do not count, and flags for a mask. If that `has_a_share`, it
    /// excludes every other one of them instead.
    #[must_use]
    pub fn with_empty_places(&self, has_a_share: bool) -> (Vec<i64>, Vec<bool>) {
        let place = |column: usize| match self.allowed[column] {
            true => (self.ids[column], true),
            false if has_a_share && column.is_multiple_of(2) => (self.ids[column], false),
            false => (-1, true),
        };
        (0..self.ids.len()).map(place).unzip()
    }

    /// A row of ids for each query: those of the columns, with the query's number in the lowest bits.
    #[must_use]
    pub fn id_rows(&self) -> Vec<i64> {
        (0..self.queries as i64).flat_map(|query| self.ids.iter().map(move |id| id & !3 | query)).collect()
    }

    /// The best keys with [these ids](Self::id_rows).
    #[must_use]
    pub fn expected_by_id_rows(&self) -> (Vec<u8>, Vec<i64>) {
        let (keys, ids) = self.expected(|column| self.ids[column] & !3);
        (keys, ids.iter().enumerate().map(|(at, id)| id | (at / self.k) as i64).collect())
    }

    /// The best of each part, one behind the other. `id` gets a column and the first of its part.
    #[must_use]
    pub fn lists(&self, id: impl Fn(usize, usize) -> i64) -> (Vec<u8>, Vec<i64>) {
        let each = self.parts.iter().map(|part| self.best(part.clone(), |column| id(column, part.start)));
        let (keys, ids): (Vec<_>, Vec<_>) = each.unzip();
        (keys.concat(), ids.concat())
    }
}
