//! The calls that share an entry of a table.

use cluster_topk_abi::plan::{Around, Demand, Loads};
use core::fmt;
use core::ops::RangeInclusive;

/// A class of calls. The words are those of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::gpu) struct Class {
    pub(super) key_bits: u64,
    pub(super) rows: RangeInclusive<u64>,
    pub(super) length: RangeInclusive<u64>,
    pub(super) k: RangeInclusive<u64>,
    pub(super) order: String,
    pub(super) lengths: String,
    pub(super) options: Vec<String>,
}

/// Rows, length and `k`. Ragged segments go by their mean length.
fn numbers(demand: &Demand) -> [u64; 3] {
    [demand.num_segments, demand.mean_length.unwrap_or(demand.max_segment_size), demand.items().into()]
}

const fn order(demand: &Demand) -> &'static str {
    match (demand.sorts, demand.by_index) {
        (true, _) => "sorted",
        (_, true) => "by_index",
        _ => "unsorted",
    }
}

const fn lengths(demand: &Demand) -> &'static str {
    match (demand.mean_length, demand.lengths_vary) {
        (Some(_), _) => "ragged",
        (_, true) => "on_device",
        _ => "known",
    }
}

/// What makes a difference to the launches.
fn options(demand: &Demand) -> impl Iterator<Item = &'static str> {
    let has_others = matches!(demand.around, Around::Compaction(_));
    [
        ("mapped_indices", demand.around == Around::MapIndices),
        ("in_kernel", has_others && demand.has_options),
        ("in_further_launches", has_others && !demand.has_options),
        ("absent_keys", demand.has_absent_keys),
        ("by_magnitude", demand.by_magnitude),
        ("strided", demand.loads == Loads::Plain),
    ]
    .into_iter()
    .filter_map(|(name, has)| has.then_some(name))
}

impl Class {
    pub(in crate::gpu) fn of(demand: &Demand) -> Self {
        let [rows, length, k] = numbers(demand).map(|number| {
            let most = number.checked_next_power_of_two().unwrap_or(u64::MAX);
            number.min(most / 2 + 1)..=most
        });
        Self {
            key_bits: demand.key_width.bits().into(),
            rows,
            length,
            k,
            order: order(demand).into(),
            lengths: lengths(demand).into(),
            options: options(demand).map(String::from).collect(),
        }
    }

    pub(super) fn contains(&self, demand: &Demand) -> bool {
        [&self.rows, &self.length, &self.k]
            .iter()
            .zip(numbers(demand))
            .all(|(range, number)| range.contains(&number))
            && self.key_bits == u64::from(demand.key_width.bits())
            && (&*self.order, &*self.lengths) == (order(demand), lengths(demand))
            && self.options.iter().eq(options(demand))
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key_bits, rows, length, k, order, lengths, options } = self;
        write!(f, "{key_bits}-bit keys, rows {rows:?}, length {length:?} ({lengths}), k {k:?}, {order}")?;
        options.iter().try_for_each(|option| write!(f, ", {option}"))
    }
}
