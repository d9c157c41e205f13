//! The calls that share an entry of a table.

use cluster_topk_abi::MAX_SEGMENT_SIZE;
use cluster_topk_abi::plan::{AuxiliaryLaunches, LoadMethod, Problem};
use core::fmt;
use core::ops::RangeInclusive;

/// Up to this `k`, rows that cannot have more keys than `k` are one class, whatever their bound.
const MAX_K_FOR_SHORT_ROW_CLASS: u64 = 4096;

/// A class of calls. The words are those of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CallClass {
    pub(super) key_bits: u64,
    pub(super) rows: RangeInclusive<u64>,
    pub(super) length: RangeInclusive<u64>,
    pub(super) k: RangeInclusive<u64>,
    pub(super) order: String,
    pub(super) length_kind: String,
    pub(super) options: Vec<String>,
    /// Which path of the serving kernel takes the rows.
    pub(super) path: String,
}

/// The numbers in which the calls of a class differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CallSize {
    pub(super) rows: u64,
    /// The bound of the lengths. Of ragged segments, their mean.
    pub(super) length: u64,
    pub(super) k: u64,
}

impl CallSize {
    pub(super) fn from_problem(demand: &Problem) -> Self {
        Self {
            rows: demand.num_segments,
            length: demand.mean_length.unwrap_or(demand.max_segment_size),
            k: if has_at_most_k_keys(demand) { demand.max_k } else { demand.max_items().into() },
        }
    }
}

impl CallClass {
    pub(super) fn from_problem(demand: &Problem) -> Self {
        let size = CallSize::from_problem(demand);
        let k = power_of_two_range(size.k);
        Self {
            key_bits: demand.key_width.bits().into(),
            rows: power_of_two_range(size.rows),
            length: if has_at_most_k_keys(demand) { 1..=*k.end() } else { power_of_two_range(size.length) },
            k,
            order: order_name(demand).into(),
            length_kind: length_kind_name(demand).into(),
            options: option_names(demand).map(String::from).collect(),
            path: path_name(demand).into(),
        }
    }

    /// It allocates nothing, since calls ask it.
    pub(super) fn contains(&self, demand: &Problem) -> bool {
        let size = CallSize::from_problem(demand);
        self.rows.contains(&size.rows)
            && self.length.contains(&size.length)
            && self.k.contains(&size.k)
            && self.key_bits == u64::from(demand.key_width.bits())
            && self.order == order_name(demand)
            && self.length_kind == length_kind_name(demand)
            && self.path == path_name(demand)
            && self.options.iter().eq(option_names(demand))
    }

    /// The ends of a call's class, except the call's own size: the fewest and the most rows, each with the
    /// least and the greatest length. The smallest call also has the least `k`, and the largest the greatest.
    pub(super) fn other_corners(demand: &Problem) -> Vec<CallSize> {
        let own = CallSize::from_problem(demand);
        let Self { rows, length, k, .. } = Self::from_problem(demand);
        let corners = [
            (*rows.start(), *length.start(), *k.start()),
            (*rows.start(), *length.end(), own.k),
            (*rows.end(), *length.start(), own.k),
            (*rows.end(), *length.end(), *k.end()),
        ];
        let mut ends = Vec::new();
        for (rows, length, k) in corners {
            let mut end =
                CallSize { rows, length: length.clamp(1, MAX_SEGMENT_SIZE), k: k.min(MAX_SEGMENT_SIZE) };
            if has_at_most_k_keys(demand) {
                end.length = end.length.min(end.k);
            } else if demand.mean_length.is_none() {
                end.k = end.k.min(end.length);
            }
            if end != own && !ends.contains(&end) {
                ends.push(end);
            }
        }
        ends
    }
}

/// From above the power of two below a number up to the next.
fn power_of_two_range(number: u64) -> RangeInclusive<u64> {
    let most = number.checked_next_power_of_two().unwrap_or(u64::MAX);
    number.min(most / 2 + 1)..=most
}

/// Such rows give all their keys. A server has them with every bound from 1 to `k`, while its sequences are
/// young, and a class for each power of two would more than double those that it needs.
const fn has_at_most_k_keys(demand: &Problem) -> bool {
    demand.has_device_lengths
        && demand.mean_length.is_none()
        && demand.max_segment_size > 0
        && demand.max_segment_size <= demand.max_k
        && demand.max_k <= MAX_K_FOR_SHORT_ROW_CLASS
}

