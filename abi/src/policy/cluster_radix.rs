//! The policy of the cluster backend, and its validation. Most of its fields configure the cluster radix
//! kernels, which load a segment in *chunks*, each into a buffer in shared memory that is called a *stage*.

use core::fmt;

use super::BucketSortPolicy;
use super::tunables::{CHUNK_BYTES, RADIX_BLOCKS_PER_SM, RADIX_THREADS};

use crate::MAX_SEGMENT_SIZE;
use crate::arch::{MAX_CLUSTER_WIDTH, MAX_PORTABLE_CLUSTER_WIDTH, PORTABLE_SMEM_BYTES};

/// Maximum value of [`ClusterPolicy::bits_per_pass`]. A histogram of 4,096 buckets of 4 bytes takes a third
/// of the 48 KiB of shared memory that a block can have without an opt-in.
const MAX_BITS_PER_PASS: u32 = 12;

/// Maximum number of bytes that one phase of an `mbarrier` can expect from bulk copies.
const MAX_EXPECTED_BYTES: u32 = (1 << 20) - 1;

/// The settings of the cluster backend: the compile-time parameters of cluster radix, and the caller's
/// restrictions on the choice of a kernel and of its launch.
///
/// The fields up to [`min_blocks_per_sm`](Self::min_blocks_per_sm) are compiled into the kernels. The
/// remaining fields are read when a launch is planned, so they can change without recompiling a kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClusterPolicy {
    /// Threads per block: a multiple of 32, up to 1,024.
    pub threads_per_block: u32,
    /// Number of barrier pairs that track bulk copies, which is also the maximum number of stages in a launch
    /// that streams: 1 to 32.
    pub pipeline_stages: u32,
    /// Size of a chunk in bytes: a multiple of [`load_align_bytes`](Self::load_align_bytes), below 2^20. One
    /// bulk copy loads a chunk into one *stage* of shared memory.
    pub chunk_bytes: u32,
    /// Alignment of every chunk in global and in shared memory, in bytes: a power of two from 16 to 1,024.
    /// Bulk copies require at least 16.
    pub load_align_bytes: u32,
    /// Base-2 logarithm of the number of buckets in a radix pass: 1 to 12.
    pub bits_per_pass: u32,
    /// Maximum number of candidates that a block can buffer once it has a bound on the k-th key: 1 to 16,384.
    pub list_capacity: u32,
    /// Number of blocks that must fit on an SM at once, which limits the registers per thread: 1 to 32.
    /// Together these blocks may have at most 2,048 threads.
    pub min_blocks_per_sm: u32,

    /// How the cluster width and the shared memory size of a launch are chosen.
    pub sizing: ClusterSizing,
    /// Whether chunks that do not fit in shared memory are streamed through it.
    pub streaming: Streaming,
    /// A single block handles segments of up to this many keys, if they fit in its shared memory. At most
    /// 2^31 − 1.
    pub single_block_max_seg_size: u32,
    /// The largest `k` for which a cluster may use a kernel that reads the keys only once (the gather or
    /// serving kernel), instead of making radix passes. At most 4,096; 0 disables those kernels.
    pub read_once_max_k: u32,
    /// Minimum number of chunks that a block must own to work on a segment. It is at least 1, so blocks
    /// without a chunk are always idle.
    pub min_chunks_per_block: u32,
    /// Upper limit on the cluster width: 1 to 16. `None` means [`forced_width`](Self::forced_width) if that
    /// is set, and 8 otherwise. [`ClusterSizing::Portable`] always uses 8 blocks, so a lower limit is an
    /// error with that sizing.
    pub max_cluster_width: Option<u32>,
    /// Upper limit on the number of chunks in a block's shared memory: at least 1, or `None` for no limit. A
    /// limit leaves shared memory free for a concurrent kernel.
    pub max_resident_chunks: Option<u32>,
    /// Restricts the planner's search to one cluster width, so that benchmarks can time launches that the
    /// planner would not choose.
    ///
    /// The planner still chooses the kernel and the shared memory size, and may choose a kernel of another
    /// backend. If the other limits or the device rule out this width, it finds no launch with clusters.
    /// Cluster radix does not adapt its portable launch or its single-block launch for short segments to this
    /// width.
    pub forced_width: Option<u32>,
}

impl ClusterPolicy {
    /// The policy for every GPU with clusters.
    pub const DEFAULT: Self = Self {
        threads_per_block: RADIX_THREADS,
        pipeline_stages: 16,
        chunk_bytes: CHUNK_BYTES,
        load_align_bytes: 128,
        bits_per_pass: 11,
        list_capacity: 1920,
        min_blocks_per_sm: RADIX_BLOCKS_PER_SM,
        sizing: ClusterSizing::Searched,
        streaming: Streaming::Estimated,
        single_block_max_seg_size: 8192,
        read_once_max_k: 4096,
        min_chunks_per_block: 1,
        max_cluster_width: None,
        max_resident_chunks: None,
        forced_width: None,
    };

