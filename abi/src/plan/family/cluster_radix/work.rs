//! The work of a cluster radix launch, which depends mostly on how often the keys are read.
//!
//! That in turn depends on whether the kernel can bound the k-th key with *delegates*, each of which is the
//! best of a few keys (see [`DelegateGroups`]).

use super::chunk_geometry;
use crate::layout::TileGeometry;
use crate::partition::{
    BoundSource, ClusterPartition, DelegateGroups, ScanOrder, SegmentSplit, max_chunks_per_rank,
};
use crate::plan::cost::{
    BlockWork, CostBound, LaunchWork, Model, ModelSet, SmLoad, UniformRows, VECTOR_BYTES,
};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::RadixPlan;
use crate::plan::problem::Problem;
use crate::policy::ClusterPolicy;

/// How often a block is expected to read the keys that do not stay in its shared memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadPattern {
    /// Once, because the keys in shared memory give a bound on the k-th key.
    Once,
    /// Twice. The first read finds a bound from the delegates of all keys, and the second collects the
    /// candidates.
    Twice,
    /// In several radix passes, because there are too few delegates for a bound. The selected items fit in
    /// the candidate buffers.
    SeveralPasses,
    /// In every radix pass, and once more to write the selected items. The delegates give a bound, but the
    /// selected items do not fit in the candidate buffers.
    EveryPass,
    /// Twice if the kernel for large k runs, and otherwise as often as for `EveryPass`. There is no bound,
    /// and the selected items do not fit in the candidate buffers.
    LargeK,
}

impl ReadPattern {
    /// Returns the pattern for the longest segment, on clusters of `width` blocks with `stages` stages each.
    pub(super) const fn for_launch(
        policy: &ClusterPolicy,
        problem: &Problem,
        geometry: &TileGeometry,
        width: u32,
        stages: u32,
    ) -> Self {
        // The keys before and after a segment's aligned chunks are too few to matter here, and the scan order
        // does not affect the number of chunks per block.
        let split = SegmentSplit::without_edges(geometry, problem.max_len());
        let partition =
            ClusterPartition::new(&split, width, policy.min_chunks_per_block, ScanOrder::Ascending);
        let delegate_groups =
            DelegateGroups::new(&split, &partition, problem.key_width, stages, policy.list_capacity);
        let k = problem.max_items();
        match (delegate_groups.bound_source(k), delegate_groups.can_buffer(k)) {
            (BoundSource::ResidentDelegates, _) => Self::Once,
            (BoundSource::AllDelegates, true) => Self::Twice,
            (BoundSource::AllDelegates, false) => Self::EveryPass,
            (BoundSource::None, true) => Self::SeveralPasses,
            (BoundSource::None, false) => Self::LargeK,
        }
    }
}

/// Returns the work of a cluster's busiest block. This is the *leader*, which also sorts the items of all
/// blocks.
pub(in crate::plan::family) fn work(
    plan: &RadixPlan,
    policy: &ClusterPolicy,
    rows: UniformRows,
    problem: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let (width, geometry) = (plan.shape.cluster_width, chunk_geometry(policy, problem));
    let row_problem = Problem { max_segment_size: rows.len.into(), ..*problem };
    let chunks =
        max_chunks_per_rank(row_problem.worst_case_chunks(&geometry), width, policy.min_chunks_per_block);
    let keys = (u64::from(chunks) * geometry.chunk_keys()).min(rows.len.into()) as f64;
    let resident_keys = keys.min((u64::from(plan.stages) * geometry.chunk_keys()) as f64);
    // `Radix` and `RadixEveryPass` each cover several patterns. A model's coefficients include the reads of
    // its cheapest pattern, and `rereads` counts the additional reads of the other patterns.
    let (model, rereads) = match ReadPattern::for_launch(policy, &row_problem, &geometry, width, plan.stages)
    {
        _ if plan.uses_large_k_kernel => (Model::RadixLargeK, 0.0),
        ReadPattern::Once => (Model::Radix, 0.0),
        ReadPattern::Twice => (Model::Radix, 1.0),
        ReadPattern::SeveralPasses => (Model::RadixEveryPass, 0.0),
        ReadPattern::EveryPass | ReadPattern::LargeK => (Model::RadixEveryPass, 1.0),
    };
    let block = BlockWork {
        threads: policy.threads_per_block.into(),
        cluster_neighbors: (width - 1).into(),
        row_peers: (width - 1).into(),
        key_slots: resident_keys,
        keys,
        reread_keys: rereads * (keys - resident_keys),
        items: f64::from(rows.items) / f64::from(width),
        sorted_items: problem.max_sorted_items().min(rows.items).into(),
        ..BlockWork::default()
    };
    // `min_blocks_per_sm` is the kernels' launch bound. The compiler may use all registers that it allows, so
    // the model assumes that no more blocks fit.
    let blocks_per_sm = limits.resident_blocks(policy.min_blocks_per_sm, plan.shape.dynamic_smem_bytes);
    LaunchWork::new(
        model,
        block,
        SmLoad::new(rows.count, width, blocks_per_sm, limits),
        rows,
        problem,
        limits,
    )
}

pub(in crate::plan::family) fn cost_bound(
    cluster_width: u32,
    policy: &ClusterPolicy,
    rows: UniformRows,
    problem: &Problem,
) -> CostBound {
    let geometry = chunk_geometry(policy, problem);
    let row_problem = Problem { max_segment_size: rows.len.into(), ..*problem };
    // More stages can only change the pattern to `Once`, so having none is the worst case.
    let stages = 0;
    let may_read_every_pass = !matches!(
        ReadPattern::for_launch(policy, &row_problem, &geometry, cluster_width, stages),
        ReadPattern::Once | ReadPattern::Twice
    );
    CostBound {
        possible_models: ModelSet::new(Model::Radix)
            .with_if(may_read_every_pass, Model::RadixEveryPass)
            .with_if(may_read_every_pass, Model::RadixLargeK),
        threads: policy.threads_per_block,
        cluster_width,
        // As in `work`, no more blocks are assumed to fit than the kernels are compiled for.
        max_blocks_per_sm: policy.min_blocks_per_sm,
        min_row_peers: cluster_width - 1,
        // The unaligned keys at both ends of a segment belong to no chunk. Each end is shorter than
        // `load_align_bytes` bytes, and so has fewer keys than that.
        min_keys: rows.len.saturating_sub(2 * policy.load_align_bytes) / cluster_width,
        min_items: rows.items / cluster_width,
        max_bytes_in_flight_per_thread: VECTOR_BYTES,
    }
}
