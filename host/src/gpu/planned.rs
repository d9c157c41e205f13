//! The kernels of a call: those that select, and those that run before and after them.

use super::Gpu;
use super::choice::{Choice, WorkspaceGiven};
use super::index_map;
use super::indirect::{self, WorkspaceLayout};
use super::kernel_names::KernelName;
use super::lowering::{DeviceCall, DeviceShape, KthRegions, PayloadRegions, SegmentsForm};
use super::memory::DeviceMemory;
use crate::call::{Call, Spec};
use crate::error::Error;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::plan::{EnginePlan, Plan};
use crate::validate::HostShape;
use arrayvec::ArrayVec;
use cluster_topk_abi::selector::BackendOverride;

/// A call and its kernels.
pub(crate) struct Planned {
    pub(super) numbers: DeviceCall,
    pub(super) shape: DeviceShape,
    /// The kernels that select.
    pub(super) choice: Choice,
    /// The steps before and after these, if the items go through the workspace.
    pub(super) indirect: Option<Indirect>,
}

/// The shapes of the ordinary calls that an indirect one is made of, and the kernels that sort.
pub(super) struct Indirect {
    pub(super) layout: WorkspaceLayout,
    pub(super) selecting: DeviceShape,
    pub(super) sorting: Option<(DeviceShape, Choice)>,
}

impl Indirect {
    /// Bytes of workspace for a call whose selecting kernels need `selecting` bytes.
    fn workspace_bytes(&self, selecting: u64) -> u64 {
        let sorting = self.sorting.as_ref().map_or(0, |(_, choice)| choice.workspace_bytes());
        // The two ordinary calls use the same memory, one after the other.
        self.layout.rest_offset.saturating_add(selecting.max(sorting))
    }
}

impl Planned {
    /// Bytes of device memory that the call needs beside its outputs.
    pub(super) fn workspace_bytes(&self) -> u64 {
        let selecting = self.choice.workspace_bytes();
        self.indirect.as_ref().map_or(selecting, |indirect| indirect.workspace_bytes(selecting))
    }

    /// Bytes of a workspace with which faster kernels would select or sort, if there are any.
    fn wanted_workspace(&self) -> Option<u64> {
        let selecting = self.choice.wanted_workspace;
        let Some(indirect) = &self.indirect else { return selecting };
        let sorting = indirect.sorting.as_ref().and_then(|(_, choice)| choice.wanted_workspace);
        let wanted = selecting.max(sorting)?;
        Some(indirect.workspace_bytes(wanted.max(self.choice.workspace_bytes())))
    }

    /// The kernels before and after those that select and sort.
    pub(super) fn further_kernels(&self) -> ArrayVec<KernelName, 4> {
        let width = self.numbers.key_type.width();
        let mut all = ArrayVec::new();
        let Some(Indirect { layout, .. }) = &self.indirect else {
            if self.numbers.index_offset.is_some() || self.numbers.page_table.is_some() {
                all.push(index_map::KERNEL);
            }
            return all;
        };
        let [collect, write] = indirect::kernels(width, self.shape.max_size);
        if layout.collects {
            all.push(collect);
        }
        if self.numbers.kth != KthRegions::NONE {
            let count = if self.numbers.kth.counts() { 2 } else { 1 };
            all.extend(indirect::kth_kernels(width, self.shape.max_size).into_iter().take(count));
        }
        if self.writes_items() {
            all.push(write);
        }
        all
    }

    /// Whether items are written, and not only their k-th keys.
    fn writes_items(&self) -> bool {
        self.numbers.keys_out.is_some() || self.numbers.payload != PayloadRegions::None
    }
}