    /// Returns the maximum cluster width for the gather kernel, which is never more than 8. Returns `None`
    /// if, for `k` items, this policy rules out clusters for both *read-once* kernels, gather and serving,
    /// which normally read the keys only once. The width itself does not limit the serving kernel.
    #[must_use]
    pub fn read_once_width(&self, k: u64) -> Option<u32> {
        // These settings apply only to cluster radix, so a caller who changes them wants that kernel.
        let has_chunk_settings = self.max_resident_chunks.is_some()
            || self.streaming != Streaming::Estimated
            || self.min_chunks_per_block > 1;
        let is_searched = self.sizing == ClusterSizing::Searched;
        (is_searched && !has_chunk_settings && k <= self.read_once_max_k.into())
            .then(|| MAX_PORTABLE_CLUSTER_WIDTH.min(self.max_cluster_width.unwrap_or(u32::MAX)))
    }

    /// Returns whether [`forced_width`](Self::forced_width) allows clusters of `width` blocks.
    #[must_use]
    pub fn tries_width(&self, width: u32) -> bool {
        self.forced_width.is_none_or(|forced| forced == width)
    }

    /// Returns the sort policy: the configuration of the bucket sort with which a cluster's leader puts the
    /// selected items in order.
    #[must_use]
    pub const fn sort_policy(&self) -> BucketSortPolicy {
        BucketSortPolicy { threads: self.threads_per_block, items_per_thread: 4 }
    }

    /// Returns whether [`validate`](Self::validate) succeeds.
    #[must_use]
    pub const fn is_valid(self) -> bool {
        self.validate().is_ok()
    }

    /// Checks every field against its documented range.
    ///
    /// # Errors
    ///
    /// Returns an error for the first invalid field that it finds.
    pub const fn validate(self) -> Result<(), PolicyError> {
        if self.threads_per_block == 0 || self.threads_per_block > 1024 || self.threads_per_block & 31 != 0 {
            return Err(PolicyError::ThreadsPerBlock(self.threads_per_block));
        }
        if !in_range(self.pipeline_stages, 1, 32) {
            return Err(PolicyError::PipelineStages(self.pipeline_stages));
        }
        // The alignment is checked first, because the check of the chunk size depends on it.
        if !self.load_align_bytes.is_power_of_two() || !in_range(self.load_align_bytes, 16, 1024) {
            return Err(PolicyError::LoadAlignBytes(self.load_align_bytes));
        }
        if !in_range(self.chunk_bytes, self.load_align_bytes, MAX_EXPECTED_BYTES)
            || self.chunk_bytes & (self.load_align_bytes - 1) != 0
        {
            return Err(PolicyError::ChunkBytes {
                chunk_bytes: self.chunk_bytes,
                load_align_bytes: self.load_align_bytes,
            });
        }
        if !in_range(self.bits_per_pass, 1, MAX_BITS_PER_PASS) {
            return Err(PolicyError::BitsPerPass(self.bits_per_pass));
        }
        if !in_range(self.list_capacity, 1, 16_384) {
            return Err(PolicyError::ListCapacity(self.list_capacity));
        }
        if !in_range(self.min_blocks_per_sm, 1, 32) || self.min_blocks_per_sm * self.threads_per_block > 2048
        {
            return Err(PolicyError::MinBlocksPerSm(self.min_blocks_per_sm));
        }
        if self.single_block_max_seg_size as u64 > MAX_SEGMENT_SIZE {
            return Err(PolicyError::SingleBlockMaxSegSize(self.single_block_max_seg_size));
        }
        if self.read_once_max_k > 4096 {
            return Err(PolicyError::ReadOnceMaxK(self.read_once_max_k));
        }
        if self.min_chunks_per_block == 0 {
            return Err(PolicyError::MinChunksPerBlock);
        }
        if let Some(width) = self.max_cluster_width
            && !in_range(width, 1, MAX_CLUSTER_WIDTH)
        {
            return Err(PolicyError::MaxClusterWidth(width));
        }
        if let (ClusterSizing::Portable, Some(width)) = (self.sizing, self.max_cluster_width)
            && width < MAX_PORTABLE_CLUSTER_WIDTH
        {
            return Err(PolicyError::PortableWidth(width));
        }
        if let Some(0) = self.max_resident_chunks {
            return Err(PolicyError::MaxResidentChunks);
        }
        Ok(())
    }
}

impl Default for ClusterPolicy {
    fn default() -> Self {
        Self::DEFAULT
    }
}

const fn in_range(value: u32, low: u32, high: u32) -> bool {
    low <= value && value <= high
}

