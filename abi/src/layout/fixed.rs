//! The layout of the part of a cluster radix block's shared memory whose size does not depend on the launch.

use crate::arch::MAX_CLUSTER_WIDTH;
use crate::key_order::KeyWidth;
use crate::policy::ClusterPolicy;

/// The byte offsets of the parts of a block's shared memory whose size does not depend on the launch.
///
/// All blocks of a cluster use the same layout, so a block finds another block's parts at the same offsets.
/// Every part starts at a multiple of 16 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FixedRegion {
    /// Offset of the `mbarrier` objects for bulk copies: two of 8 bytes for each of the
    /// [`pipeline_stages`](ClusterPolicy::pipeline_stages).
    pub barriers: u32,
    /// Offset of the block's shared state, which takes [`STATE_BYTES`](Self::STATE_BYTES); a multiple of 16.
    pub state: u32,
    /// Offset of the histogram; a multiple of 16. It has one `u32` for each bucket, including the
    /// [discard bucket](Self::DISCARD_BINS).
    pub histogram: u32,
    /// Offset of the *head*, the unaligned keys before a segment's first [chunk](super); a multiple of 16.
    pub head_edge: u32,
    /// Offset of the *tail*, the unaligned keys after the last chunk; a multiple of 16.
    pub tail_edge: u32,
    /// Offset of the scratch memory for block-wide scans, which has two `u32` values per warp; a multiple of
    /// 16.
    pub scan: u32,
    /// Offset of the candidates' indices, which are [`list_capacity`](ClusterPolicy::list_capacity) `u32`
    /// values; a multiple of 16.
    pub candidate_indices: u32,
    /// Offset of the candidates' keys, in the same order as their indices; a multiple of 16.
    pub candidate_keys: u32,
    /// Offset of the additional scratch memory that the caller has requested; a multiple of 16.
    pub scratch: u32,
    /// Size of the whole region in bytes; a multiple of 16.
    pub bytes: u32,
}

impl FixedRegion {
    /// Size of the shared state: 64 bytes for the result of a pass and for counters, 8 bytes for each block
    /// of the widest cluster, and 32 bytes that describe the segment and the call.
    pub const STATE_BYTES: u32 = 64 + 8 * MAX_CLUSTER_WIDTH + 32;

    /// Number of *discard buckets*: extra histogram entries that count the keys which belong to no real
    /// bucket. The count is never read, but counting such a key is faster than branching around it.
    pub const DISCARD_BINS: u32 = 1;

    /// Returns the layout for a valid `policy` and keys of the given width, with `scratch_bytes` of
    /// additional scratch memory at the end.
    #[must_use]
    pub const fn of(policy: &ClusterPolicy, width: KeyWidth, scratch_bytes: u32) -> Self {
        // No pass needs more buckets than there are distinct keys of this width.
        let bucket_bits =
            if policy.bits_per_pass < width.bits() { policy.bits_per_pass } else { width.bits() };
        let buckets = match 1u32.checked_shl(bucket_bits) {
            Some(buckets) => buckets,
            None => 0,
        };
        let barriers = 0;
        let state = next_aligned_offset(barriers, policy.pipeline_stages.saturating_mul(16));
        let histogram = next_aligned_offset(state, Self::STATE_BYTES);
        let head_edge =
            next_aligned_offset(histogram, buckets.saturating_add(Self::DISCARD_BINS).saturating_mul(4));
        let tail_edge = next_aligned_offset(head_edge, policy.load_align_bytes);
        let scan = next_aligned_offset(tail_edge, policy.load_align_bytes);
        // The scan needs 8 bytes per warp, and `>> 5` gives the number of warps.
        let candidate_indices = next_aligned_offset(scan, (policy.threads_per_block >> 5).saturating_mul(8));
        let candidate_keys = next_aligned_offset(candidate_indices, policy.list_capacity.saturating_mul(4));
        let scratch = next_aligned_offset(candidate_keys, policy.list_capacity.saturating_mul(width.bytes()));
        let bytes = next_aligned_offset(scratch, scratch_bytes);
        Self {
            barriers,
            state,
            histogram,
            head_edge,
            tail_edge,
            scan,
            candidate_indices,
            candidate_keys,
            scratch,
            bytes,
        }
    }
}

/// Returns the first multiple of 16 that is at least `offset + size`.
const fn next_aligned_offset(offset: u32, size: u32) -> u32 {
    offset.saturating_add(size).saturating_add(15) & !15
}
