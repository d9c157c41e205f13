//! The quantities that the time of a launch depends on.

use crate::key_order::KeyWidth;
use crate::plan::device::DeviceLimits;
use crate::plan::problem::Problem;

enum_with_all! {
    /// Code whose time has coefficients of its own: a kernel, or one of its paths. The file of each family
    /// says which of its launches has which.
    Model:
    Network, Subwarp, WarpTinyK, WarpSmallK, WarpMediumK, WarpLargeK, BlockSmallK, BlockMediumK, BlockLargeK, Copy,
    SegmentSort, ItemSort, GridSort, SmallGridSort, SampledCluster, GridFilterSingleBlock, GridFilter, GridFilterLargeK, GridPartition,
    GridMagnitudes, GridKthKey,
    Radix, RadixEveryPass, RadixLargeK, PrefillSmallBlock, Prefill128, Prefill256, PrefillSmallFraction,
    FastResident, FastStreamed, FastSplit, GeneralResident, GeneralStreamed, GeneralMasked, GeneralSplit, RowAssignment,
    ZeroFill, CollectKeys, WriteItems,
}

/// Rows of one length.
#[derive(Clone, Copy)]
pub(in crate::plan) struct UniformRows {
    pub count: u64,
    pub len: u32,
    /// The items of each.
    pub items: u32,
}

impl UniformRows {
    /// So many of a demand's rows, if they have `len` keys.
    pub(in crate::plan) fn new(demand: &Problem, count: u64, len: u32) -> Self {
        Self { count: count.max(1), len, items: demand.max_items().min(len) }
    }
}

/// What one block does. Each number is 0 if the kernel has no such thing.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(in crate::plan) struct BlockWork {
    pub threads: f64,
    /// The other blocks of its cluster.
    pub cluster_neighbors: f64,
    /// The other blocks that work on its row.
    pub row_peers: f64,
    /// The keys that it works on in registers or shared memory, whether or not a row fills them.
    pub key_slots: f64,
    /// The keys that it reads.
    pub keys: f64,
    /// Those that it reads again.
    pub reread_keys: f64,
    /// How many bytes of them it has in flight. It counts as at least a vector for each thread.
    pub bytes_in_flight: f64,
    /// The keys of its sample.
    pub sampled_keys: f64,
    /// The keys that it keeps of a stream.
    pub candidates: f64,
    /// The items that it writes.
    pub items: f64,
    /// Those that it sorts.
    pub sorted_items: f64,
    /// The comparisons that ranking or sorting takes, where these grow faster than the items.
    pub comparisons: f64,
}

/// How the blocks of a launch follow each other on the busiest multiprocessor.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::plan) struct SmLoad {
    /// The rounds of blocks that run at once.
    pub waves: f64,
    /// The blocks of all rounds.
    pub blocks: f64,
}

impl SmLoad {
    /// For so many `clusters` of `width` blocks, of which a multiprocessor runs `resident` at once.
    pub(in crate::plan) fn new(clusters: u64, width: u32, resident: u32, limits: &DeviceLimits) -> Self {
        let at_once = |blocks| u64::from(limits.concurrent_clusters(width, blocks));
        let whole_waves = clusters.saturating_sub(1) / at_once(resident);
        let rest = clusters - whole_waves * at_once(resident);
        let fewest = (rest * u64::from(width)).div_ceil(limits.sm_count.into()) as u32;
        let in_last_wave = (fewest.max(1)..resident).find(|&blocks| at_once(blocks) >= rest);
        let blocks = whole_waves as f64 * f64::from(resident) + f64::from(in_last_wave.unwrap_or(resident));
        Self { waves: whole_waves as f64 + 1.0, blocks }
    }
}

/// One launch, as its time sees it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LaunchWork {
    pub(in crate::plan) model: Model,
    pub(in crate::plan) key_width: KeyWidth,
    pub(in crate::plan) block: BlockWork,
    pub(in crate::plan) load: SmLoad,
    /// A multiprocessor's share of all keys. The memory's bandwidth is taken to grow with their number.
    pub(in crate::plan) keys_per_sm: f64,
    /// Its share of all items.
    pub(in crate::plan) items_per_sm: f64,
    /// The planner does not know the outputs. A call mostly wants keys, too, unless it has lengths.
    pub(in crate::plan) writes_keys: bool,
}

impl LaunchWork {
    /// That of a launch for `rows` of a demand.
    pub(in crate::plan) fn new(
        model: Model,
        (block, load): (BlockWork, SmLoad),
        rows: UniformRows,
        demand: &Problem,
        limits: &DeviceLimits,
    ) -> Self {
        let mean_rows = rows.count as f64 / f64::from(limits.sm_count);
        Self {
            model,
            key_width: demand.key_width,
            block,
            load,
            keys_per_sm: mean_rows * f64::from(rows.len),
            items_per_sm: mean_rows * f64::from(rows.items),
            writes_keys: demand.are_sizes_known,
        }
    }

    /// A launch that takes the same time for every call.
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
