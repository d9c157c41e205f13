//! How much scratch memory a call takes, and whether it is there.

use super::path::Path;
use crate::cpu::batch::{Method, tournament};
use crate::cpu::io::eligible::Eligibility;
use crate::cpu::io::output::Pitches;
use crate::cpu::runtime::scratch::{Indexed, expect_free};
use crate::cpu::segment::{candidate, delegates, sample, select, sort, streamed};
use crate::error::Error;
use crate::key::{Key, Ranked};
use crate::plan::CpuStrategy;
use crate::validate::HostShape;

/// The most bytes of an item in the rows of an axis: a key, and a value or two indices.
const AXIS_ITEM_BYTES: u64 = 24;
/// The bytes of the slices that a task holds for each place of such a row: at both of its ends, for three
/// outputs.
const AXIS_SLICE_BYTES: u64 = 6 * size_of::<&[u8]>() as u64;

/// The scratch memory of one thread, for the longest segment and the largest `k` of a call.
pub(crate) struct Needs {
    pub(crate) strategy: CpuStrategy,
    /// What it fills at most, with sorted output.
    pub(crate) filled: u64,
    /// The part of that which are candidates in a vector that grows.
    growing: u64,
}

impl Needs {
    pub(crate) fn of<K: Key>(shape: &HostShape<'_>, path: Path, eligibility: &Eligibility<'_>) -> Self {
        let (size, k) = (shape.max_size as usize, shape.max_k as usize);
        let is_streamed = path.streams(eligibility, size);
        let strategy = match delegates::group_size::<K>(size, k) {
            _ if k == 0 || shape.output.elements == 0 => CpuStrategy::Nothing,
            _ if k >= size => CpuStrategy::SelectAll,
            Some(group) if !is_streamed => CpuStrategy::Delegates { group },
            _ => CpuStrategy::Direct,
        };
        let ranks = |count: usize| count as u64 * size_of::<K::Ordered>() as u64;
        let packed =
            |count: usize| count.min(size) as u64 * size_of::<<K::Ordered as Ranked>::Packed>() as u64;
        let sorted = candidate::most_sorted(k.min(size)).min(size);
        let copy = if sort::uses_radix_sort::<Indexed<K::Ordered>>(sorted) { packed(sorted) } else { 0 };
        let (fixed, growing) = match strategy {
            // No selection has the second.
            CpuStrategy::Nothing | CpuStrategy::Histograms => (0, 0),
            _ if is_streamed => (streamed::scratch_bytes::<K::Ordered>(size, k) + copy, 0),
            CpuStrategy::SelectAll => (packed(size) + copy, 0),
            CpuStrategy::Direct => (ranks(sample::size(size)) + copy, packed(select::most_candidates(k))),
            // Fewer than k groups have a delegate above the k-th delegate, and at most k more are equal to
            // it.
            CpuStrategy::Delegates { group } => (
                ranks(delegates::Layout::of::<K::Ordered>(size, group).count()) + copy,
                packed(2 * k * group),
            ),
        };
        let has_trees = path.method() == Some(Method::Tournament);
        let trees = if has_trees { tournament::scratch_bytes::<K::Ordered>() as u64 } else { 0 };
        Self {
            strategy,
            filled: path.copied_bytes::<K>(eligibility, size) + (fixed + growing).max(trees),
            growing,
        }
    }
}

/// Refuses a call whose scratch memory cannot be allocated. `axis` are the rows of an axis, and how many a
/// thread holds.
pub(super) fn check<K: Key>(
    shape: &HostShape<'_>,
    (path, eligibility): (Path, &Eligibility<'_>),
    axis: Option<(Pitches, usize)>,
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
    let Needs { filled, growing, .. } = Needs::of::<K>(shape, path, eligibility);
    let positions = if matches!(path, Path::Indirect(_)) { 4 * shape.max_k.min(shape.max_size) } else { 0 };
    // A vector may have twice the capacity that it fills, and the threads that share a segment have such
    // vectors of their own.
    let of_thread = (filled + 2 * growing + positions).saturating_add(rows);
    expect_free(
        of_thread.saturating_mul(threads.min(shape.num_segments.div_ceil(path.alignment())) as u64),
        threads,
    )
}
