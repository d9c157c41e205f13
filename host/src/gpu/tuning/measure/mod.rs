//! Verifies and times the variants of a call. A *variant* is a kernel together with a launch configuration.
//!
//! | module | subject |
//! | --- | --- |
//! | [`tournament`] | verifies and times each variant on the caller's inputs, and then runs the winner |
//! | [`corners`] | times the variants again at the *corners* of the call's class, which are its extreme sizes |
//! | [`resized_call`] | builds a call like the caller's with a different size, for timing a corner |
//! | [`runner`] | launches a given variant, and times it in a CUDA graph |
//! | [`trial_call`] | a copy of a call that writes to the tuner's own outputs, and has several copies of the keys |
//! | [`verify`] | checks on the host that a result is a valid top-k |
//! | [`scratch`] | allocates and reads device memory for the tuner |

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
use runner::VariantRunner;
use std::time::Duration;
use tournament::Tournament;

/// The report for a call that has nothing to tune.
const EMPTY_REPORT: Report =
    Report { scope: None, trials: Vec::new(), untried: Vec::new(), has_untimed_corner: false };

impl Gpu {
    /// Returns the planner's choice for a call, followed by all other variants that support the call and need
    /// at most `workspace_limit` bytes of workspace. The other variants are sorted by their estimated time.
    fn ranked_choices(
        &self,
        call: DeviceCall,
        spec: &EnvSpec,
        workspace_limit: u64,
    ) -> Result<Vec<Choice>, Error> {
        let planned = self.without_overrides().plan_kernels(call, spec, workspace_limit)?;
        let planner_choice = planned.decision.choice;
        let is_alternative = |choice: &Choice| {
            choice.variant != planner_choice.variant && choice.total_workspace_bytes() <= workspace_limit
        };
        let mut choices = Vec::from_iter(
            self.planner.supported_variants(&planned.problem, spec.backend).filter(is_alternative),
        );
        choices.sort_by_key(|choice| choice.time_ns);
        choices.insert(0, planner_choice);
        Ok(choices)
    }

    /// Returns a clone of this engine that has no tuning table and no pinned variant.
    fn without_overrides(&self) -> Self {
        Self { tuning_table: None, pinned_variant: None, ..self.clone() }
    }

    /// Returns the variants that the tuner would try for a call, given an unlimited workspace. There are none
    /// if the call uses the column kernel.
    pub(crate) fn tunable_variants<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<Vec<Variant>, Error> {
        let call = DeviceCall::from_call(call, spec.contract);
        if self.without_overrides().plan_kernels(call, spec, u64::MAX)?.columns.is_some() {
            return Ok(Vec::new());
        }
        let mut choices = self.ranked_choices(call, spec, u64::MAX)?;
        prune_slow_auxiliary_variants(&mut choices);
        Ok(choices.iter().map(|choice| choice.variant).collect())
    }

    /// Returns all variants that support a call, including those that the tuner skips.
    pub(crate) fn all_variants<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<Vec<Variant>, Error> {
        let choices = self.ranked_choices(DeviceCall::from_call(call, spec.contract), spec, u64::MAX)?;
        Ok(choices.iter().map(|choice| choice.variant).collect())
    }

    /// Returns how the engine's tuning table applies to a call, given an unlimited workspace.
    pub(crate) fn tuning_status<K: Key>(
        &self,
        call: &Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
    ) -> Result<TuningStatus, Error> {
        let planned = self.plan_kernels(DeviceCall::from_call(call, spec.contract), spec, u64::MAX)?;
        let status = TuningStatus::new(
            self.tuning_table.as_deref(),
            &planned.problem,
            &self.planner,
            spec.backend,
            planned.decision.table_advice,
        );
        if planned.columns.is_none() {
            return Ok(status);
        }
        let verdict = "the call uses the column kernel, which is not tuned".into();
        Ok(TuningStatus { verdict, is_finished: true, left_to_try: None, ..status })
    }

    /// Tunes a call, and then runs it with the winner. If `variant_names` is given, only those variants
    /// compete with the planner's choice, and they are tried in the given order.
    ///
    /// A call that has no output elements, or that uses the column kernel, is only run, and its report has no
    /// trials.
    #[allow(unsafe_code, reason = "the tuner launches kernels on raw device addresses")]
    pub(crate) fn tune<K: Key>(
        &self,
        mut call: Call<'_, '_, K, DeviceMemory>,
        spec: &EnvSpec,
        time_limit: Duration,
        variant_names: Option<&[String]>,
    ) -> Result<Report, Error> {
        self.check_capture_state(LaunchMode::Eager)?;
        let mut planned = self.plan_call(&call, spec)?;
        if planned.shape.output_elements == 0 {
            self.run(call, spec)?;
            return Ok(EMPTY_REPORT);
        }
        self.make_current()?;
        // The tuner allocates its own workspace. If the caller gave a workspace, only its size is used, as
        // the limit on what a variant may need.
        let workspace_limit =
            planned.call.workspace.take().map_or(u64::MAX, |workspace| workspace.len as u64);
        call.workspace = None;
        let mut streams = StreamOrder::new(&self.stream, LaunchMode::Eager);
        acquire_buffers(&mut call, &mut planned.call, &mut streams)?;
        // Building the kernel parameters checks the buffers' addresses. Do that before the tuner uses any of
        // them, and discard the parameters.
        let workspace_bytes = 0;
        LoweredCall::new(&planned, workspace_bytes)?;
        streams.wait_for_owners()?;

        // The column kernel is chosen by a fixed rule and not by the planner, so no entry of a table could
        // affect its calls. Such a call only runs once, to write its outputs.
        let untuned = self.without_overrides().plan_kernels(planned.call, spec, workspace_limit)?;
        if untuned.columns.is_some() {
            // SAFETY: `acquire_buffers` has filled in the buffers' addresses. `call` borrows the buffers, and
            // `streams` orders them with the engine's stream, until both are dropped after this call.
            unsafe { VariantRunner::new(self, spec, workspace_limit).run_planned(untuned) }?;
            return Ok(EMPTY_REPORT);
        }

        let mut entrants = self.ranked_choices(planned.call, spec, workspace_limit)?;
        if let Some(names) = variant_names {
            let alternatives = entrants.split_off(1);
            let requested = names.iter().filter_map(|name| Variant::from_name(name));
            entrants.extend(
                requested.filter_map(|variant| alternatives.iter().find(|choice| choice.variant == variant)),
            );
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
        // SAFETY: `acquire_buffers` has filled in the buffers' addresses. `call` borrows the buffers, and
        // `streams` orders them with the engine's stream, until both are dropped after this call.
        unsafe { tournament.run() }
    }
}

/// Removes variants that are unlikely to win. `choices` must start with the planner's choice.
///
/// If the serving kernel can apply a call's options itself, it is usually much faster than the many variants
/// that apply them in *auxiliary* launches before or after their kernel. A variant with auxiliary launches is
/// then kept only if its estimated time is at most 25% above the estimate for the planner's choice.
fn prune_slow_auxiliary_variants(choices: &mut Vec<Choice>) {
    if choices.iter().any(|choice| choice.variant.family.is_serving() && choice.problem.has_options) {
        let max_time_ns = choices[0].time_ns.saturating_add(choices[0].time_ns / 4);
        choices.retain(|choice| !choice.variant.uses_auxiliary_launches || choice.time_ns <= max_time_ns);
    }
}
