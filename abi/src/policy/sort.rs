//! Sorted output of the cluster and the grid backend: which kernel sorts the items, and in which memory.

use crate::arith;
use crate::policy::{ClusterPolicy, ClusterSizing, GridPolicy};

/// The selecting kernel itself sorts up to as many items of a segment, without a workspace; the order kernel
/// sorts more. In the portable launch of the cluster backend, which has no shared memory left for it, the
/// threshold is 1.
pub const MAX_FUSED_SORT_ITEMS: u64 = 2048;

// These kernels are launched for any number of items up to that. The planner takes the others only for as
// many as their blocks sort.
const _: () = {
    assert!(ClusterPolicy::DEFAULT.order().capacity() as u64 >= MAX_FUSED_SORT_ITEMS);
    assert!(GridPolicy::DEFAULT.sort_policy().capacity() as u64 >= MAX_FUSED_SORT_ITEMS);
};

/// Which kernel sorts the selected items.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SortedBy {
    /// None: the output is unsorted, or a row has at most one item.
    NotSorted,
    /// The cluster or grid kernel that selects them, before it writes them.
    SelectionKernel,
    /// A second kernel. The selecting kernel leaves the items' indices in a workspace.
    SortKernel,
}

impl SortedBy {
    /// The answer for rows of up to `items` items, the smaller of the largest k and the longest segment.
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

/// How a block sorts items in shared memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BucketSortPolicy {
    /// Threads of a block, one block a segment: a power of two, 32 to 1,024.
    pub threads: u32,
    /// Items of a thread that are sorted in shared memory: a power of two.
    pub items_per_thread: u32,
}

impl BucketSortPolicy {
    /// The policy of the kernels.
    pub const DEFAULT: Self = Self { threads: 1024, items_per_thread: 4 };

    /// The items that a block sorts in shared memory.
    #[must_use]
    pub const fn capacity(self) -> u32 {
        self.threads * self.items_per_thread
    }

    /// Buckets that `count` items, up to the capacity, are spread over: a power of two.
    #[must_use]
    #[inline(always)]
    pub const fn buckets(self, count: u32) -> u32 {
        let twice = if count <= self.capacity() / 2 { (2 * count).next_power_of_two() } else { u32::MAX };
        if twice < self.capacity() { twice } else { self.capacity() }
    }
}

/// Shared memory of a block that sorts items; offsets in bytes.
///
/// At the front lies what scans and reductions need; behind it where buckets start and the items: eight bytes
/// each, an ordered key of four bytes above its index or an ordered key of eight, whose index of 32 bits then
/// lies apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BucketSortLayout {
    /// Where the sums of the warps start.
    pub scratch: u32,
    /// Where the starts of the buckets lie.
    pub bucket_starts: u32,
    /// Where the items start; a multiple of 16.
    pub items: u32,
    /// Where the items' indices start, if ordered keys take eight bytes.
    pub indices: u32,
    /// All of it.
    pub bytes: u32,
}

impl BucketSortLayout {
    /// Where the least and the greatest ordered key of each warp start.
    pub const WARP_MIN_MAX_OFFSET: u32 = 0;

    /// The memory for segments that give up to `count` items, whose ordered keys take `word_bytes`, 4 or 8.
    /// More items never take less.
    #[must_use]
    #[inline(always)]
    pub const fn new(policy: BucketSortPolicy, word_bytes: u32, count: u32) -> Self {
        let warps = policy.threads / 32;
        let capacity = policy.capacity();
        let in_shared = if count < capacity { count } else { capacity };
        let scratch = 2 * warps * word_bytes;
        // With a spare word, as in the kernels that were timed.
        let bucket_starts = (scratch + 4 * warps + 4).next_multiple_of(16);
        let items = (bucket_starts + 4 * (policy.buckets(in_shared) + 1)).next_multiple_of(16);
        let indices = items + 8 * in_shared;
        let bytes = indices + if word_bytes > 4 { 4 * in_shared } else { 0 };
        Self { scratch, bucket_starts, items, indices, bytes }
    }
}

/// The workspace of a sorted call on the cluster backend: a row of device memory for each segment, whatever
/// its length.
///
/// The front of a row receives the indices of the segment's items, four bytes each. Where they are more than
/// shared memory holds, a row has two halves between which records move: eight bytes for an
/// ordered key and an index, and four more where the ordered key alone takes eight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SortWorkspace {
    /// Items that a row has room for: the smaller of the largest k and the longest segment, at most 2^31 −
    /// 1.
    pub row_capacity: u32,
    /// Distance between two rows, in bytes: a multiple of 4, and of 16 where there are halves.
    pub row_bytes: u64,
}

impl SortWorkspace {
    /// What the address of a workspace must be a multiple of.
    pub const ALIGN: u64 = 16;

    /// The workspace whose rows hold only the indices of up to `items` items.
    #[must_use]
    pub const fn for_indices(row_capacity: u32) -> Self {
        Self { row_capacity, row_bytes: 4 * row_capacity as u64 }
    }

    /// The workspace whose rows have two halves for up to `items` items, whose ordered keys take
    /// `word_bytes`, 4 or 8.
    #[must_use]
    pub const fn double_buffered(word_bytes: u32, items: u64) -> Self {
        let row_capacity = arith::min(items, crate::MAX_SEGMENT_SIZE) as u32;
        Self { row_capacity, row_bytes: 2 * Self::half_bytes(word_bytes, row_capacity) }
    }

