//! How much scratch memory a call takes, and whether it is there.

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

/// The most bytes of an item in the rows of an axis: a key, and a value or two indices.
const AXIS_ITEM_BYTES: u64 = 24;
/// The bytes of the slices that a task holds for each place of such a row: at both of its ends, for three
/// outputs.
const AXIS_SLICE_BYTES: u64 = 6 * size_of::<&[u8]>() as u64;

/// The scratch memory of one thread, for the longest segment and the largest `k` of a call.
pub(crate) struct ScratchEstimate {
    pub(crate) strategy: CpuStrategy,
    /// What it fills at most, with sorted output.
    pub(crate) used_bytes: u64,
    /// The part of that which are candidates in a vector that grows.
    growable_bytes: u64,
}

impl ScratchEstimate {
    pub(crate) fn new<K: Key>(
        shape: &HostShape<'_>,
        path: SelectionPath,
        eligibility: &HostEligibility<'_>,
    ) -> Self {
        let (size, k) = (shape.max_segment_size as usize, shape.max_k as usize);
        let is_streamed = path.uses_streaming(eligibility, size);
        let strategy = match delegates::group_size::<K>(size, k) {
            _ if k == 0 || shape.output_rows.required_elements == 0 => CpuStrategy::Nothing,
            _ if k >= size => CpuStrategy::SelectAll,
            Some(group) if !is_streamed => CpuStrategy::Delegates { group },
            _ => CpuStrategy::Direct,
        };
        let ranks = |count: usize| count as u64 * size_of::<K::Ordered>() as u64;
        let packed =
            |count: usize| count.min(size) as u64 * size_of::<<K::Ordered as RankBits>::Packed>() as u64;
        let sorted = candidate::max_sorted_candidates(k.min(size)).min(size);
        let copy =
            if sort::uses_radix_sort::<IndexedCandidate<K::Ordered>>(sorted) { packed(sorted) } else { 0 };
        let (fixed, growable_bytes) = match strategy {
            // No selection has the second.
            CpuStrategy::Nothing | CpuStrategy::Histograms => (0, 0),
            _ if is_streamed => (streamed::scratch_bytes::<K::Ordered>(size, k) + copy, 0),
            CpuStrategy::SelectAll => (packed(size) + copy, 0),
            CpuStrategy::Direct => {
                (ranks(key_sample::max_size(size)) + copy, packed(select::max_candidates(k)))
            }
            // Fewer than k groups have a delegate above the k-th delegate, and at most k more are equal to
            // it.
            CpuStrategy::Delegates { group } => (
                ranks(delegates::DelegateLayout::new::<K::Ordered>(size, group).delegate_count()) + copy,
                packed(2 * k * group),
            ),
        };
        let has_trees = path.batch_method() == Some(BatchMethod::Tournament);
        let trees = if has_trees { tournament::scratch_bytes::<K::Ordered>() as u64 } else { 0 };
        Self {
            strategy,
            used_bytes: path.copied_bytes::<K>(eligibility, size) + (fixed + growable_bytes).max(trees),
            growable_bytes,
        }
    }
}

/// Refuses a call whose scratch memory cannot be allocated. `axis` are the rows of an axis, and how many a
/// thread holds.
pub(super) fn check_available<K: Key>(
    shape: &HostShape<'_>,
    (path, eligibility): (SelectionPath, &HostEligibility<'_>),
    axis: Option<(OutputPitches, usize)>,
    threads: usize,
) -> Result<(), Error> {
    let rows = axis.map_or(0, |(rows, count)| {
        let of_place = count.min(shape.num_segments) as u64 * AXIS_ITEM_BYTES + AXIS_SLICE_BYTES;
        of_place.saturating_mul(rows.keys.max(rows.payload) as u64)
    });
    // The estimate would take longer than a selection from a few keys.
    if shape.total_keys.max(rows.into()) < 1 << 10 {
        return Ok(());
    }
    let ScratchEstimate { used_bytes, growable_bytes, .. } =
        ScratchEstimate::new::<K>(shape, path, eligibility);
    let positions = if matches!(path, SelectionPath::Indirect(_)) {
        4 * shape.max_k.min(shape.max_segment_size)
    } else {
        0
    };
    // A vector may have twice the capacity that it fills, and the threads that share a segment have such
    // vectors of their own.
    let of_thread = (used_bytes + 2 * growable_bytes + positions).saturating_add(rows);
    check_allocatable(
        of_thread.saturating_mul(threads.min(shape.num_segments.div_ceil(path.task_alignment())) as u64),
        threads,
    )
}
