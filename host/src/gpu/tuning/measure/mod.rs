//! Checking and timing the variants of a call.
//!
//! | module | subject |
//! | --- | --- |
//! | [`tournament`] | the variants of one call compete |
//! | [`ends`] | whether a variant loses at an end of the call's class |
//! | [`probe`] | a call like the caller's, with another size |
//! | [`runner`] | launches a variant, and times it |
//! | [`rehearsal`] | a call with the tuner's own outputs, and copies of the keys |
//! | [`judge`] | whether a result is a valid top-k |
//! | [`scratch`] | the tuner's device memory |

mod ends;
mod judge;
mod probe;
mod rehearsal;
mod runner;
mod scratch;
mod tournament;

use crate::call::{Call, Spec};
use crate::error::Error;
use crate::gpu::driver::stream_order::{Lifetimes, StreamOrder};
use crate::gpu::launch::params::LoweredCall;
use crate::gpu::lower::DeviceCall;
use crate::gpu::lower::acquire::acquire;
use crate::gpu::tuning::{Report, Status};
use crate::gpu::{DeviceMemory, Gpu};
use crate::key::Key;
use cluster_topk_abi::plan::{Choice, Variant};
use std::time::Duration;
use tournament::Tournament;

impl Gpu {
    /// The variants of a call, the planner's choice first, and then by their estimates.
    fn ranked(&self, numbers: DeviceCall, spec: &Spec, workspace: u64) -> Result<Vec<Choice>, Error> {
        let planned = self.left_to_planner().plan_kernels(numbers, spec, workspace)?;
        let chosen = planned.chosen.choice;
        let is_rival =
            |one: &Choice| one.variant != chosen.variant && one.total_workspace_bytes() <= workspace;
        let mut all =
            Vec::from_iter(self.planner.supported_variants(&planned.demand, spec.backend).filter(is_rival));
        all.sort_by_key(|one| one.time_ns);
        all.insert(0, chosen);
        Ok(all)
    }

    /// The same engine without a table or a pinned variant.
    fn left_to_planner(&self) -> Self {
        Self { tuned: None, pinned: None, ..self.clone() }
    }

    pub(crate) fn variants<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &Spec,
    ) -> Result<Vec<Variant>, Error> {
        let mut ranked = self.ranked(DeviceCall::of(call, spec.contract), spec, u64::MAX)?;
        drop_needless_launches(&mut ranked);
        Ok(ranked.iter().map(|one| one.variant).collect())
    }

    pub(crate) fn every_variant<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &Spec,
    ) -> Result<Vec<Variant>, Error> {
        let ranked = self.ranked(DeviceCall::of(call, spec.contract), spec, u64::MAX)?;
        Ok(ranked.iter().map(|one| one.variant).collect())
    }

    /// Where a call stands with the engine's table, if it gets the workspace that it asks for.
    pub(crate) fn tuning_status<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &Spec,
    ) -> Result<Status, Error> {
        let planned = self.plan_kernels(DeviceCall::of(call, spec.contract), spec, u64::MAX)?;
        Ok(Status::of(
            self.tuned.as_deref(),
            &planned.demand,
            &self.planner,
            spec.backend,
            planned.chosen.entry,
        ))
    }

    /// If there are `rivals`, only they compete with the planner's choice, in their order.
    #[allow(unsafe_code, reason = "the tuner works on addresses")]
    pub(crate) fn tune<K: Key>(
        &self,
        mut call: Call<'_, '_, K, DeviceMemory>,
        spec: &Spec,
        time: Duration,
        rivals: Option<&[String]>,
    ) -> Result<Report, Error> {
        self.check_capture(Lifetimes::Ordered)?;
        let mut planned = self.plan_call(&call, spec)?;
        if planned.shape.output_elements == 0 {
            self.run(call, spec)?;
            return Ok(Report {
                scope: None,
                trials: Vec::new(),
                untried: Vec::new(),
                has_untimed_end: false,
            });
        }
        self.make_current()?;
        // The tuner has its own workspace. The caller's only says how large it may be.
        let workspace = planned.numbers.workspace.take().map_or(u64::MAX, |given| given.len as u64);
        call.workspace = None;
        let mut streams = StreamOrder::new(&self.stream, Lifetimes::Ordered);
        acquire(&mut call, &mut planned.numbers, &mut streams)?;
        LoweredCall::of(&planned, 0)?;
        streams.begin()?;

        let mut entrants = self.ranked(planned.numbers, spec, workspace)?;
        if let Some(names) = rivals {
            let others = entrants.split_off(1);
            let named = names.iter().filter_map(|name| Variant::from_name(name));
            entrants.extend(named.filter_map(|variant| others.iter().find(|one| one.variant == variant)));
        } else {
            drop_needless_launches(&mut entrants);
        }
        let tournament =
            Tournament { gpu: self, spec, planned: &planned, entrants: &entrants, workspace, time };
        // SAFETY: `acquire` has given the buffers their addresses, and `streams` keeps them alive and ordered
        // with the engine's stream until it is dropped.
        unsafe { tournament.decide() }
    }
}

/// Further launches for options that the serving kernel has are mostly much slower than that kernel, and
/// there are many of them. So they stay only if their estimate is near that of the planner's choice, which is
/// the first of the `ranked`.
fn drop_needless_launches(ranked: &mut Vec<Choice>) {
    if ranked.iter().any(|one| one.variant.family.is_serving() && one.problem.has_options) {
        let near = ranked[0].time_ns.saturating_add(ranked[0].time_ns / 4);
        ranked.retain(|one| !one.variant.uses_auxiliary_launches || one.time_ns <= near);
    }
}
