//! The plan that a user sees.

use super::planned::Planned;
use super::steps::{Job, Part};
use crate::call::{Call, Spec};
use crate::error::Error;
use crate::gpu::lower::SegmentsForm;
use crate::gpu::tuning::Advice;
use crate::gpu::{DeviceMemory, Gpu};
use crate::key::Key;
use crate::plan::{
    Backend, ClusterPlan, EnginePlan, GpuPlan, GridMethod, GridPlan, OrderPlan, Plan, Waves, WidthReason,
};
use cluster_topk_abi::plan::{Choice, Family, FamilyWords, Form, Launch};
use cluster_topk_abi::policy::OrderPolicy;

impl Gpu {
    pub(crate) fn plan<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &Spec,
        reason: &str,
    ) -> Result<Plan, Error> {
        let planned = self.plan_call(call, spec)?;
        let max_length_assumed = matches!(
            planned.numbers.segments,
            SegmentsForm::Ragged { max_length: None, .. } | SegmentsForm::Windows { max_length: None, .. }
        );
        Ok(Plan { max_length_assumed, ..self.describe(&planned, spec, reason) })
    }

    pub(crate) fn describe(&self, planned: &Planned, spec: &Spec, reason: &str) -> Plan {
        let (Planned { numbers, shape, chosen, items, compact, places, .. }, steps) =
            (planned, planned.steps());
        let choice @ Choice { warps, sort, why, .. } = &items.choice;
        // Warps take most rows, if there are any.
        let launch = &warps.unwrap_or(choice.launch);
        let FamilyWords { backend, worker, .. } = launch.family.words();
        let is_further = |job| match job {
            Job::Select(Part::Items, _) => warps.is_some(),
            job => !matches!(job, Job::SelectShort(Part::Items) | Job::Sort(Part::Items)),
        };
        let mut further_kernels: Vec<_> = steps
            .launches()
            .filter(|&(job, ..)| is_further(job))
            .map(|(_, kernel, _)| kernel.entry)
            .collect();
        further_kernels.dedup();
        let wanted =
            choice.wanted_workspace.max(places.as_ref().and_then(|places| places.choice.wanted_workspace));
        let wanted = wanted.map(|bytes| bytes.saturating_add(compact.map_or(0, |layout| layout.rest_offset)));
        let wanted = wanted.max(
            chosen.choice.wanted_workspace.filter(|_| matches!(chosen.entry, Some(Advice::PassedOver(_)))),
        );
        let engine = GpuPlan {
            compute_capability: self.planner.capability,
            backend,
            why,
            worker: if choice.variant.form == Form::Divided && warps.is_none() {
                "a wave of thread blocks, divided by the lengths"
            } else {
                worker
            },
            kernel: launch.kernel.entry,
            keys_per_worker: u64::from(launch.params.members) * u64::from(launch.block_keys),
            blocks: launch.shape.blocks,
            threads_per_block: launch.shape.threads,
            cluster_width: if backend == Backend::Cluster { launch.params.members } else { 1 },
            shared_bytes_per_block: launch.shape.shared_bytes,
            cluster: (backend == Backend::Cluster).then(|| self.describe_clusters(choice)),
            grid: (backend == Backend::Grid).then(|| self.describe_grid(choice)),
            order: sort.map(|sort| OrderPlan {
                kernel: sort.kernel.entry,
                blocks: sort.shape.blocks,
                blocks_per_segment: sort.members,
                threads_per_block: sort.shape.threads,
                shared_bytes_per_block: sort.shape.shared_bytes,
                in_shared_memory: sort.rows.items <= OrderPolicy::DEFAULT.capacity(),
                workspace_bytes: sort.workspace_bytes,
            }),
            further_kernels,
            workspace_bytes: steps.workspace_bytes(),
            wanted_workspace: wanted
                .map(|bytes| if compact.is_some() { bytes.max(steps.workspace_bytes()) } else { bytes }),
        };
        Plan {
            contract: spec.contract,
            direction: numbers.direction,
            key_type: numbers.key_type,
            num_segments: shape.num_segments,
            max_segment_size: shape.max_size,
            max_length_assumed: false,
            max_k: shape.max_k,
            output_pitch: shape.output_pitch,
            engine: EnginePlan::Gpu(engine),
            reason: match chosen.entry {
                None => reason.into(),
                Some(advice) => format!("{reason}; {}", advice.verdict()),
            },
        }
    }

    fn describe_grid(&self, choice @ Choice { launch, demand, .. }: &Choice) -> GridPlan {
        GridPlan {
            blocks_per_segment: launch.params.members,
            segments_at_once: launch.params.groups.min(self.planner.limits.multiprocessors),
            method: match launch.family {
                Family::HeldWorkspace => GridMethod::Registers,
                Family::DelegatesWorkspace => GridMethod::Prefilter,
                _ => GridMethod::Sample,
            },
            sorted_items: demand.sorted(),
            workspace_bytes: choice.workspace_bytes(),
        }
    }

    #[allow(deprecated, reason = "programs may read `why`")]
    fn describe_clusters(&self, &Choice { launch, demand, why, .. }: &Choice) -> ClusterPlan {
        let Launch { family, block_keys, .. } = launch;
        // Clusters that hold their keys all run at once.
        let holds = matches!(family, Family::HeldCluster | Family::HeldClusterLong);
        let gathering = ClusterPlan {
            why,
            width_reason: if holds { WidthReason::Registers } else { WidthReason::ReadsOnce },
            waves: holds.then_some(Waves { clusters: demand.num_segments as u32, count: 1 }),
            chunk_bytes: block_keys.saturating_mul(demand.key_width.bytes()),
            chunks_per_block: 1,
            resident_chunks: 1,
            reread_chunks: 0,
            streams: false,
            sorted_items: demand.sorted(),
        };
        let Some(radix) = launch.radix else { return gathering };
        ClusterPlan {
            width_reason: radix.reason,
            waves: radix.waves,
            chunk_bytes: self.planner.policy.chunk_bytes,
            chunks_per_block: radix.chunks_per_rank,
            resident_chunks: radix.resident_chunks_per_rank(),
            reread_chunks: radix.reread_chunks_per_rank(),
            streams: radix.streams,
            ..gathering
        }
    }
}
