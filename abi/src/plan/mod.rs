//! Plans launches of the cluster backend and of the [grid backend](plan_grid).
//!
//! [`choose_kernel`] chooses the kernel. For the cluster kernels that stage chunks this module finds how wide their clusters are, and how
//! much shared memory their blocks take.
//!
//! A wide cluster puts more multiprocessors on one segment; narrow ones let more segments run at once, and fewer blocks wait for one
//! another. [`plan_cluster`] tries each width of [`CLUSTER_WIDTHS`] with two sizes of shared memory, asks the driver how many such
//! clusters run at once, hence in how many *waves* all segments are served, and takes the least time by an [estimate](self#the-estimate).
//! Among equals the widest wins, and of two sizes the larger.
//!
//! # The candidates
//!
//! Widths are powers of two. The slowest block sets the pace, and it owns ceil(chunks / width) chunks: segments whose length is a power
//! of two, as most are, gain nothing from 9 to 15 blocks over 8. No width is taken beyond the blocks that the longest segment can
//! occupy, rounded up to a power of two: with five chunks, eight blocks own one chunk each and three of them none, which is faster than
//! four blocks of up to two chunks; sixteen blocks would add idle ones alone.
//!
//! A block gets the shared memory that its chunks of the longest segment need, but at most all there is, or half of it. In the latter case two
//! blocks share a multiprocessor, and one loads while the other computes.
//!
//! A width is dropped if the driver's occupancy query returns 0. (Non-portable widths depend on which multiprocessors a product has.)
//!
//! # The estimate
//!
//! It is linear in waves and in the chunks that a block reads, with the coefficients of a [`CostModel`]. Keys beyond the shared memory are
//! read again, mostly once only ([`Bound::InSharedMemory`](crate::partition::Bound::InSharedMemory)). Where more keys are wanted than the candidate
//! buffers hold, the work on the keys counts, wherever they are; where k is too large for a bound by delegates, too, all keys are read
//! twice by kernels of their own ([`ClusterPlan::large_k`]).
//!
//! # Without a search
//!
//! [`ClusterSizing::Portable`] takes 8 blocks with as much of 48 KiB each as the longest segment fills, which every GPU with clusters
//! launches. The driver is not asked, so how many waves there will be is not known.

mod choice;
mod cluster_filter;
mod cluster_tile;
mod estimate;
mod grid;
mod grid_prefilter;
mod grid_tile;
mod search;

pub use choice::{ClusterKernel, KernelChoice, choose_grid, choose_kernel};
pub use cluster_filter::{ClusterFilterPlan, plan_cluster_filter};
pub use cluster_tile::{ClusterTilePlan, plan_cluster_tile};
pub use grid::{GridMethod, GridPlan, cluster_time, grid_policy, grid_time, plan_grid};
pub use grid_prefilter::{grid_prefilter_time, plan_grid_prefilter};
pub use grid_tile::plan_grid_tile;

use core::fmt;

use crate::arch::MAX_CLUSTER_WIDTH;
use crate::arith;
use crate::key_order::KeyWidth;
use crate::layout::TileGeometry;
use crate::partition::SegmentSplit;
use crate::policy::{ClusterPolicy, ClusterShape, ClusterSizing, CostModel, OrderMemory, word_bytes};
use search::{SMEM_RESERVED_PER_BLOCK, Search};

/// The widths that the search tries, widest first.
pub const CLUSTER_WIDTHS: [u32; 5] = [16, 8, 4, 2, 1];

/// How the keys of a segment get into shared memory, which decides how many chunks they make.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Loads {
    /// In bulk: adjacent keys, edges kept apart ([`SegmentSplit::aligned`]).
    Bulk,
    /// One by one, with any stride ([`SegmentSplit::generic`]).
    Plain,
}

impl Loads {
    /// How keys with a stride of `key_element_stride` elements are loaded.
    #[must_use]
    pub const fn of_stride(key_element_stride: u64) -> Self {
        if key_element_stride == 1 { Self::Bulk } else { Self::Plain }
    }
}

/// What a launch is planned for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Demand {
    /// The width of a key.
    pub key_width: KeyWidth,
    /// The longest segment that there may be, in keys: up to 2^31 − 1, and what is above counts as that.
    pub max_segment_size: u64,
    /// Number of segments.
    pub num_segments: u64,
    /// How keys are loaded.
    pub loads: Loads,
    /// The most items that a segment gives.
    pub max_k: u64,
    /// Whether the kernel sorts them, for which it needs memory behind the stages: at most
    /// [`CLUSTER_SORTS_UP_TO`](crate::policy::CLUSTER_SORTS_UP_TO) items.
    pub sorts: bool,
}

