//! How often a launch reads its keys, and what else its time depends on.

use crate::layout::TileGeometry;
use crate::partition::{
    BoundSource, ClusterPartition, DelegateGroups, ScanOrder, SegmentSplit, max_chunks_per_rank,
};
use crate::plan::cost::{BlockWork, CostBound, LaunchWork, Model, SmLoad, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::RadixPlan;
use crate::plan::problem::Problem;
use crate::policy::ClusterPolicy;

/// How often a block reads its keys, as far as that can be told beforehand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadPattern {
    /// Once: the keys in shared memory bound the k-th.
    Once,
    /// Twice: delegates of all keys bound the k-th, and the second read collects the candidates.
    Twice,
    /// In several radix passes: nothing bounds the k-th before the first one. The selected items fit the
    /// candidate buffers.
    SeveralPasses,
    /// In every radix pass and once more to write the selected items, which do not fit the candidate buffers.
    /// Delegates bound the k-th.
    EveryPass,
    /// Twice, by the kernels for large k: nothing bounds the k-th, and the selected items do not fit the
    /// candidate buffers.
    LargeK,
}

impl ReadPattern {
    /// For the longest segment, on clusters of `width` blocks with `stages` chunks of shared memory each.
    pub(super) const fn for_launch(
        policy: &ClusterPolicy,
        demand: &Problem,
        geometry: &TileGeometry,
        width: u32,
        stages: u32,
    ) -> Self {
        let split = SegmentSplit::without_edges(geometry, demand.max_len());
        let partition =
            ClusterPartition::new(&split, width, policy.min_chunks_per_block, ScanOrder::Ascending);
        let key_groups =
            DelegateGroups::new(&split, &partition, demand.key_width, stages, policy.list_capacity);
        let k = demand.max_items();
        match (key_groups.bound_source(k), key_groups.can_buffer(k)) {
            (BoundSource::ResidentDelegates, _) => Self::Once,
            (BoundSource::AllDelegates, true) => Self::Twice,
            (BoundSource::AllDelegates, false) => Self::EveryPass,
            (BoundSource::None, true) => Self::SeveralPasses,
            (BoundSource::None, false) => Self::LargeK,
        }
    }
}

/// The first block of a cluster sorts the items of all.
pub(in crate::plan::family) fn work(
    plan: &RadixPlan,
    policy: &ClusterPolicy,
    rows: UniformRows,
    demand: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let (width, geometry) = (plan.shape.cluster_width, TileGeometry::of(policy, demand.key_width, 0));
    let of_rows = Problem { max_segment_size: rows.len.into(), ..*demand };
    let chunks =
        max_chunks_per_rank(of_rows.worst_case_chunks(&geometry), width, policy.min_chunks_per_block);
    let keys = (u64::from(chunks) * geometry.chunk_keys()).min(rows.len.into()) as f64;
    let resident_keys = keys.min((u64::from(plan.stages) * geometry.chunk_keys()) as f64);
    let (model, further_reads) =
        match ReadPattern::for_launch(policy, &of_rows, &geometry, width, plan.stages) {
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
        reread_keys: further_reads * (keys - resident_keys),
        items: f64::from(rows.items) / f64::from(width),
        sorted_items: demand.max_sorted_items().min(rows.items).into(),
        ..BlockWork::default()
    };
    let resident = limits.resident_blocks(policy.min_blocks_per_sm, plan.shape.dynamic_smem_bytes);
    LaunchWork::new(model, (block, SmLoad::new(rows.count, width, resident, limits)), rows, demand, limits)
}

pub(in crate::plan::family) fn cost_bound(
    cluster_width: u32,
    policy: &ClusterPolicy,
    rows: UniformRows,
    demand: &Problem,
) -> CostBound {
    let geometry = TileGeometry::of(policy, demand.key_width, 0);
    let of_rows = Problem { max_segment_size: rows.len.into(), ..*demand };
    // Stages can only spare a read.
    let is_read_often = !matches!(
        ReadPattern::for_launch(policy, &of_rows, &geometry, cluster_width, 0),
        ReadPattern::Once | ReadPattern::Twice
    );
    let [every_pass, large_k] =
        [Model::RadixEveryPass, Model::RadixLargeK].map(|model| is_read_often.then_some(model));
    CostBound {
        possible_models: [Some(Model::Radix), every_pass, large_k, None, None],
        threads: policy.threads_per_block,
        cluster_width,
        max_blocks_per_sm: policy.min_blocks_per_sm,
        min_peers: cluster_width - 1,
        // The unaligned keys at both ends of a segment lie in no chunk.
        min_keys: rows.len.saturating_sub(2 * policy.load_align_bytes) / cluster_width,
        min_items: rows.items / cluster_width,
        max_bytes_in_flight: 16,
    }
}
