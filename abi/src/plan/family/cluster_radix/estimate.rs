//! The estimated time of a launch, for comparison with others of the same demand.

use super::ClusterPlan;
use crate::key_order::KeyWidth;
use crate::layout::TileGeometry;
use crate::partition::{Bound, ClusterPartition, KeyGroups, ScanOrder, SegmentSplit};
use crate::plan::{CostModel, Demand, Time};
use crate::policy::ClusterPolicy;

/// How often a block reads its keys, as far as that can be told beforehand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reads {
    /// Once: the keys in shared memory bound the k-th.
    Once,
    /// Twice: delegates of all keys bound the k-th, and the second read collects the candidates.
    Twice,
    /// In several radix passes: nothing bounds the k-th before the first one. The selected items fit the
    /// candidate buffers.
    Passes,
    /// In every radix pass and once more to write the selected items, which do not fit the candidate buffers.
    /// Delegates bound the k-th.
    EveryPass,
    /// Twice, by the kernels for large k: nothing bounds the k-th, and the selected items do not fit the
    /// candidate buffers.
    LargeK,
}

impl Reads {
    /// For the longest segment, on clusters of `width` blocks with `stages` chunks of shared memory each.
    pub(super) const fn of(
        policy: &ClusterPolicy,
        demand: &Demand,
        geometry: &TileGeometry,
        width: u32,
        stages: u32,
    ) -> Self {
        let split = SegmentSplit::generic(geometry, demand.len());
        let partition =
            ClusterPartition::new(&split, width, policy.min_chunks_per_block, ScanOrder::Ascending);
        let key_groups = KeyGroups::of(&split, &partition, demand.key_width, stages, policy.list_capacity);
        let k = demand.items();
        match (key_groups.bound(k), key_groups.buffers(k)) {
            (Bound::InSharedMemory, _) => Self::Once,
            (Bound::All, true) => Self::Twice,
            (Bound::All, false) => Self::EveryPass,
            (Bound::None, true) => Self::Passes,
            (Bound::None, false) => Self::LargeK,
        }
    }
}

/// How the blocks of a wave occupy the multiprocessors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Blocks {
    /// One block on each.
    Alone,
    /// Two blocks on some.
    Sharing,
}

impl Blocks {
    const fn take(self, time: &Time) -> u64 {
        match self {
            Self::Alone => time.alone,
            Self::Sharing => time.sharing,
        }
    }
}

/// The radix passes that [`Reads::Passes`] counts as.
const PASSES: u64 = 6;

/// The time of one wave of `plan`.
pub(super) const fn wave_time(
    costs: &CostModel,
    plan: &ClusterPlan,
    reads: Reads,
    width: KeyWidth,
    blocks: Blocks,
) -> u64 {
    let chunks = plan.chunks_per_rank as u64;
    let for_width = if matches!(width, KeyWidth::W64) { costs.wide_wave } else { 0 };
    if plan.large_k {
        let [w8, w16, wider] = &costs.large_k_chunk;
        let chunk = match width {
            KeyWidth::W8 => w8,
            KeyWidth::W16 => w16,
            KeyWidth::W32 | KeyWidth::W64 => wider,
        };
        let wave = blocks.take(&costs.large_k_wave) + for_width;
        let of_chunks = chunks * blocks.take(chunk);
        return wave + of_chunks;
    }
    let wave = blocks.take(&costs.wave) + for_width;
    let reads = match reads {
        Reads::Once => 1,
        Reads::Twice => 2,
        Reads::Passes => PASSES,
        Reads::EveryPass | Reads::LargeK => {
            let of_chunks = chunks * blocks.take(&costs.every_pass_chunk);
            return wave + of_chunks;
        }
    };
    let resident = plan.resident_chunks_per_rank() as u64 * blocks.take(&costs.resident_chunk);
    let streamed = plan.reread_chunks_per_rank() as u64 * blocks.take(&costs.streamed_chunk) * reads;
    wave + resident + streamed
}
