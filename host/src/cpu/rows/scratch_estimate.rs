//! Estimates the scratch memory of a call, and checks in advance that it can be allocated.

use super::path::SelectionPath;
use crate::cpu::batch::{BatchMethod, tournament};
use crate::cpu::io::eligible::HostEligibility;
use crate::cpu::io::output::OutputPitches;
use crate::cpu::runtime::scratch::{IndexedCandidate, check_allocatable};
use crate::cpu::segment::{candidate, delegates, key_sample, select, sort, streamed};
use crate::error::Error;
use crate::key::{Key, RankBits};
use crate::plan::CpuStrategy;
use crate::validate::HostShape;

/// The maximum size of an item in the [staging rows](crate::cpu::io::axis) of an axis: a key, and either a
/// value or two indices.
const AXIS_ITEM_BYTES: u64 = 24;
/// The size of the slice references that a task along an axis stores per output slot. An output is a sequence
/// of matrices, and a task may begin and end in the middle of one. Each of three outputs needs
/// one slice for each of those two partial matrices.
const AXIS_SLICE_BYTES: u64 = 6 * size_of::<&[u8]>() as u64;

/// The scratch memory of one thread, for the longest segment and the largest `k` of a call.
pub(crate) struct ScratchEstimate {
    pub(crate) strategy: CpuStrategy,
    /// The maximum number of bytes that the thread uses, assuming that the output is sorted.
    pub(crate) used_bytes: u64,
    /// The part of `used_bytes` that holds candidates in a growing vector, whose capacity can exceed its
    /// length.
    growable_bytes: u64,
}

impl ScratchEstimate {
    pub(crate) fn new<K: Key>(
        shape: &HostShape<'_>,
        path: SelectionPath,
        eligibility: &HostEligibility<'_>,
    ) -> Self {
        let len = shape.max_segment_size as usize;
        let k = shape.max_k as usize;
        let is_streamed = path.uses_streaming(eligibility, len);
        let strategy = match delegates::group_size::<K>(len, k) {
            _ if k == 0 || shape.output_rows.required_elements == 0 => CpuStrategy::Nothing,
            _ if k >= len => CpuStrategy::SelectAll,
            Some(group) if !is_streamed => CpuStrategy::Delegates { group },
            _ => CpuStrategy::Direct,
        };
        let rank_bytes = |count: usize| count as u64 * size_of::<K::Ordered>() as u64;
        let candidate_bytes =
            |count: usize| count.min(len) as u64 * size_of::<<K::Ordered as RankBits>::Packed>() as u64;
        let sorted_count = candidate::max_sorted_candidates(k.min(len)).min(len);
        let sort_copy_bytes = if sort::uses_radix_sort::<IndexedCandidate<K::Ordered>>(sorted_count) {
            candidate_bytes(sorted_count)
        } else {
            0
        };
        let (fixed_bytes, growable_bytes) = match strategy {
            // `Histograms` is never chosen above. Only sparsification reports it.
            CpuStrategy::Nothing | CpuStrategy::Histograms => (0, 0),
            _ if is_streamed => (streamed::scratch_bytes::<K::Ordered>(len, k) + sort_copy_bytes, 0),
            CpuStrategy::SelectAll => (candidate_bytes(len) + sort_copy_bytes, 0),
            CpuStrategy::Direct => (
                rank_bytes(key_sample::max_size(len)) + sort_copy_bytes,
                candidate_bytes(select::max_candidates(k)),
            ),
            // The candidates come from at most 2k groups: fewer than k whose delegate is above the k-th
            // delegate, and at most k more that reach the bound.
            CpuStrategy::Delegates { group } => (
                rank_bytes(delegates::DelegateLayout::new::<K::Ordered>(len, group).delegate_count())
                    + sort_copy_bytes,
                candidate_bytes(2 * k * group),
            ),
        };
        let has_trees = path.batch_method() == Some(BatchMethod::Tournament);
        let tree_bytes = if has_trees { tournament::scratch_bytes::<K::Ordered>() as u64 } else { 0 };
        Self {
            strategy,
            used_bytes: path.copied_bytes::<K>(eligibility, len)
                + (fixed_bytes + growable_bytes).max(tree_bytes),
            growable_bytes,
        }
    }
}

/// Returns an error if the call's scratch memory cannot be allocated.
///
/// For outputs along an axis, `staging` holds the pitches of the staging rows, and the number of rows per
/// task.
pub(super) fn check_available<K: Key>(
    shape: &HostShape<'_>,
    path: SelectionPath,
    eligibility: &HostEligibility<'_>,
    staging: Option<(OutputPitches, usize)>,
    threads: usize,
) -> Result<(), Error> {
    let staging_bytes = staging.map_or(0, |(pitches, row_count)| {
        let bytes_per_slot = row_count.min(shape.num_segments) as u64 * AXIS_ITEM_BYTES + AXIS_SLICE_BYTES;
        bytes_per_slot.saturating_mul(pitches.keys.max(pitches.payload) as u64)
    });
    // For a tiny call, computing the estimate would take longer than the selection.
    if shape.total_keys.max(staging_bytes.into()) < 1 << 10 {
        return Ok(());
    }
    let ScratchEstimate { used_bytes, growable_bytes, .. } =
        ScratchEstimate::new::<K>(shape, path, eligibility);
    // The indirect path first selects the items' positions, as one `u32` each.
    let position_bytes = if matches!(path, SelectionPath::Indirect(_)) {
        4 * shape.max_k.min(shape.max_segment_size)
    } else {
        0
    };
    // The growable part counts three times. A vector's capacity can be twice its length, and threads that
    // split a segment also collect candidates in vectors of their own.
    let bytes_per_thread = (used_bytes + 2 * growable_bytes + position_bytes).saturating_add(staging_bytes);
    check_allocatable(
        bytes_per_thread
            .saturating_mul(threads.min(shape.num_segments.div_ceil(path.task_alignment())) as u64),
        threads,
    )
}