/// The first invalid setting that was found in a [`ClusterPolicy`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum PolicyError {
    /// `threads_per_block` is not a multiple of 32 between 32 and 1,024.
    ThreadsPerBlock(u32),
    /// `pipeline_stages` is not between 1 and 32.
    PipelineStages(u32),
    /// `load_align_bytes` is not a power of two between 16 and 1,024.
    LoadAlignBytes(u32),
    /// `chunk_bytes` is not a positive multiple of `load_align_bytes`, or is not less than 2^20.
    ChunkBytes {
        /// The chunk size, in bytes.
        chunk_bytes: u32,
        /// The alignment that the chunk size must be a multiple of, in bytes.
        load_align_bytes: u32,
    },
    /// `bits_per_pass` is not between 1 and 12.
    BitsPerPass(u32),
    /// `list_capacity` is not between 1 and 16,384.
    ListCapacity(u32),
    /// `min_blocks_per_sm` is not between 1 and 32, or would need more than 2,048 threads per SM.
    MinBlocksPerSm(u32),
    /// `single_block_max_seg_size` is greater than 2^31 − 1.
    SingleBlockMaxSegSize(u32),
    /// `read_once_max_k` is greater than 4,096.
    ReadOnceMaxK(u32),
    /// `min_chunks_per_block` is 0.
    MinChunksPerBlock,
    /// `max_cluster_width` is not between 1 and 16.
    MaxClusterWidth(u32),
    /// `max_cluster_width` is less than 8, but [`ClusterSizing::Portable`] always uses 8 blocks per cluster.
    PortableWidth(u32),
    /// `max_resident_chunks` is 0.
    MaxResidentChunks,
}

impl fmt::Display for PolicyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::ThreadsPerBlock(given) => {
                write!(f, "threads_per_block must be a multiple of 32 from 32 to 1024, not {given}")
            }
            Self::PipelineStages(given) => write!(f, "pipeline_stages must be 1 to 32, not {given}"),
            Self::LoadAlignBytes(given) => {
                write!(f, "load_align_bytes must be a power of two from 16 to 1024, not {given}")
            }
            Self::ChunkBytes { chunk_bytes, load_align_bytes } => write!(
                f,
                "chunk_bytes must be a positive multiple of load_align_bytes ({load_align_bytes}) below 2^20, not \
                 {chunk_bytes}"
            ),
            Self::BitsPerPass(given) => {
                write!(f, "bits_per_pass must be 1 to {MAX_BITS_PER_PASS}, not {given}")
            }
            Self::ListCapacity(given) => write!(f, "list_capacity must be 1 to 16384, not {given}"),
            Self::MinBlocksPerSm(given) => {
                write!(f, "min_blocks_per_sm must be 1 to 32 and ask for at most 2048 threads, not {given}")
            }
            Self::SingleBlockMaxSegSize(given) => {
                write!(f, "single_block_max_seg_size must be at most 2^31 - 1, not {given}")
            }
            Self::ReadOnceMaxK(given) => write!(f, "read_once_max_k must be at most 4096, not {given}"),
            Self::MinChunksPerBlock => f.write_str("min_chunks_per_block must be at least 1, not 0"),
            Self::MaxClusterWidth(given) => write!(f, "max_cluster_width must be 1 to 16, not {given}"),
            Self::PortableWidth(given) => write!(
                f,
                "max_cluster_width must be at least {MAX_PORTABLE_CLUSTER_WIDTH} where the sizing is portable, not {given}"
            ),
            Self::MaxResidentChunks => f.write_str("max_resident_chunks must be at least 1, not 0"),
        }
    }
}

impl core::error::Error for PolicyError {}

/// How the cluster width and the shared memory size of a launch are chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum ClusterSizing {
    /// Searches for the best configuration for the longest segment, using the limits of the device and the
    /// driver's occupancy query.
    #[default]
    Searched,
    /// Uses the width of [`ClusterShape::PORTABLE`], and at most its shared memory, on every device, without
    /// querying the driver or raising any kernel limit.
    ///
    /// The cluster width is compiled into the kernel, so an ordinary launch can run it. Keys that do not fit
    /// in shared memory are read again from global memory.
    Portable,
}

/// How a thread block reads the chunks of a segment that do not fit in its shared memory.
///
/// With *streaming*, bulk copies load all chunks into shared memory again in every pass. Without streaming,
/// the threads read the chunks that do not fit directly from global memory. Streaming requires contiguous
/// keys, and is never used in a portable launch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum Streaming {
    /// Follows a fixed rule for when streaming is faster. A launch streams if the selected items do not fit
    /// in the candidate buffers, or if chunks are read more than once and several blocks share an SM.
    #[default]
    Estimated,
    /// Streams whenever possible.
    Always,
    /// Never streams. This also disables the kernel for large `k`.
    Never,
}

/// The cluster width and the shared memory size of a launch on the cluster backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClusterShape {
    /// Thread blocks per cluster.
    pub cluster_width: u32,
    /// Dynamic shared memory per block, in bytes.
    pub dynamic_smem_bytes: u32,
}

impl ClusterShape {
    /// 8 blocks with 48 KiB each, which every GPU with clusters can launch without an opt-in or an occupancy
    /// query. It therefore also suits launches from device code, and from contexts that may not query the
    /// driver.
    pub const PORTABLE: Self =
        Self { cluster_width: MAX_PORTABLE_CLUSTER_WIDTH, dynamic_smem_bytes: PORTABLE_SMEM_BYTES };
}

const _: () = assert!(ClusterPolicy::DEFAULT.is_valid());