    /// The half of a row with two.
    #[must_use]
    #[inline(always)]
    pub const fn half_bytes(word_bytes: u32, items: u32) -> u64 {
        let record = if word_bytes > 4 { 12 } else { 8 };
        (record * items as u64 + 15) & !15
    }

    /// Bytes of the workspace of `segments` segments; saturates where they exceed 64 bits.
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
    fn one_threshold() {
        let above = MAX_FUSED_SORT_ITEMS + 1;
        let of = |sorted, items| SortedBy::for_items(sorted, items, ClusterSizing::Searched);
        let portable = |items| SortedBy::for_items(true, items, ClusterSizing::Portable);
        assert_eq!(of(true, above), SortedBy::SortKernel);
        assert_eq!(of(true, crate::MAX_SEGMENT_SIZE), SortedBy::SortKernel);
        for items in 2..above {
            assert_eq!((of(true, items), portable(items)), (SortedBy::SelectionKernel, SortedBy::SortKernel));
        }
        for items in [0, 1] {
            assert_eq!((of(true, items), portable(items)), (SortedBy::NotSorted, SortedBy::NotSorted));
        }
        assert_eq!(of(false, above), SortedBy::NotSorted);
    }

    #[test]
    fn buckets_are_about_as_many_as_items() {
        for policy in POLICIES {
            for count in 1..=policy.capacity() {
                let buckets = policy.buckets(count);
                assert!(buckets.is_power_of_two() && buckets <= policy.capacity());
                assert!(buckets >= 2 * count || buckets == policy.capacity());
                assert!(buckets < 4 * count);
            }
        }
    }

    /// Scratch, counters, items, indices and all of it, in bytes.
    #[test]
    fn layouts_are_as_small_as_they_were() {
        for (policy, word, count, expected) in [
            (POLICIES[0], 4, 1, [256, 400, 416, 424, 424]),
            (POLICIES[0], 4, 100, [256, 400, 1440, 2240, 2240]),
            (POLICIES[0], 8, 4096, [512, 656, 17_056, 49_824, 66_208]),
            (POLICIES[0], 4, 5000, [256, 400, 16_800, 49_568, 49_568]),
            (ClusterPolicy::DEFAULT.order(), 8, 2048, [256, 336, 8544, 24_928, 33_120]),
            (POLICIES[1], 4, 32, [8, 16, 160, 416, 416]),
            (POLICIES[1], 4, 33, [8, 16, 160, 416, 416]),
        ] {
            let BucketSortLayout { scratch, bucket_starts, items, indices, bytes } =
                BucketSortLayout::new(policy, word, count);
            assert_eq!(
                [scratch, bucket_starts, items, indices, bytes],
                expected,
                "{policy:?} {word} {count}"
            );
        }
    }

    #[test]
    fn parts_are_aligned_and_apart() {
        for policy in POLICIES {
            let warps = policy.threads / 32;
            for word in [4, 8] {
                let mut last = 0;
                for count in 1..=policy.capacity() + 3 {
                    let memory = BucketSortLayout::new(policy, word, count);
                    let held = count.min(policy.capacity());
                    assert!(memory.scratch >= BucketSortLayout::WARP_MIN_MAX_OFFSET + 2 * warps * word);
                    assert!(memory.bucket_starts >= memory.scratch + 4 * warps);
                    assert_eq!((memory.bucket_starts % 4, memory.items % 16, memory.indices % 4), (0, 0, 0));
                    assert!(memory.items >= memory.bucket_starts + 4 * (policy.buckets(held) + 1));
                    assert!(memory.indices >= memory.items + 8 * held);
                    assert!(memory.bytes >= memory.indices + if word == 8 { 4 * held } else { 0 });
                    assert!(memory.bytes >= last, "a segment with fewer items takes no more");
                    last = memory.bytes;
                }
            }
        }
        // The least that any supported GPU gives a block.
        assert!(BucketSortLayout::new(BucketSortPolicy::DEFAULT, 8, u32::MAX).bytes <= 99 << 10);
    }

    #[test]
    fn a_workspace_takes_a_few_bytes_an_item() {
        assert_eq!((SortWorkspace::half_bytes(4, 10), SortWorkspace::half_bytes(8, 10)), (80, 128));
        for items in [1, 2, 31, 32, 33, 4096, 4097, 100_001, (1 << 31) - 1] {
            assert_eq!(SortWorkspace::for_indices(items as u32).bytes(3), 3 * 4 * items);
            for word in [4, 8] {
                let workspace = SortWorkspace::double_buffered(word, items);
                assert_eq!(u64::from(workspace.row_capacity), items);
                assert!(workspace.row_bytes <= 24 * items + 30);
                let half = SortWorkspace::half_bytes(word, workspace.row_capacity);
                assert!(half.is_multiple_of(16) && workspace.row_bytes == 2 * half);
                assert!(half >= (word as u64 + 4) * items);
            }
        }
        assert_eq!(SortWorkspace::double_buffered(8, u64::MAX).row_capacity, (1 << 31) - 1);
        assert_eq!(SortWorkspace::double_buffered(8, u64::MAX).bytes(u64::MAX), u64::MAX);
    }
}
