//! Sorted output on the cluster and grid backends: which kernel sorts the items, and the layouts of the
//! memory that it uses.

use crate::arith;
use crate::policy::{ClusterPolicy, ClusterSizing, GridPolicy};

/// Maximum number of items per segment that a gather or cluster radix kernel sorts itself. A separate sort
/// kernel handles more items, through the workspace. This limit does not apply to the serving kernel or the
/// baseline backend, which always sort their own items. A [portable](ClusterSizing::Portable) cluster launch
/// has no shared memory to spare for sorting, so it uses the sort kernel even for two items.
pub const MAX_FUSED_SORT_ITEMS: u64 = 2048;

// The cluster radix and grid kernels must be able to sort any number of items up to the limit. The planner
// chooses the other kernels only if their blocks can sort all items.
const _: () = {
    assert!(ClusterPolicy::DEFAULT.sort_policy().capacity() as u64 >= MAX_FUSED_SORT_ITEMS);
    assert!(GridPolicy::DEFAULT.sort_policy().capacity() as u64 >= MAX_FUSED_SORT_ITEMS);
};

/// Which kernel sorts the items that a gather or cluster radix kernel has selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SortedBy {
    /// No kernel sorts, because the output is unsorted or a row has at most one item.
    NotSorted,
    /// The cluster or grid kernel that selects the items also sorts them.
    SelectionKernel,
    /// A second kernel sorts the items. The selection kernel leaves their indices in the workspace.
    SortKernel,
}

impl SortedBy {
    /// Returns which kernel sorts rows of up to `items` items. `items` is the smaller of the largest `k` and
    /// the length of the longest segment. `sorted` says whether the call asks for sorted output.
    #[must_use]
    pub const fn for_items(sorted: bool, items: u64, sizing: ClusterSizing) -> Self {
        if !sorted || items <= 1 {
            Self::NotSorted
        } else if items > MAX_FUSED_SORT_ITEMS || matches!(sizing, ClusterSizing::Portable) {
            Self::SortKernel
        } else {
            Self::SelectionKernel
        }
    }
}

/// The configuration of the bucket sort, with which one block sorts a segment's items in shared memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BucketSortPolicy {
    /// Threads per block: a power of two from 32 to 1,024.
    pub threads: u32,
    /// Maximum number of items per thread: a power of two.
    pub items_per_thread: u32,
}

impl BucketSortPolicy {
    /// The configuration for the largest possible block.
    pub const DEFAULT: Self = Self { threads: 1024, items_per_thread: 4 };

    /// Returns the maximum number of items that a block can sort in shared memory.
    #[must_use]
    pub const fn capacity(self) -> u32 {
        self.threads * self.items_per_thread
    }

    /// Returns the number of buckets for sorting `count` items. It is the smallest power of two that gives at
    /// least two buckets per item, but no more than the [capacity](Self::capacity).
    #[must_use]
    #[inline(always)]
    pub const fn buckets(self, count: u32) -> u32 {
        let two_per_item =
            if count <= self.capacity() / 2 { (2 * count).next_power_of_two() } else { u32::MAX };
        if two_per_item < self.capacity() { two_per_item } else { self.capacity() }
    }
}

/// The byte offsets of the shared memory regions of the bucket sort.
///
/// The scratch memory for scans and reductions comes first, followed by the bucket starts and the items. An
/// item takes 8 bytes. A 4-byte ordered key is packed into the high half, with its index in the low half. An
/// 8-byte ordered key takes the whole item, and its 32-bit index is stored in a separate array.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BucketSortLayout {
    /// Offset of the scratch memory for prefix sums: one `u32` per warp.
    pub scratch: u32,
    /// Offset of the array that holds the start of each bucket, and one more entry for the end of the last.
    pub bucket_starts: u32,
    /// Offset of the items; a multiple of 16.
    pub items: u32,
    /// Offset of the items' indices, which is used only for 8-byte ordered keys.
    pub indices: u32,
    /// Total size in bytes.
    pub bytes: u32,
}

impl BucketSortLayout {
    /// Offset of the minimum and maximum ordered key of each warp.
    pub const WARP_MIN_MAX_OFFSET: u32 = 0;

