//! Checking and timing the variants of a call.
//!
//! | module | subject |
//! | --- | --- |
//! | [`tournament`] | the variants of one call compete |
//! | [`corners`] | whether a variant loses at an end of the call's class |
//! | [`resized_call`] | a call like the caller's, with another size |
//! | [`runner`] | launches a variant, and times it |
//! | [`trial_call`] | a call with the tuner's own outputs, and copies of the keys |
//! | [`verify`] | whether a result is a valid top-k |
//! | [`scratch`] | the tuner's device memory |

mod corners;
mod resized_call;
mod runner;
mod scratch;
mod tournament;
mod trial_call;
mod verify;

use crate::call::{Call, EnvSpec};
use crate::error::Error;
use crate::gpu::driver::stream_order::{LaunchMode, StreamOrder};
use crate::gpu::launch::params::LoweredCall;
use crate::gpu::lower::DeviceCall;
use crate::gpu::lower::acquire::acquire_buffers;
use crate::gpu::tuning::{Report, TuningStatus};
use crate::gpu::{DeviceMemory, Gpu};
use crate::key::Key;
use cluster_topk_abi::plan::{Choice, Variant};
use std::time::Duration;
use tournament::Tournament;

impl Gpu {
    /// The variants of a call, the planner's choice first, and then by their estimates.
    fn ranked_choices(
        &self,
        numbers: DeviceCall,
        spec: &EnvSpec,
        workspace: u64,
    ) -> Result<Vec<Choice>, Error> {
        let planned = self.without_overrides().plan_kernels(numbers, spec, workspace)?;
        let chosen = planned.decision.choice;
        let is_rival =
            |one: &Choice| one.variant != chosen.variant && one.total_workspace_bytes() <= workspace;
        let mut all =
            Vec::from_iter(self.planner.supported_variants(&planned.problem, spec.backend).filter(is_rival));
        all.sort_by_key(|one| one.time_ns);
        all.insert(0, chosen);
        Ok(all)
    }

    /// The same engine without a table or a pinned variant.
    fn without_overrides(&self) -> Self {
        Self { tuning_table: None, pinned_variant: None, ..self.clone() }
    }

    pub(crate) fn tunable_variants<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<Vec<Variant>, Error> {
        let mut ranked = self.ranked_choices(DeviceCall::from_call(call, spec.contract), spec, u64::MAX)?;
        prune_slow_auxiliary_variants(&mut ranked);
        Ok(ranked.iter().map(|one| one.variant).collect())
    }

    pub(crate) fn all_variants<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<Vec<Variant>, Error> {
        let ranked = self.ranked_choices(DeviceCall::from_call(call, spec.contract), spec, u64::MAX)?;
        Ok(ranked.iter().map(|one| one.variant).collect())
    }

    /// Where a call stands with the engine's table, if it gets the workspace that it asks for.
    pub(crate) fn tuning_status<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<TuningStatus, Error> {
        let planned = self.plan_kernels(DeviceCall::from_call(call, spec.contract), spec, u64::MAX)?;
        Ok(TuningStatus::new(
            self.tuning_table.as_deref(),
            &planned.problem,
            &self.planner,
            spec.backend,
            planned.decision.table_advice,
        ))
    }

    /// If there are `rivals`, only they compete with the planner's choice, in their order.
    #[allow(unsafe_code, reason = "the tuner works on addresses")]
    pub(crate) fn tune<K: Key>(
        &self,
        mut call: Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
        time_limit: Duration,
        rivals: Option<&[String]>,
    ) -> Result<Report, Error> {
        self.check_capture_state(LaunchMode::Eager)?;
        let mut planned = self.plan_call(&call, spec)?;
        if planned.shape.output_elements == 0 {
            self.run(call, spec)?;
            return Ok(Report {
                scope: None,
                trials: Vec::new(),
                untried: Vec::new(),
                has_untimed_corner: false,
            });
        }
        self.make_current()?;
        // The tuner has its own workspace. The caller's only says how large it may be.
        let workspace_limit = planned.call.workspace.take().map_or(u64::MAX, |given| given.len as u64);
        call.workspace = None;
        let mut streams = StreamOrder::new(&self.stream, LaunchMode::Eager);
        acquire_buffers(&mut call, &mut planned.call, &mut streams)?;
        LoweredCall::new(&planned, 0)?;
        streams.wait_for_owners()?;

        let mut entrants = self.ranked_choices(planned.call, spec, workspace_limit)?;
        if let Some(names) = rivals {
            let others = entrants.split_off(1);
            let named = names.iter().filter_map(|name| Variant::from_name(name));
            entrants.extend(named.filter_map(|variant| others.iter().find(|one| one.variant == variant)));
        } else {
            prune_slow_auxiliary_variants(&mut entrants);
        }
        let tournament = Tournament {
            gpu: self,
            spec,
            planned: &planned,
            entrants: &entrants,
            workspace_limit,
            time_limit,
        };
        // SAFETY: `acquire` has given the buffers their addresses, and `streams` keeps them alive and ordered
        // with the engine's stream until it is dropped.
        unsafe { tournament.run() }
    }
}

/// Further launches for options that the serving kernel has are mostly much slower than that kernel, and
/// there are many of them. So they stay only if their estimate is near that of the planner's choice, which is
/// the first of the `ranked`.
fn prune_slow_auxiliary_variants(ranked: &mut Vec<Choice>) {
    if ranked.iter().any(|one| one.variant.family.is_serving() && one.problem.has_options) {
        let near = ranked[0].time_ns.saturating_add(ranked[0].time_ns / 4);
        ranked.retain(|one| !one.variant.uses_auxiliary_launches || one.time_ns <= near);
    }
}