impl Gpu {
    /// Checks a call and chooses its kernels. `given` says how long the workspace is. Loads nothing and does not call the driver.
    fn plan_kernels(
        &self,
        numbers: DeviceCall,
        spec: &Spec,
        given: WorkspaceGiven,
    ) -> Result<Planned, Error> {
        let shape = DeviceShape::of(&numbers)?;
        let Some(layout) = WorkspaceLayout::of(&numbers, &shape) else {
            let choice = self.choose(&numbers, shape.extent(), spec.backend, given)?;
            return Ok(Planned { numbers, shape, choice, indirect: None });
        };
        let given = given.without(layout.rest_offset);
        let selection = layout.selection(&numbers, &shape, None);
        let selecting = DeviceShape::of(&selection)?;
        let choice = self.choose(&selection, selecting.extent(), spec.backend, given)?;
        let sorting = match layout.sorting(&numbers, &shape, None) {
            Some(sorting) => {
                let shape = DeviceShape::of(&sorting)?;
                Some((shape, self.choose(&sorting, shape.extent(), BackendOverride::Automatic, given)?))
            }
            None => None,
        };
        Ok(Planned { numbers, shape, choice, indirect: Some(Indirect { layout, selecting, sorting }) })
    }

    /// The kernels of a call with the workspace that it has.
    pub(super) fn plan_kernels_for_call<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &Spec,
    ) -> Result<Planned, Error> {
        let numbers = DeviceCall::of(call, spec.contract);
        let given = WorkspaceGiven::Bytes(numbers.workspace.map_or(0, |workspace| workspace.len as u64));
        self.plan_kernels(numbers, spec, given)
    }

    /// The kernels of a call on host buffers, once these are copied; `shape` was resolved from it.
    pub(crate) fn plan_kernels_for_host_call<K: Key>(
        &self,
        call: &Call<'_, '_, K, HostMemory>,
        shape: &HostShape<'_>,
        spec: &Spec,
    ) -> Result<Planned, Error> {
        let segments = SegmentsForm::of(&shape.tighten(call.form));
        let numbers = DeviceCall { segments, ..DeviceCall::of(call, spec.contract) };
        self.plan_kernels(numbers, spec, WorkspaceGiven::AsNeeded)
    }

    /// Bytes of device memory that the call needs beside its outputs.
    pub(crate) fn workspace_bytes<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &Spec,
    ) -> Result<u64, Error> {
        let numbers = DeviceCall::of(call, spec.contract);
        Ok(self.plan_kernels(numbers, spec, WorkspaceGiven::AsNeeded)?.workspace_bytes())
    }

    pub(crate) fn plan<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &Spec,
        reason: &str,
    ) -> Result<Plan, Error> {
        let planned = self.plan_kernels_for_call(call, spec)?;
        let max_length_assumed = matches!(
            planned.numbers.segments,
            SegmentsForm::Ragged { max_length: None, .. } | SegmentsForm::Windows { max_length: None, .. }
        );
        Ok(Plan { max_length_assumed, ..self.public_plan::<K>(&planned, spec, reason)? })
    }

    /// The plan that a user sees. For the cluster backend this loads the kernel and calls the driver, as the call itself does.
    pub(crate) fn public_plan<K: Key>(
        &self,
        planned: &Planned,
        spec: &Spec,
        reason: &str,
    ) -> Result<Plan, Error> {
        let Planned { numbers, shape, choice, indirect } = planned;
        let mut plan =
            self.describe_selection::<K>(numbers.direction, shape.extent(), choice, spec, reason)?;
        if let EnginePlan::Gpu(gpu) = &mut plan.engine {
            gpu.further_kernels = planned.further_kernels().iter().map(|kernel| kernel.entry).collect();
            gpu.workspace_bytes = planned.workspace_bytes();
            gpu.wanted_workspace = planned.wanted_workspace();
            if let Some(Indirect { sorting: Some((_, choice)), .. }) = indirect {
                gpu.further_kernels.push(choice.kernel().entry);
                gpu.further_kernels.extend(choice.order.map(|order| order.kernel.entry));
            }
        }
        Ok(plan)
    }
}
