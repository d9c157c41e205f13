//! The parameters of each launch of a call.

use super::map_indices;
use super::planned::{Planned, Selection};
use super::steps::{Job, Part};
use crate::error::Error;
use crate::gpu::Counters;
use crate::gpu::lower::{Lowered, lower};
use cluster_topk_abi::params::{
    CollectParams, GroupOrderParams, Handover, KernelParams, KthParams, LaunchParams, MapParams, OrderParams,
    ServingParams, Step, WriteParams,
};

/// The parameters of a kernel.
#[allow(clippy::large_enum_variant, reason = "it lives for one launch, and a call allocates nothing")]
pub(super) enum Params {
    Select(KernelParams),
    Serving(ServingParams),
    Sort(GroupOrderParams),
    Collect(CollectParams),
    Kth(KthParams),
    Write(WriteParams),
    MapIndices(MapParams),
}

/// A call whose buffers have addresses, and have been checked.
pub(super) struct LoweredCall<'p> {
    planned: &'p Planned,
    whole: Lowered,
    items: KernelParams,
    places: Option<KernelParams>,
}

impl<'p> LoweredCall<'p> {
    pub(super) fn of(planned: &'p Planned, workspace_bytes: u64) -> Result<Self, Error> {
        let Planned { numbers, shape, items, compact, places, .. } = planned;
        let whole = lower(numbers, shape, workspace_bytes)?;
        let Some(layout) = compact else {
            return Ok(Self { planned, items: whole.params, whole, places: None });
        };
        let items = lower(&layout.selection(numbers, shape, numbers.workspace), &items.shape, 0)?.params;
        let places = layout.sorting(numbers, shape, numbers.workspace).zip(places.as_ref());
        let places = places.map(|(call, places)| lower(&call, &places.shape, 0)).transpose()?;
        Ok(Self { planned, whole, items, places: places.map(|places| places.params) })
    }

    /// The address of the workspace.
    pub(super) const fn workspace(&self) -> u64 {
        self.whole.workspace
    }

    fn selection(&self, part: Part) -> Option<(&Selection, KernelParams)> {
        match part {
            Part::Items => Some((&self.planned.items, self.items)),
            Part::Places => self.planned.places.as_ref().zip(self.places),
        }
    }

    /// Those of a job whose part of the workspace starts at `address`. None if the call has no such job.
    pub(super) fn params(&self, job: Job, address: u64) -> Option<Params> {
        let Planned { numbers, shape, compact, .. } = self.planned;
        Some(match job {
            Job::Select(part, step) => self.select(part, false, step, address)?,
            Job::SelectShort(part) => self.select(part, true, Step::Find, address)?,
            Job::Sort(part) => {
                let (Selection { choice, shape }, call) = self.selection(part)?;
                let sort = choice.sort?;
                // The kernel of one block reads only the first field, `order`.
                Params::Sort(GroupOrderParams {
                    order: OrderParams::of(call, sort.rows, address),
                    exchange: address + sort.exchange,
                    groups: shape.num_segments as u32,
                    members: sort.members,
                })
            }
            Job::Compact(job) => job.params(compact.as_ref()?, numbers, shape, &self.whole),
            Job::MapIndices => Params::MapIndices(map_indices::params(shape, self.whole.params)),
        })
    }

    /// Those of the selecting kernel, or of the warps in front of it.
    fn select(&self, part: Part, of_warps: bool, step: Step, workspace: u64) -> Option<Params> {
        let (Selection { choice, .. }, call) = self.selection(part)?;
        let start = self.workspace() + self.planned.compact.map_or(0, |layout| layout.rest_offset);
        let call = choice.sort.map_or(call, |sort| OrderParams::of(call, sort.rows, start).selection());
        let launch = if of_warps { choice.warps? } else { choice.launch };
        if let Some(plan) = launch.serving {
            let slabs = workspace + launch.zeroed_bytes;
            let handover = match self.planned.counters {
                Some(counters) => Handover { counters, lasting_slabs: Counters::SLABS, slabs },
                None => Handover { counters: workspace, lasting_slabs: 0, slabs },
            };
            return Some(Params::Serving(ServingParams::of(call, plan, choice.demand.has_options, handover)));
        }
        let call = if choice.demand.has_options { call.with_options() } else { call };
        Some(Params::Select(KernelParams {
            launch: LaunchParams { workspace, step, ..launch.params },
            ..call
        }))
    }
}
