//! The launch settings that the planner passes to a kernel.

/// The planner's settings for one launch of a selection or sort kernel. Each kernel family reads only the
/// fields that apply to it. The serving, prefill and column kernels have their settings in their own
/// parameters instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct LaunchParams {
    /// Device address of the kernel's part of the workspace, aligned to 16 bytes.
    pub workspace: u64,
    /// For the grid kernel: the number of *groups* in the launch. A group consists of the blocks that work on
    /// one segment.
    pub groups: u32,
    /// Number of blocks that are launched per segment; at least 1. In a launch with clusters, this is the
    /// cluster width. In a grid kernel, fewer blocks take part if they are not all resident at the same time.
    pub members: u32,
    /// Maximum number of candidates in a block's list.
    pub candidate_capacity: u32,
    /// Maximum number of selected items that a block can list in shared memory before it sorts or writes
    /// them. It is 0 if the block writes its items directly. For a sort within one block, it is the number of
    /// items that the block can sort.
    pub list_capacity: u32,
    /// Threads per block, for the sort kernels whose block size is not fixed at compile time.
    pub threads: u32,
    /// Bytes of shared memory that a block uses for selection; a multiple of 16. In the cluster version of
    /// gather, the [candidate lists](crate::policy::ClusterLists) start at this offset.
    pub selection_smem_bytes: u32,
    /// For the warp kernels: bytes of shared memory per warp, a multiple of 16.
    pub smem_bytes_per_warp: u32,
    /// For the grid kernel: 1 to partition each segment around its k-th key straight away, or 0 to first try
    /// filtering the keys with a bound from a sample. Both settings are correct for every call, because the
    /// kernel falls back to the partition if the filter fails.
    pub always_partitions: u32,
    /// For cluster radix: the number of *chunks*, the fixed-size pieces in which keys are loaded, that
    /// [fit](crate::layout) in a block's shared memory.
    pub stages: u32,
    /// For cluster radix: a single block handles segments of up to this many keys, if they fit in its shared
    /// memory.
    pub single_block_max_seg_size: u32,
    /// For cluster radix: the minimum number of chunks for each block that shares a segment; at least 1. A
    /// segment with few chunks therefore leaves some blocks of its cluster idle.
    pub min_chunks_per_block: u32,
}

impl LaunchParams {
    /// The settings before a launch has been planned.
    pub const NONE: Self = Self {
        workspace: 0,
        groups: 0,
        members: 1,
        candidate_capacity: 0,
        list_capacity: 0,
        threads: 0,
        selection_smem_bytes: 0,
        smem_bytes_per_warp: 0,
        always_partitions: 0,
        stages: 0,
        single_block_max_seg_size: 0,
        min_chunks_per_block: 1,
    };
}