impl Demand {
    /// The most chunks that a segment has, wherever it starts.
    #[must_use]
    pub const fn worst_case_chunks(&self, geometry: &TileGeometry) -> u32 {
        let len = self.len();
        match self.loads {
            Loads::Bulk => geometry.worst_case_chunks(len as u64) as u32,
            Loads::Plain => SegmentSplit::generic(geometry, len).chunks,
        }
    }

    /// Bytes of shared memory behind the stages, for sorting.
    #[must_use]
    pub const fn order_bytes(&self, policy: &ClusterPolicy) -> u32 {
        if !self.sorts {
            return 0;
        }
        // Rounded up, so that calls that differ in k alone have few shapes between them: the driver is asked about each.
        let items = (arith::min(self.max_k, self.len() as u64) as u32).next_power_of_two();
        let items = arith::min(items as u64, policy.order().capacity() as u64) as u32;
        OrderMemory::of(policy.order(), word_bytes(self.key_width), items).bytes.next_multiple_of(16)
    }

    const fn len(&self) -> u32 {
        arith::min(self.max_segment_size, crate::MAX_SEGMENT_SIZE) as u32
    }
}

/// What the device allows, and how long it takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClusterLimits {
    /// Most dynamic shared memory of one thread block after an opt-in, in bytes.
    pub smem_per_block_optin_bytes: u32,
    /// The widest cluster that may run. Kernels that stage chunks ask the driver about each width up to it; the others have at most 8 blocks.
    pub max_cluster_width: u32,
    /// Multiprocessors: at least 1.
    pub multiprocessors: u32,
    /// Whether a launch may be cooperative: all its blocks run at once, and wait for each other.
    pub cooperative: bool,
    /// What launches are estimated by.
    pub costs: CostModel,
}

impl ClusterLimits {
    /// Those of an H200.
    pub const H200: Self = Self {
        smem_per_block_optin_bytes: 227 << 10,
        max_cluster_width: MAX_CLUSTER_WIDTH,
        multiprocessors: 132,
        cooperative: true,
        costs: CostModel::H200,
    };

    /// The most blocks that can wait for each other on each of `segments` segments, with a multiprocessor for each block: at least 1.
    #[must_use]
    pub const fn cooperating_blocks(&self, segments: u64) -> u32 {
        let share = self.multiprocessors as u64 / arith::max(segments, 1);
        if self.cooperative { arith::max(share, 1) as u32 } else { 1 }
    }

    /// About how many clusters of the radix kernels run at once. Only the driver knows exactly.
    pub fn clusters_at_once(&self, shape: ClusterShape) -> u32 {
        let blocks = self.multiprocessors << u32::from(self.have_room(2, shape.dynamic_smem_bytes));
        // Wide clusters leave multiprocessors over, since each lies within one part of the device.
        let blocks = if shape.cluster_width > 2 { blocks - blocks / 16 } else { blocks };
        (blocks / shape.cluster_width).max(1)
    }

    /// Whether a multiprocessor has shared memory for `blocks` thread blocks of `bytes` bytes of dynamic shared memory each.
    #[must_use]
    pub const fn have_room(&self, blocks: u32, bytes: u32) -> bool {
        let all = self.smem_per_block_optin_bytes + SMEM_RESERVED_PER_BLOCK;
        blocks * (bytes + SMEM_RESERVED_PER_BLOCK) <= all
    }
}

/// Why a plan has the width that it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum WidthReason {
    /// The longest segment is short and fits one block.
    SingleBlock,
    /// The blocks hold the longest segment in registers, and fewer could not.
    Registers,
    /// The blocks read the keys once, which takes the least time by estimate.
    ReadsOnce,
    /// The least time, as far as the search can estimate it.
    LeastTime,
    /// [`ClusterSizing::Portable`]: the one width that every GPU with clusters launches, and no device was asked.
    Portable,
}

impl fmt::Display for WidthReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::SingleBlock => "the longest segment is short and fits one block",
            Self::Registers => "as many blocks as hold the longest segment in registers",
            Self::ReadsOnce => "least time by estimate, if keys are read once",
            Self::LeastTime => "least time by estimate, of all widths",
            Self::Portable => {
                "portable: the width and the shared memory that every device with clusters launches"
            }
        })
    }
}

/// How many segments are served at once, and in how many rounds all are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Waves {
    /// Clusters, hence segments, that the device runs at once: at least 1.
    pub clusters: u32,
    /// Number of rounds: the number of segments over `clusters`, rounded up.
    pub count: u64,
}

