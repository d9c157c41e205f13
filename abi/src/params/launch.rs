/// What a selecting kernel is told about its launch. Each family reads its own fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct LaunchParams {
    /// Device address of the kernel's part of the workspace, aligned to 16 bytes.
    pub workspace: u64,
    /// Groups of blocks: one for each segment.
    pub groups: u32,
    /// Blocks that are launched for a group, at least 1. Fewer may run at the same time and take part.
    pub members: u32,
    /// Candidates that the list of a block has room for.
    pub candidate_capacity: u32,
    /// Selected items of a segment that a block has room for, to sort them or to write them from a list; 0
    /// if it does neither.
    pub list_capacity: u32,
    /// Threads of a block, for the sorting kernels, which are compiled for any number.
    pub threads: u32,
    /// Bytes of shared memory with which a block selects, a multiple of 16. Behind them lie the
    /// [lists](crate::policy::ClusterLists) of a cluster.
    pub selection_smem_bytes: u32,
    /// Bytes of shared memory of a warp that has a segment to itself, a multiple of 16.
    pub smem_bytes_per_warp: u32,
    /// The grid kernel: 1 if it partitions each segment at once, and 0 if it tries a filter first. Either
    /// serves every call, since a partition also follows a filter that has failed.
    pub always_partitions: u32,
    /// Cluster radix: the chunks that the shared memory of a block [holds](crate::layout).
    pub stages: u32,
    /// Cluster radix: one block takes segments of up to this many keys, if they fit it.
    pub single_block_max_seg_size: u32,
    /// Cluster radix: chunks that a block must own to take part, at least 1.
    pub min_chunks_per_block: u32,
}

impl LaunchParams {
    /// Nothing is decided.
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