    /// Returns the layout for up to `count` items, whose ordered keys have `ordered_key_bytes` bytes (4 or
    /// 8). The size never decreases as `count` grows, and stops growing at the policy's
    /// [capacity](BucketSortPolicy::capacity).
    #[must_use]
    #[inline(always)]
    pub const fn new(policy: BucketSortPolicy, ordered_key_bytes: u32, count: u32) -> Self {
        let warps = policy.threads / 32;
        let capacity = policy.capacity();
        let item_capacity = if count < capacity { count } else { capacity };
        let scratch = 2 * warps * ordered_key_bytes;
        // The extra 4 bytes are unused. They remain because the benchmarks were measured with this layout.
        let bucket_starts = (scratch + 4 * warps + 4).next_multiple_of(16);
        let items = (bucket_starts + 4 * (policy.buckets(item_capacity) + 1)).next_multiple_of(16);
        let indices = items + 8 * item_capacity;
        let bytes = indices + if ordered_key_bytes > 4 { 4 * item_capacity } else { 0 };
        Self { scratch, bucket_starts, items, indices, bytes }
    }
}

/// The workspace of a call whose items are sorted by a separate kernel. Each segment has one row of the same
/// size, regardless of its length.
///
/// The selection kernel writes the indices of the segment's items to the start of the row, as `u32`. If one
/// block sorts the segment, the row holds [nothing else](Self::for_indices). The grid sample sort instead
/// uses the row as a [double buffer](Self::double_buffered), and moves records between its two halves. A
/// *record* is an ordered key with its index, and takes 8 bytes, or 12 bytes for an 8-byte ordered key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SortWorkspace {
    /// Maximum number of items in a row: the smaller of the largest `k` and the length of the longest
    /// segment. It is at most 2^31 − 1.
    pub row_capacity: u32,
    /// Distance between consecutive rows, in bytes. It is a multiple of 4, and of 16 if the rows are double
    /// buffers.
    pub row_bytes: u64,
}

impl SortWorkspace {
    /// Required alignment of the workspace's address, in bytes.
    pub const ALIGN: u64 = 16;

    /// Returns a workspace whose rows hold only the indices of up to `row_capacity` items.
    #[must_use]
    pub const fn for_indices(row_capacity: u32) -> Self {
        Self { row_capacity, row_bytes: 4 * row_capacity as u64 }
    }

    /// Returns a workspace whose rows have two halves, each for the records of up to `items` items. The
    /// ordered keys have `ordered_key_bytes` bytes (4 or 8).
    #[must_use]
    pub const fn double_buffered(ordered_key_bytes: u32, items: u64) -> Self {
        let row_capacity = arith::min(items, crate::MAX_SEGMENT_SIZE) as u32;
        Self { row_capacity, row_bytes: 2 * Self::half_bytes(ordered_key_bytes, row_capacity) }
    }

    /// Returns the size in bytes of one half of a double-buffered row for `items` items; a multiple of 16.
    #[must_use]
    #[inline(always)]
    pub const fn half_bytes(ordered_key_bytes: u32, items: u32) -> u64 {
        let record_bytes = if ordered_key_bytes > 4 { 12 } else { 8 };
        (record_bytes * items as u64 + 15) & !15
    }

