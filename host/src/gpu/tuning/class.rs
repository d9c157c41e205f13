//! Classes of calls. All calls of a class share one entry of a tuning table.

use cluster_topk_abi::MAX_SEGMENT_SIZE;
use cluster_topk_abi::plan::{AuxiliaryLaunches, LoadMethod, Problem};
use core::fmt;
use core::ops::RangeInclusive;

/// The largest `k` for which [`has_at_most_k_keys`] puts calls with different maximum lengths in one class.
const MAX_K_FOR_SHORT_ROW_CLASS: u64 = 4096;

/// A set of similar calls that share one entry of a tuning table. The strings are stored in the table's file
/// as they are, so they must not change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CallClass {
    pub(super) key_bits: u64,
    pub(super) rows: RangeInclusive<u64>,
    pub(super) length: RangeInclusive<u64>,
    pub(super) k: RangeInclusive<u64>,
    /// The output order, as [`order_name`] names it.
    pub(super) order: String,
    /// How the row lengths are given, as [`length_kind_name`] names it.
    pub(super) length_kind: String,
    /// The options that affect the launches, as [`option_names`] names them.
    pub(super) options: Vec<String>,
    /// Whether the calls' arguments allow the serving kernel's fast path, as [`path_name`] names it.
    pub(super) path: String,
}

/// The dimensions of a call, which may vary within a [`CallClass`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CallSize {
    pub(super) rows: u64,
    /// The maximum row length, or the mean length if the segments are ragged.
    pub(super) length: u64,
    /// The maximum number of items that a row yields. If [`has_at_most_k_keys`] holds, it is the call's
    /// maximum `k` instead, even if the rows are shorter.
    pub(super) k: u64,
}

impl CallSize {
    pub(super) fn from_problem(problem: &Problem) -> Self {
        Self {
            rows: problem.num_segments,
            length: problem.mean_length.unwrap_or(problem.max_segment_size),
            k: if has_at_most_k_keys(problem) { problem.max_k } else { problem.max_items().into() },
        }
    }
}

impl CallClass {
    pub(super) fn from_problem(problem: &Problem) -> Self {
        let size = CallSize::from_problem(problem);
        let k = power_of_two_range(size.k);
        Self {
            key_bits: problem.key_width.bits().into(),
            rows: power_of_two_range(size.rows),
            length: if has_at_most_k_keys(problem) { 1..=*k.end() } else { power_of_two_range(size.length) },
            k,
            order: order_name(problem).into(),
            length_kind: length_kind_name(problem).into(),
            options: option_names(problem).map(String::from).collect(),
            path: path_name(problem).into(),
        }
    }

    /// Returns whether a call belongs to this class. It runs while calls are planned, so it must not
    /// allocate.
    pub(super) fn contains(&self, problem: &Problem) -> bool {
        let size = CallSize::from_problem(problem);
        self.rows.contains(&size.rows)
            && self.length.contains(&size.length)
            && self.k.contains(&size.k)
            && self.key_bits == u64::from(problem.key_width.bits())
            && self.order == order_name(problem)
            && self.length_kind == length_kind_name(problem)
            && self.path == path_name(problem)
            && self.options.iter().eq(option_names(problem))
    }

    /// Returns the *corners* of a call's class, without duplicates and without the call's own size.
    ///
    /// The four corners combine the minimum or maximum number of rows with the minimum or maximum length. The
    /// smallest corner also has the minimum `k`, and the largest has the maximum `k`. The other two keep the
    /// call's `k`.
    pub(super) fn other_corners(problem: &Problem) -> Vec<CallSize> {
        let call_size = CallSize::from_problem(problem);
        let Self { rows, length, k, .. } = Self::from_problem(problem);
        let extremes = [
            (*rows.start(), *length.start(), *k.start()),
            (*rows.start(), *length.end(), call_size.k),
            (*rows.end(), *length.start(), call_size.k),
            (*rows.end(), *length.end(), *k.end()),
        ];
        let mut corners = Vec::new();
        for (rows, length, k) in extremes {
            let mut corner =
                CallSize { rows, length: length.clamp(1, MAX_SEGMENT_SIZE), k: k.min(MAX_SEGMENT_SIZE) };
            // Keep the corner in its class. A row of an "at most k" class is no longer than `k`. In the other
            // classes, except ragged ones, `k` counts the selected items and so cannot exceed the length.
            if has_at_most_k_keys(problem) {
                corner.length = corner.length.min(corner.k);
            } else if problem.mean_length.is_none() {
                corner.k = corner.k.min(corner.length);
            }
            if corner != call_size && !corners.contains(&corner) {
                corners.push(corner);
            }
        }
        corners
    }
}

