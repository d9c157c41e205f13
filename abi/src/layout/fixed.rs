//! The layout of the part of shared memory whose size does not depend on the launch.

use crate::arch::MAX_CLUSTER_WIDTH;
use crate::key_order::KeyWidth;
use crate::policy::ClusterPolicy;

/// Where each part of the fixed region lies, in bytes from the first byte of dynamic shared memory.
///
/// Every block of a cluster has the same one, so that a peer's part is found at the same offset. Parts are
/// ordered by falling alignment need, so that none is padded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FixedRegion {
    /// Barriers of the bulk-copy pipeline: two of 8 bytes per stage.
    pub barriers: u32,
    /// Shared state: [`STATE_BYTES`](Self::STATE_BYTES), aligned to 16.
    pub state: u32,
    /// Histogram: one `u32` per bucket and for the [discard bin](Self::DISCARD_BINS), aligned to 16.
    pub histogram: u32,
    /// Keys before the first chunk: fewer than one line, aligned to 16.
    pub head_edge: u32,
    /// Keys after the last chunk: fewer than one line, aligned to 16.
    pub tail_edge: u32,
    /// One pair of `u32` per warp, for scans over the block, aligned to 16.
    pub scan: u32,
    /// Indices of candidates: one `u32` for each of [`list_capacity`](ClusterPolicy::list_capacity), aligned
    /// to 16.
    pub candidate_indices: u32,
    /// Keys of candidates, beside their indices, aligned to 16.
    pub candidate_keys: u32,
    /// What the caller asked for beyond these, aligned to 16.
    pub scratch: u32,
    /// Size of the whole region: a multiple of 16.
    pub bytes: u32,
}

impl FixedRegion {
    /// Size of the shared state: 64 bytes of pass result and counters, 8 bytes for each block of the widest
    /// cluster, and 32 bytes that describe the segment and the call.
    pub const STATE_BYTES: u32 = 64 + 8 * MAX_CLUSTER_WIDTH + 32;

    /// Bins of a histogram for keys without a bucket: one, which nobody reads. Counting such a key is faster
    /// than branching.
    pub const DISCARD_BINS: u32 = 1;

    /// The region for a valid policy and keys of one width, followed by `scratch_bytes`.
    #[must_use]
    pub const fn of(policy: &ClusterPolicy, width: KeyWidth, scratch_bytes: u32) -> Self {
        // No pass needs more buckets than there are keys of this width.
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
