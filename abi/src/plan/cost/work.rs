//! The quantities that the time of a launch depends on.

use crate::key_order::KeyWidth;
use crate::plan::device::DeviceLimits;
use crate::plan::problem::Problem;

enum_with_all! {
    /// A kernel, or a path through a kernel, that has its own coefficients in the cost model. Each family's
    /// file in `plan/family` decides which model applies to a launch.
    ///
    /// The *grid kernel* is the gather algorithm without clusters. It either *filters* the keys by a bound or
    /// *partitions* them around the k-th key. The serving kernel *streams* a row if it keeps only the
    /// candidates, instead of all keys. In a [divided](crate::plan::LaunchStyle::Divided) launch, its blocks
    /// share out the rows by length.
    pub enum Model {
        /// The network kernel.
        Network,
        /// The subwarp kernel.
        Subwarp,
        /// The warp kernel with up to 16 items.
        WarpTinyK,
        /// The warp kernel with 17 to 32 items.
        WarpSmallK,
        /// The warp kernel with 33 to 128 items, if it has a useful bound.
        WarpMediumK,
        /// The warp kernel without a useful bound.
        WarpLargeK,
        /// The block kernel with up to 128 items.
        BlockSmallK,
        /// The block kernel with 129 to 350 items.
        BlockMediumK,
        /// The block kernel with more than 350 items.
        BlockLargeK,
        /// A selection kernel that only copies its rows, because all keys are selected.
        Copy,
        /// The interpolation sort as a selection kernel, which sorts a whole segment with one block.
        SegmentSort,
        /// The separate sort, when one block can hold a segment's items.
        ItemSort,
        /// The grid sample sort.
        GridSort,
        /// The grid sample sort's kernel for few items per block.
        SmallGridSort,
        /// The gather kernel with clusters.
        SampledCluster,
        /// The grid kernel, when one block filters each segment.
        GridFilterSingleBlock,
        /// The grid kernel, when several blocks filter a segment and one block selects from their candidates.
        GridFilter,
        /// The grid kernel, when it filters, but all candidates or all items do not fit in one block's shared
        /// memory.
        GridFilterLargeK,
        /// The grid kernel, when it partitions each segment.
        GridPartition,
        /// The additional time of the grid kernel when it filters by magnitude.
        GridMagnitudes,
        /// The additional time of the grid kernel in any other call with options, such as one for the k-th
        /// key.
        GridKthKey,
        /// Cluster radix, when it reads the keys once or twice.
        Radix,
        /// Cluster radix, when it reads the keys in several radix passes.
        RadixEveryPass,
        /// The cluster radix kernel for large k.
        RadixLargeK,
        /// The prefill kernel with 32 or 64 threads.
        PrefillSmallBlock,
        /// The prefill kernel with 128 threads.
        Prefill128,
        /// The prefill kernel with 256 threads.
        Prefill256,
        /// The prefill kernel with any block size, when it selects less than one key in 32.
        PrefillSmallFraction,
        /// The serving kernel's fast path, for a row that fits in registers.
        FastResident,
        /// The serving kernel's fast path, for a streamed row.
        FastStreamed,
        /// The serving kernel's fast path, for a row that a divided launch splits among several blocks.
        FastSplit,
        /// The serving kernel's general path, for a row that fits in shared memory.
        GeneralResident,
        /// The serving kernel's general path, for a streamed row.
        GeneralStreamed,
        /// The serving kernel's general path, for a streamed row in which some keys are excluded.
        GeneralMasked,
        /// The serving kernel's general path, for a row that a divided launch splits among several blocks.
        GeneralSplit,
        /// The first step of a divided launch, which assigns the rows to the blocks.
        RowAssignment,
        /// The fill that zeroes the counters of a divided launch.
        ZeroFill,
        /// The auxiliary launch that copies the keys that may be selected to the workspace.
        CollectKeys,
        /// The auxiliary launch that translates or writes the selected items.
        WriteItems,
    }
}

/// A batch of rows that all have the same length.
#[derive(Clone, Copy)]
pub(in crate::plan) struct UniformRows {
    /// The number of rows.
    pub count: u64,
    /// The number of keys per row.
    pub len: u32,
    /// The number of selected items per row.
    pub items: u32,
}

impl UniformRows {
    /// Returns `count` rows (but at least one) of `len` keys each, with the k of `problem`.
    pub(in crate::plan) fn new(problem: &Problem, count: u64, len: u32) -> Self {
        Self { count: count.max(1), len, items: problem.max_items().min(len) }
    }
}