/// How the cluster backend is launched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClusterPlan {
    /// Cluster width and dynamic shared memory per block.
    pub shape: ClusterShape,
    /// Stages of one block: at least 1.
    pub stages: u32,
    /// Whether the streaming kernel runs: every pass over the keys copies all chunks of a block through its stages, a ring of at most
    /// [`pipeline_stages`](ClusterPolicy::pipeline_stages). [`Streaming`](crate::policy::Streaming) says when; it takes a block that owns
    /// more chunks than stages. Otherwise a chunk that has a stage stays there, and the threads load the
    /// others from global memory.
    pub streams: bool,
    /// Whether the kernel for large k runs, which reads all keys twice and uses no delegates: for adjacent keys, where k is too large for
    /// delegates to bound the k-th key and the selected items do not fit the candidate buffers. Short segments that one block takes alone
    /// are excepted.
    pub large_k: bool,
    /// The most chunks that a block owns of any segment.
    pub chunks_per_rank: u32,
    /// The waves in which the segments are served; unknown under [`ClusterSizing::Portable`].
    pub waves: Option<Waves>,
    /// Why this width.
    pub reason: WidthReason,
}

impl ClusterPlan {
    /// Chunks that stay in shared memory, of the [`chunks_per_rank`](Self::chunks_per_rank).
    #[must_use]
    pub const fn resident_chunks_per_rank(&self) -> u32 {
        if self.chunks_per_rank < self.stages { self.chunks_per_rank } else { self.stages }
    }

    /// The others of the [`chunks_per_rank`](Self::chunks_per_rank): every pass over all keys reads them from global memory. There is one
    /// such pass if the resident chunks bound the k-th key well, and more otherwise.
    #[must_use]
    pub const fn reread_chunks_per_rank(&self) -> u32 {
        self.chunks_per_rank.saturating_sub(self.stages)
    }

    /// Whether every segment stays in shared memory once it is read.
    #[must_use]
    pub const fn is_resident(&self) -> bool {
        self.reread_chunks_per_rank() == 0
    }
}

/// Why there is no plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum NoPlan {
    /// A block cannot have the shared memory of a single stage.
    TooLittleSharedMemory {
        /// What one stage needs, in bytes.
        required: u64,
        /// What a block may have, in bytes.
        available: u32,
    },
    /// More segments than a grid has room for, even with the narrowest clusters allowed.
    TooManySegments {
        /// The number of segments.
        given: u64,
        /// The most that fit: [`MAX_GRID_BLOCKS`](crate::MAX_GRID_BLOCKS) over the width.
        limit: u64,
        /// The narrowest width.
        cluster_width: u32,
    },
    /// The occupancy query answered 0 for every width.
    NothingLaunchable,
}

impl fmt::Display for NoPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::TooLittleSharedMemory { required, available } => write!(
                f,
                "one chunk needs {required} bytes of shared memory, and a block of this device has at most {available}"
            ),
            Self::TooManySegments { given, limit, cluster_width } => {
                write!(f, "{given} segments are too many: at most {limit} at cluster width {cluster_width}")
            }
            Self::NothingLaunchable => f.write_str("the device runs no cluster of any width that is allowed"),
        }
    }
}

impl core::error::Error for NoPlan {}

/// Plans a launch under a valid policy.
///
/// `max_active_clusters` answers how many clusters of a shape the device runs at once, 0 for a shape that it cannot launch; it
/// is asked at most four times for each width, and once more for a single block. Under
/// [`ClusterSizing::Portable`] it is not asked, and `limits` do not count.
///
/// A width at which the grid would have more than [`MAX_GRID_BLOCKS`](crate::MAX_GRID_BLOCKS) blocks is dropped.
///
/// # Errors
///
/// [`NoPlan`], which no device with clusters gives under [`ClusterPolicy::DEFAULT`] for up to 2^31 − 1 segments.
pub fn plan_cluster(
    policy: &ClusterPolicy,
    demand: &Demand,
    limits: &ClusterLimits,
    mut max_active_clusters: impl FnMut(ClusterShape) -> u32,
) -> Result<ClusterPlan, NoPlan> {
    match policy.sizing {
        ClusterSizing::Portable => {
            Search::new(policy, demand, ClusterShape::PORTABLE.dynamic_smem_bytes)?.portable()
        }
        ClusterSizing::Searched => {
            let search = Search::new(policy, demand, limits.smem_per_block_optin_bytes)?;
            match search.single_block(limits, &mut max_active_clusters) {
                Some(plan) => Ok(plan),
                None => search.least_time(limits, &mut max_active_clusters).map(|(plan, _)| plan),
            }
        }
    }
}
