//! The main terms of [`Costs::time`], for a launch of which only an outline is known.

use super::{Costs, Model, Term, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::problem::Problem;

/// What is known of a variant's launch before it is planned.
pub(in crate::plan) struct CostBound {
    /// It has one of these.
    pub possible_models: [Option<Model>; 5],
    /// The threads of a block.
    pub threads: u32,
    /// The blocks of a cluster.
    pub cluster_width: u32,
    /// The most blocks that share a multiprocessor.
    pub max_blocks_per_sm: u32,
    /// The fewest other blocks of its cluster that work on a block's row.
    pub min_peers: u32,
    /// The fewest keys that a block reads.
    pub min_keys: u32,
    /// The fewest items that it writes.
    pub min_items: u32,
    /// The most bytes that a thread has in flight: at least a vector.
    pub max_bytes_in_flight: u32,
}

impl Costs {
    /// No launch with this outline takes less time for these `rows` of a demand.
    #[inline]
    pub(in crate::plan) fn time_lower_bound(
        &self,
        outline: &CostBound,
        rows: UniformRows,
        demand: &Problem,
        limits: &DeviceLimits,
    ) -> f64 {
        use Term::*;
        let all_blocks = rows.count.saturating_mul(outline.cluster_width.min(limits.sm_count).into());
        let blocks = all_blocks.div_ceil(limits.sm_count.into());
        let (waves, blocks) = (blocks.div_ceil(outline.max_blocks_per_sm.into()) as f64, blocks as f64);
        let [threads, peers, keys] = [outline.threads, outline.min_peers, outline.min_keys].map(f64::from);
        let sorted = f64::from(demand.max_sorted_items().min(rows.items));
        let [has_cluster, has_peers, sorts] =
            [outline.cluster_width > 1, peers > 0.0, sorted > 1.0].map(f64::from);
        let items = f64::from(outline.min_items);
        let per_thread = 1.0 / threads;
        let [keys_of_thread, sorted_of_thread, items_of_thread] =
            [keys, sorted, items].map(|all| all * per_thread);
        let key_bytes = f64::from(demand.key_width.bytes());
        let loads = keys_of_thread * key_bytes / f64::from(outline.max_bytes_in_flight);
        let mean_rows = rows.count as f64 / f64::from(limits.sm_count);
        let (mean_bytes, mean_items) =
            (mean_rows * f64::from(rows.len) * key_bytes, mean_rows * f64::from(rows.items));

        let mut least = f64::INFINITY;
        for &model in outline.possible_models.iter().flatten() {
            let of = |term: Term| self.models[model as usize][term as usize];
            if of(Launch) >= least {
                continue;
            }
            let (for_keys, for_others) = self.key_width_factors(model, demand.key_width);
            let of_exchanges =
                of(WaveCluster) * has_cluster + of(WaveSharedRow) * has_peers + of(WavePeer) * peers;
            let of_wave = of(Wave)
                + of_exchanges
                + of(WaveSortSetup) * sorts
                + of(WaveSortedItem) * sorted_of_thread
                + of(WaveItem) * items_of_thread;
            let of_block = (of(BlockThread) + of(BlockPeer) * peers) * threads
                + of(BlockItem) * items
                + of(BlockSortedItem) * sorted;
            let waiting = of(WaitLoad) * loads
                + for_keys * of(WaitKey) * keys_of_thread
                + for_others * (of(Wait) + of(WaitItem) * items_of_thread);
            let issuing = for_keys * of(IssueKey) * keys + for_others * of(IssueThread) * threads;
            let memory = of(MemoryByte) * mean_bytes + of(MemoryItem) * mean_items;
            let longest = (waves * waiting).max(blocks * issuing).max(memory);
            least = least.min(of(Launch) + for_others * (waves * of_wave + blocks * of_block) + longest);
        }
        least
    }
}