const fn order_name(demand: &Problem) -> &'static str {
    if demand.is_sorted {
        "sorted"
    } else if demand.is_sorted_by_index {
        "by_index"
    } else {
        "unsorted"
    }
}

const fn length_kind_name(demand: &Problem) -> &'static str {
    if demand.mean_length.is_some() {
        "ragged"
    } else if has_at_most_k_keys(demand) {
        "at_most_k"
    } else if demand.has_device_lengths {
        "on_device"
    } else {
        "known"
    }
}

/// The name of the fast path in stored tables.
pub(super) const FAST_PATH_NAME: &str = "usual";

/// The fast path takes only floats with one `k` and no mask, among other things.
const fn path_name(demand: &Problem) -> &'static str {
    if demand.supports_fast_path { FAST_PATH_NAME } else { "general" }
}

/// What makes a difference to the launches.
fn option_names(demand: &Problem) -> impl Iterator<Item = &'static str> {
    let has_others = matches!(demand.auxiliary_launches, AuxiliaryLaunches::Compaction { .. });
    [
        ("mapped_indices", demand.auxiliary_launches == AuxiliaryLaunches::MapIndices),
        ("in_kernel", has_others && demand.has_options),
        ("in_further_launches", has_others && !demand.has_options),
        ("absent_keys", demand.excludes_keys),
        ("by_magnitude", demand.is_by_magnitude),
        ("strided", demand.load_method == LoadMethod::Strided),
    ]
    .into_iter()
    .filter_map(|(name, has)| has.then_some(name))
}

impl fmt::Display for CallClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key_bits, rows, length, k, order, length_kind: lengths, options, path } = self;
        let [rows, length, k] =
            [rows, length, k].map(|range| format!("{} to {}", range.start(), range.end()));
        write!(f, "{key_bits}-bit keys, rows {rows}, length {length} ({lengths}), k {k}, {order}")?;
        for option in options {
            write!(f, ", {option}")?;
        }
        write!(f, ", {} path", if path == FAST_PATH_NAME { "fast" } else { path })
    }
}

impl fmt::Display for CallSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} x {}, k {}", self.rows, self.length, self.k)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_topk_abi::key_order::KeyWidth;
    use cluster_topk_abi::plan::{CallFlags, ProblemSize};

    fn indexer_problem(rows: u64, bound: u64, k: u64) -> Problem {
        Problem::new(
            KeyWidth::W32,
            ProblemSize { num_segments: rows, max_segment_size: bound, max_k: k },
            CallFlags::LENGTHS_ON_DEVICE | CallFlags::SUPPORTS_FAST_PATH,
        )
    }

    fn corner_sizes(demand: &Problem) -> Vec<[u64; 3]> {
        CallClass::other_corners(demand).iter().map(|end| [end.rows, end.length, end.k]).collect()
    }

    #[test]
    fn calls_on_different_paths_share_no_class() {
        let fast = indexer_problem(64, 131_072, 2048);
        let size = ProblemSize { num_segments: 64, max_segment_size: 131_072, max_k: 2048 };
        let general = Problem::new(KeyWidth::W32, size, CallFlags::LENGTHS_ON_DEVICE);
        assert!(
            CallClass::from_problem(&fast).contains(&fast)
                && CallClass::from_problem(&general).contains(&general)
        );
        assert!(
            !CallClass::from_problem(&fast).contains(&general)
                && !CallClass::from_problem(&general).contains(&fast)
        );
    }

    #[test]
    fn rows_of_at_most_k_keys_are_one_class() {
        let class = CallClass::from_problem(&indexer_problem(8, 2048, 2048));
        let is_within = |bound| class.contains(&indexer_problem(8, bound, 2048));
        assert_eq!([1, 100, 2048, 2049].map(is_within), [true, true, true, false]);
        assert!(!class.contains(&indexer_problem(8, 2000, 1500)), "this call has to select");
    }

    #[test]
    fn the_ends_of_a_class() {
        assert_eq!(
            corner_sizes(&indexer_problem(64, 262_144, 2048)),
            [[33, 131_073, 1025], [33, 262_144, 2048], [64, 131_073, 2048]]
        );
        assert_eq!(
            corner_sizes(&indexer_problem(1, 30, 50)),
            [[1, 1, 33], [1, 50, 50], [1, 1, 50], [1, 64, 64]]
        );
        assert!(corner_sizes(&Problem::for_plain_rows(KeyWidth::W32, 2, 2, 1)).is_empty());
    }
}
