//! A lower bound on [`Costs::time`], for a launch that has not been planned yet.

use super::{Costs, KeyWidthFactors, Model, Term, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::problem::Problem;

/// A set of [`Model`]s, with one bit for each.
#[derive(Clone, Copy)]
pub(in crate::plan) struct ModelSet(u64);

const _: () = assert!(Model::ALL.len() <= u64::BITS as usize);

impl ModelSet {
    /// Returns the set that contains only `model`.
    pub(in crate::plan) const fn new(model: Model) -> Self {
        Self(1 << model as u32)
    }

    /// Adds `model` to the set if `condition` is true.
    pub(in crate::plan) const fn with_if(self, condition: bool, model: Model) -> Self {
        Self(self.0 | (condition as u64) << model as u32)
    }

    fn iter(mut self) -> impl Iterator<Item = Model> {
        core::iter::from_fn(move || {
            // An empty set has 64 trailing zeros, which is past the last model.
            let model = *Model::ALL.get(self.0.trailing_zeros() as usize)?;
            // Clear the lowest set bit.
            self.0 &= self.0 - 1;
            Some(model)
        })
    }
}

/// The best case for a variant's launch: the least work for its busiest block, and the most concurrency.
/// These values are known without planning the launch, and give a lower bound on its time.
pub(in crate::plan) struct CostBound {
    /// The launch will use one of these models.
    pub possible_models: ModelSet,
    /// The number of threads per block.
    pub threads: u32,
    /// The number of blocks per cluster.
    pub cluster_width: u32,
    /// The maximum number of blocks that run on an SM at once.
    pub max_blocks_per_sm: u32,
    /// The minimum number of other blocks in a cluster that work on the same row.
    pub min_row_peers: u32,
    /// The minimum number of keys that the busiest block reads.
    pub min_keys: u32,
    /// The minimum number of items that the busiest block writes.
    pub min_items: u32,
    /// The maximum number of bytes that one thread has in flight. It must be at least one 16-byte vector.
    pub max_bytes_in_flight_per_thread: u32,
}

impl Costs {
    /// Returns a time in nanoseconds that no launch within `bound` can beat for `rows`. It repeats the main
    /// terms of [`time`](Self::time).
    #[inline]
    pub(in crate::plan) fn time_lower_bound(
        &self,
        bound: &CostBound,
        rows: UniformRows,
        problem: &Problem,
        limits: &DeviceLimits,
    ) -> f64 {
        use Term::*;
        // The estimate lets one cluster run per wave even if it has more blocks than the device has SMs, so
        // the blocks beyond that number must not count here.
        let total_blocks = rows.count.saturating_mul(bound.cluster_width.min(limits.sm_count).into());
        // As in `SmLoad`, `blocks` and `waves` count what the busiest SM runs.
        let blocks = total_blocks.div_ceil(limits.sm_count.into());
        let (waves, blocks) = (blocks.div_ceil(bound.max_blocks_per_sm.into()) as f64, blocks as f64);
        let [threads, row_peers, keys] = [bound.threads, bound.min_row_peers, bound.min_keys].map(f64::from);
        let sorted_items = f64::from(problem.max_sorted_items().min(rows.items));
        // Each of these is 1.0 if its condition holds, and 0.0 otherwise.
        let [has_cluster, has_row_peers, has_sort] =
            [bound.cluster_width > 1, row_peers > 0.0, sorted_items > 1.0].map(f64::from);
        let items = f64::from(bound.min_items);
        let per_thread = 1.0 / threads;
        let [keys_per_thread, sorted_items_per_thread, items_per_thread] =
            [keys, sorted_items, items].map(|count| count * per_thread);
        let key_bytes = f64::from(problem.key_width.bytes());
        let load_rounds = keys_per_thread * key_bytes / f64::from(bound.max_bytes_in_flight_per_thread);
        let rows_per_sm = rows.count as f64 / f64::from(limits.sm_count);
        let bytes_per_sm = rows_per_sm * f64::from(rows.len) * key_bytes;
        let items_per_sm = rows_per_sm * f64::from(rows.items);

        let mut min_time = f64::INFINITY;
        for model in bound.possible_models.iter() {
            let cost = |term: Term| self.models[model as usize][term as usize];
            // Skip a model whose launch overhead alone cannot beat the best time so far.
            if cost(Launch) >= min_time {
                continue;
            }
            let KeyWidthFactors { key_factor, non_key_factor } =
                self.key_width_factors(model, problem.key_width);
            let exchange_time = cost(WaveCluster) * has_cluster
                + cost(WaveSharedRow) * has_row_peers
                + cost(WavePeer) * row_peers;
            let wave_time = cost(Wave)
                + exchange_time
                + cost(WaveSortSetup) * has_sort
                + cost(WaveSortedItem) * sorted_items_per_thread
                + cost(WaveItem) * items_per_thread;
            let block_time = (cost(BlockThread) + cost(BlockPeer) * row_peers) * threads
                + cost(BlockItem) * items
                + cost(BlockSortedItem) * sorted_items;
            let serial_time = non_key_factor * (waves * wave_time + blocks * block_time);
            let wait_time = cost(WaitLoad) * load_rounds
                + key_factor * cost(WaitKey) * keys_per_thread
                + non_key_factor * (cost(Wait) + cost(WaitItem) * items_per_thread);
            let issue_time =
                key_factor * cost(IssueKey) * keys + non_key_factor * cost(IssueThread) * threads;
            let memory_time = cost(MemoryByte) * bytes_per_sm + cost(MemoryItem) * items_per_sm;
            let concurrent_time = (waves * wait_time).max(blocks * issue_time).max(memory_time);
            min_time = min_time.min(cost(Launch) + serial_time + concurrent_time);
        }
        min_time
    }
}