/// The work of a launch's busiest block. Each field is a count, and is 0 if the kernel's model does not use
/// it. A family may reuse a field for a quantity of its own, and says so where it fills the field in.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(in crate::plan) struct BlockWork {
    pub threads: f64,
    /// The number of other blocks in the block's cluster.
    pub cluster_neighbors: f64,
    /// The number of other blocks that work on the same row.
    pub row_peers: f64,
    /// The positions for keys in registers or shared memory that the block processes, even if a row is too
    /// short to fill them.
    pub key_slots: f64,
    /// The keys that the block reads.
    pub keys: f64,
    /// The number of times that the block reads a key again, apart from the repeated reads that every launch
    /// with this model makes.
    pub reread_keys: f64,
    /// The bytes of keys that the block has in flight at a time. The formula assumes at least one vector per
    /// thread.
    pub bytes_in_flight: f64,
    /// The size of the block's key sample.
    pub sampled_keys: f64,
    /// The keys that pass the bound, and that the block selects from. The network kernel has no bound, and
    /// its model uses this field for the expected work of a repeated sort.
    pub candidates: f64,
    /// The items that the block writes.
    pub items: f64,
    /// The items that the block sorts.
    pub sorted_items: f64,
    /// The comparisons for ranking or sorting, if their number grows faster than the number of items.
    pub comparisons: f64,
}

/// Returns the number of comparisons with which a bitonic network sorts `slots` keys into runs of
/// 2^`run_len_log2` keys each. Runs of 2^n keys take n (n + 1) / 2 steps, and each step makes `slots / 2`
/// comparisons.
pub(in crate::plan) const fn bitonic_comparisons(slots: u32, run_len_log2: u32) -> u32 {
    slots * run_len_log2 * (run_len_log2 + 1) / 4
}

/// The part of a launch that the busiest SM runs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::plan) struct SmLoad {
    /// The number of waves.
    pub waves: f64,
    /// The number of blocks that the SM runs, in all waves together.
    pub blocks: f64,
}

impl SmLoad {
    /// Returns the load for a launch of `blocks` blocks without clusters, if `blocks_per_sm` of them fit on
    /// an SM.
    pub(in crate::plan) fn without_clusters(blocks: u64, blocks_per_sm: u32, limits: &DeviceLimits) -> Self {
        Self::new(blocks, 1, blocks_per_sm, limits)
    }

    /// Returns the load for a launch of `clusters` clusters of `width` blocks, if `blocks_per_sm` blocks fit
    /// on an SM. Without clusters, `width` is 1.
    pub(in crate::plan) fn new(clusters: u64, width: u32, blocks_per_sm: u32, limits: &DeviceLimits) -> Self {
        let clusters_per_wave = |blocks_per_sm| u64::from(limits.concurrent_clusters(width, blocks_per_sm));
        // All waves before the last one.
        let full_waves = clusters.saturating_sub(1) / clusters_per_wave(blocks_per_sm);
        // The last wave may be partial. Find the fewest blocks per SM with which all of its clusters run at
        // once.
        let last_wave_clusters = clusters - full_waves * clusters_per_wave(blocks_per_sm);
        let min_last_wave_blocks =
            (last_wave_clusters * u64::from(width)).div_ceil(limits.sm_count.into()) as u32;
        let last_wave_blocks = (min_last_wave_blocks.max(1)..blocks_per_sm)
            .find(|&blocks| clusters_per_wave(blocks) >= last_wave_clusters)
            .unwrap_or(blocks_per_sm);
        let blocks = full_waves as f64 * f64::from(blocks_per_sm) + f64::from(last_wave_blocks);
        Self { waves: full_waves as f64 + 1.0, blocks }
    }
}

/// Everything that the cost model needs to know about one launch.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LaunchWork {
    pub(in crate::plan) model: Model,
    pub(in crate::plan) key_width: KeyWidth,
    pub(in crate::plan) block: BlockWork,
    pub(in crate::plan) load: SmLoad,
    /// The total number of keys, divided by the number of SMs. This assumes that a GPU's memory bandwidth is
    /// proportional to its number of SMs.
    pub(in crate::plan) keys_per_sm: f64,
    /// The total number of items, divided by the number of SMs.
    pub(in crate::plan) items_per_sm: f64,
    /// Whether the call is assumed to output the keys as well as their indices. The planner does not know the
    /// outputs. It assumes that a call wants the keys unless its sizes are in device memory.
    pub(in crate::plan) writes_keys: bool,
}

impl LaunchWork {
    /// Returns the work of a launch that processes `rows`.
    pub(in crate::plan) fn new(
        model: Model,
        block: BlockWork,
        load: SmLoad,
        rows: UniformRows,
        problem: &Problem,
        limits: &DeviceLimits,
    ) -> Self {
        let rows_per_sm = rows.count as f64 / f64::from(limits.sm_count);
        Self {
            model,
            key_width: problem.key_width,
            block,
            load,
            keys_per_sm: rows_per_sm * f64::from(rows.len),
            items_per_sm: rows_per_sm * f64::from(rows.items),
            writes_keys: problem.are_sizes_known,
        }
    }

    /// Returns the work of a launch whose time is only the `Launch` term of `model`. `self` provides the
    /// remaining fields, such as the key width.
    pub(in crate::plan) fn fixed_cost_launch(self, model: Model) -> Self {
        let block = BlockWork { threads: 1.0, ..BlockWork::default() };
        Self {
            model,
            block,
            load: SmLoad { waves: 0.0, blocks: 0.0 },
            keys_per_sm: 0.0,
            items_per_sm: 0.0,
            ..self
        }
    }
}