    /// Returns the size in bytes of the workspace for `segments` segments. The result saturates at
    /// `u64::MAX`.
    #[must_use]
    pub const fn bytes(self, segments: u64) -> u64 {
        segments.saturating_mul(self.row_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICIES: [BucketSortPolicy; 3] = [
        BucketSortPolicy::DEFAULT,
        BucketSortPolicy { threads: 32, items_per_thread: 1 },
        BucketSortPolicy { threads: 128, items_per_thread: 2 },
    ];

    #[test]
    fn sort_kernel_is_used_above_the_fused_limit() {
        let above_limit = MAX_FUSED_SORT_ITEMS + 1;
        let sorted_by = |sorted, items| SortedBy::for_items(sorted, items, ClusterSizing::Searched);
        let portable_sorted_by = |items| SortedBy::for_items(true, items, ClusterSizing::Portable);
        assert_eq!(sorted_by(true, above_limit), SortedBy::SortKernel);
        assert_eq!(sorted_by(true, crate::MAX_SEGMENT_SIZE), SortedBy::SortKernel);
        for items in 2..above_limit {
            assert_eq!(
                (sorted_by(true, items), portable_sorted_by(items)),
                (SortedBy::SelectionKernel, SortedBy::SortKernel)
            );
        }
        for items in [0, 1] {
            assert_eq!(
                (sorted_by(true, items), portable_sorted_by(items)),
                (SortedBy::NotSorted, SortedBy::NotSorted)
            );
        }
        assert_eq!(sorted_by(false, above_limit), SortedBy::NotSorted);
    }

    #[test]
    fn two_to_four_buckets_per_item_up_to_capacity() {
        for policy in POLICIES {
            for count in 1..=policy.capacity() {
                let buckets = policy.buckets(count);
                assert!(buckets.is_power_of_two() && buckets <= policy.capacity());
                assert!(buckets >= 2 * count || buckets == policy.capacity());
                assert!(buckets < 4 * count);
            }
        }
    }

    /// The expected values are the offsets of the scratch memory, the bucket starts, the items and the
    /// indices, followed by the total size.
    #[test]
    fn layouts_match_recorded_offsets() {
        for (policy, ordered_key_bytes, count, expected) in [
            (POLICIES[0], 4, 1, [256, 400, 416, 424, 424]),
            (POLICIES[0], 4, 100, [256, 400, 1440, 2240, 2240]),
            (POLICIES[0], 8, 4096, [512, 656, 17_056, 49_824, 66_208]),
            (POLICIES[0], 4, 5000, [256, 400, 16_800, 49_568, 49_568]),
            // The sort policy of cluster radix.
            (ClusterPolicy::DEFAULT.sort_policy(), 8, 2048, [256, 336, 8544, 24_928, 33_120]),
            (POLICIES[1], 4, 32, [8, 16, 160, 416, 416]),
            (POLICIES[1], 4, 33, [8, 16, 160, 416, 416]),
        ] {
            let BucketSortLayout { scratch, bucket_starts, items, indices, bytes } =
                BucketSortLayout::new(policy, ordered_key_bytes, count);
            assert_eq!(
                [scratch, bucket_starts, items, indices, bytes],
                expected,
                "{policy:?} {ordered_key_bytes} {count}"
            );
        }
    }

    #[test]
    fn regions_are_aligned_and_disjoint() {
        for policy in POLICIES {
            let warps = policy.threads / 32;
            for ordered_key_bytes in [4, 8] {
                let mut previous_bytes = 0;
                for count in 1..=policy.capacity() + 3 {
                    let memory = BucketSortLayout::new(policy, ordered_key_bytes, count);
                    let stored_items = count.min(policy.capacity());
                    assert!(
                        memory.scratch
                            >= BucketSortLayout::WARP_MIN_MAX_OFFSET + 2 * warps * ordered_key_bytes
                    );
                    assert!(memory.bucket_starts >= memory.scratch + 4 * warps);
                    assert_eq!((memory.bucket_starts % 4, memory.items % 16, memory.indices % 4), (0, 0, 0));
                    assert!(memory.items >= memory.bucket_starts + 4 * (policy.buckets(stored_items) + 1));
                    assert!(memory.indices >= memory.items + 8 * stored_items);
                    assert!(
                        memory.bytes
                            >= memory.indices + if ordered_key_bytes == 8 { 4 * stored_items } else { 0 }
                    );
                    assert!(memory.bytes >= previous_bytes, "the size must not decrease as the count grows");
                    previous_bytes = memory.bytes;
                }
            }
        }
        // 99 KiB is the smallest limit on a block's shared memory among the supported GPUs.
        assert!(BucketSortLayout::new(BucketSortPolicy::DEFAULT, 8, u32::MAX).bytes <= 99 << 10);
    }

    #[test]
    fn workspace_size_is_linear_in_the_item_count() {
        assert_eq!((SortWorkspace::half_bytes(4, 10), SortWorkspace::half_bytes(8, 10)), (80, 128));
        for items in [1, 2, 31, 32, 33, 4096, 4097, 100_001, (1 << 31) - 1] {
            assert_eq!(SortWorkspace::for_indices(items as u32).bytes(3), 3 * 4 * items);
            for ordered_key_bytes in [4, 8] {
                let workspace = SortWorkspace::double_buffered(ordered_key_bytes, items);
                assert_eq!(u64::from(workspace.row_capacity), items);
                assert!(workspace.row_bytes <= 24 * items + 30);
                let half_bytes = SortWorkspace::half_bytes(ordered_key_bytes, workspace.row_capacity);
                assert!(half_bytes.is_multiple_of(16) && workspace.row_bytes == 2 * half_bytes);
                assert!(half_bytes >= (ordered_key_bytes as u64 + 4) * items);
            }
        }
        assert_eq!(SortWorkspace::double_buffered(8, u64::MAX).row_capacity, (1 << 31) - 1);
        assert_eq!(SortWorkspace::double_buffered(8, u64::MAX).bytes(u64::MAX), u64::MAX);
    }
}