/// Returns the range `2^(n-1) + 1..=2^n` that contains `number`. For example, 48 gives `33..=64`. The numbers
/// 0 and 1 give `0..=1` and `1..=1`.
fn power_of_two_range(number: u64) -> RangeInclusive<u64> {
    let max = number.checked_next_power_of_two().unwrap_or(u64::MAX);
    number.min(max / 2 + 1)..=max
}

/// Returns whether a call's lengths are in device memory and no row can be longer than `k`, so that every key
/// is selected. Such calls are not divided into classes by their maximum length. The result is false for
/// ragged segments, for a maximum length of 0, and if `k` exceeds [`MAX_K_FOR_SHORT_ROW_CLASS`].
///
/// While its sequences are still short, an inference server makes these calls with every maximum length from
/// 1 to `k`. One class per power of two would more than double the number of classes that the server needs.
const fn has_at_most_k_keys(problem: &Problem) -> bool {
    problem.has_device_lengths
        && problem.mean_length.is_none()
        && problem.max_segment_size > 0
        && problem.max_segment_size <= problem.max_k
        && problem.max_k <= MAX_K_FOR_SHORT_ROW_CLASS
}

const fn order_name(problem: &Problem) -> &'static str {
    if problem.is_sorted {
        "sorted"
    } else if problem.is_sorted_by_index {
        "by_index"
    } else {
        "unsorted"
    }
}

const fn length_kind_name(problem: &Problem) -> &'static str {
    if problem.mean_length.is_some() {
        "ragged"
    } else if has_at_most_k_keys(problem) {
        "at_most_k"
    } else if problem.has_device_lengths {
        "on_device"
    } else {
        "known"
    }
}

/// The name of the fast path in stored tables.
pub(super) const FAST_PATH_NAME: &str = "usual";

/// Returns the stored name of the path that the call's arguments would allow in the serving kernel, whether
/// or not that kernel runs.
const fn path_name(problem: &Problem) -> &'static str {
    if problem.supports_fast_path { FAST_PATH_NAME } else { "general" }
}

/// Returns the stored names of the call's options that affect its launches.
fn option_names(problem: &Problem) -> impl Iterator<Item = &'static str> {
    // Options other than the translation of indices need a compaction, unless a kernel applies them.
    // "in_kernel" means that some selection kernel could do that, and "in_further_launches" that none can.
    let has_other_options = matches!(problem.auxiliary_launches, AuxiliaryLaunches::Compaction { .. });
    [
        ("mapped_indices", problem.auxiliary_launches == AuxiliaryLaunches::MapIndices),
        ("in_kernel", has_other_options && problem.has_options),
        ("in_further_launches", has_other_options && !problem.has_options),
        // The call has a mask, or skips −∞.
        ("absent_keys", problem.excludes_keys),
        ("by_magnitude", problem.is_by_magnitude),
        ("strided", problem.load_method == LoadMethod::Strided),
    ]
    .into_iter()
    .filter_map(|(name, is_present)| is_present.then_some(name))
}

impl fmt::Display for CallClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key_bits, rows, length, k, order, length_kind, options, path } = self;
        let [rows, length, k] =
            [rows, length, k].map(|range| format!("{} to {}", range.start(), range.end()));
        write!(f, "{key_bits}-bit keys, rows {rows}, length {length} ({length_kind}), k {k}, {order}")?;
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

    fn indexer_problem(rows: u64, max_len: u64, k: u64) -> Problem {
        Problem::new(
            KeyWidth::W32,
            ProblemSize { num_segments: rows, max_segment_size: max_len, max_k: k },
            CallFlags::LENGTHS_ON_DEVICE | CallFlags::SUPPORTS_FAST_PATH,
        )
    }

    fn corner_sizes(problem: &Problem) -> Vec<[u64; 3]> {
        CallClass::other_corners(problem)
            .iter()
            .map(|corner| [corner.rows, corner.length, corner.k])
            .collect()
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
        let is_in_class = |max_len| class.contains(&indexer_problem(8, max_len, 2048));
        assert_eq!([1, 100, 2048, 2049].map(is_in_class), [true, true, true, false]);
        assert!(!class.contains(&indexer_problem(8, 2000, 1500)), "these rows can be longer than k");
    }

    #[test]
    fn corners_exclude_duplicates_and_the_size_of_the_call() {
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
