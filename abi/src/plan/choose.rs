//! Which variant serves a call: list the variants, drop those that cannot serve it, take the fastest.

use crate::plan::choice::Choice;
use crate::plan::device::DeviceLimits;
use crate::plan::launch::SelectionLaunch;
use crate::plan::planner::Planner;
use crate::plan::problem::Problem;
use crate::plan::report::PlanError;
use crate::plan::rules::PlanContext;
use crate::plan::shortlist::Shortlist;
use crate::plan::variant::{LaunchStyle, Variant};
use crate::selector::{Backend, BackendOverride};

impl Planner {
    /// Chooses the kernels of a call that has `workspace` bytes of workspace. If no launch can do with so
    /// few, it is planned as if it had enough.
    ///
    /// # Errors
    ///
    /// If no kernel serves the call, or none of the backend that is forced.
    pub fn choose(
        &self,
        demand: &Problem,
        backend: BackendOverride,
        workspace: u64,
    ) -> Result<Choice, PlanError> {
        let call = PlanContext::new(self, demand, backend).map_err(PlanError::Unsupported)?;
        let mut choice = fastest_choice(&call, u64::MAX).ok_or_else(|| no_plan_error(&call))?;
        let wanted = choice.total_workspace_bytes();
        if wanted > workspace
            && let Some(substitute) = fastest_choice(&call, workspace)
        {
            choice = Choice { preferred_workspace_bytes: Some(wanted), ..substitute };
        }
        Ok(with_reason(&call, &choice))
    }

    /// The variants among which [`choose`](Self::choose) looks first if nothing is forced.
    pub fn feasible_variants<'a>(&'a self, demand: &'a Problem) -> impl Iterator<Item = Choice> {
        let call = PlanContext::new(self, demand, BackendOverride::Automatic).ok();
        call.into_iter().flat_map(feasible_variants)
    }

    /// The fastest rival of a choice for this demand that has another launch. If the choice has had to do
    /// with a small workspace, the rival needs no more than it does.
    pub fn next_best(&self, choice: &Choice, demand: &Problem, backend: BackendOverride) -> Option<Choice> {
        let call = PlanContext::new(self, demand, backend).ok()?;
        let workspace = if choice.preferred_workspace_bytes.is_some() {
            choice.total_workspace_bytes()
        } else {
            u64::MAX
        };
        let is_other_launch = |rival: &Choice| {
            Variant { style: choice.variant.style, ..rival.variant } != choice.variant
                || (rival.variant != choice.variant && !rival.launch.is_equivalent_to(&choice.launch))
        };
        let others = feasible_variants(call)
            .filter(|rival| is_other_launch(rival) && rival.total_workspace_bytes() <= workspace);
        others.min_by_key(Choice::cost)
    }

    /// Every variant that can serve a call within the caps and the backend. Of two with the same launch only
    /// the usual one is listed.
    pub fn supported_variants<'a>(
        &'a self,
        demand: &'a Problem,
        backend: BackendOverride,
    ) -> impl Iterator<Item = Choice> {
        let call = PlanContext::new(self, demand, backend).ok();
        let choices = call.into_iter().flat_map(|call| {
            let allowed = Variant::all().filter(move |&one| call.allows(one));
            allowed.filter_map(move |one| Some(with_reason(&call, &evaluate_if_allowed(&call, one)?)))
        });
        dedup_launches(choices)
    }

    /// One of them, even if its launch is the usual one's.
    pub fn plan_variant(
        &self,
        wanted: Variant,
        demand: &Problem,
        backend: BackendOverride,
    ) -> Option<Choice> {
        let call = PlanContext::new(self, demand, backend).ok()?;
        let choice = evaluate_if_allowed(&call, Variant::all().find(|&variant| variant == wanted)?)?;
        Some(with_reason(&call, &choice))
    }

    /// Whether the prefill kernel would take a call of this shape, if no argument ruled it out.
    pub fn would_choose_prefill(&self, demand: &Problem) -> bool {
        let demand = Problem { supports_prefill: true, is_sorted: false, ..*demand };
        let choice = self.choose(&demand, BackendOverride::Automatic, u64::MAX);
        choice.is_ok_and(|choice| choice.variant.family.is_prefill())
    }
}

/// None if the caller does not allow the variant, or if it has no launch for the call.
fn evaluate_if_allowed(call: &PlanContext, variant: Variant) -> Option<Choice> {
    if call.allows(variant) { call.planner.evaluate(variant, call.problem, call.lengths) } else { None }
}

fn feasible_variants(call: PlanContext) -> impl Iterator<Item = Choice> {
    let competing = Variant::all().filter(move |&one| call.allows(one) && call.passes_pruning_rules(one));
    competing.filter_map(move |one| evaluate_if_allowed(&call, one))
}

fn with_reason(call: &PlanContext, choice: &Choice) -> Choice {
    let reason = if call.is_backend_forced || call.is_family_forced(choice.variant.family) {
        "forced"
    } else if choice.preferred_workspace_bytes.is_some() {
        "the least time by estimate within the workspace"
    } else {
        "the least time by estimate"
    };
    Choice { reason, ..*choice }
}

/// Drops each style whose launch is that of its usual style, which is listed before it. The tuner would time
/// the same launch twice.
fn dedup_launches(choices: impl Iterator<Item = Choice>) -> impl Iterator<Item = Choice> {
    let mut latest_usual: Option<(Variant, SelectionLaunch)> = None;
    choices.filter(move |choice| {
        if choice.variant.style == LaunchStyle::Default {
            latest_usual = Some((choice.variant, choice.launch));
            return true;
        }
        let Some((variant, launch)) = &latest_usual else { return true };
        let is_its_usual_style = *variant == Variant { style: LaunchStyle::Default, ..choice.variant };
        !(is_its_usual_style && launch.is_equivalent_to(&choice.launch))
    })
}

/// The variant with the least time of those for which the workspace suffices. Estimates only decide among
/// the launches that fit, so they never decide whether there is one.
fn fastest_choice(call: &PlanContext, workspace: u64) -> Option<Choice> {
    // A forced family goes before all others, first with its own kernel for the options.
    if let Some(family) = call.planner.forced_family {
        for options_in_other_launches in [false, true] {
            let is_forced = |one: Variant| {
                one.uses_auxiliary_launches == options_in_other_launches
                    && one.is_eligible_when_forcing(family)
            };
            if Variant::all().any(|one| is_forced(one) && evaluate_if_allowed(call, one).is_some()) {
                return fastest_among(call, is_forced, workspace);
            }
        }
    }
    let among_wanted =
        |call: &PlanContext| fastest_among(call, |one| call.passes_pruning_rules(one), workspace);
    let among_all = |call: &PlanContext| fastest_among(call, |_| true, workspace);
    among_wanted(call)
        .or_else(|| with_single_block_groups(call, among_wanted))
        .or_else(|| among_all(call))
        .or_else(|| with_single_block_groups(call, among_all))
}

fn fastest_among(call: &PlanContext, compete: impl Fn(Variant) -> bool, workspace: u64) -> Option<Choice> {
    Shortlist::new(call, |one| call.allows(one) && compete(one))
        .fastest(workspace, |one| evaluate_if_allowed(call, one))
}

/// What `find` gives if a block takes each segment alone, and not with others. For few long segments that takes
/// far longer, but the blocks exchange nothing through the workspace.
fn with_single_block_groups(
    call: &PlanContext,
    find: impl Fn(&PlanContext) -> Option<Choice>,
) -> Option<Choice> {
    let limits = DeviceLimits { max_grid_kernel_blocks: Some(1), ..call.planner.limits };
    find(&PlanContext { planner: &Planner { limits, ..*call.planner }, ..*call })
}

/// Cluster radix serves all that clusters can, so it knows what is in their way.
fn no_plan_error(call: &PlanContext) -> PlanError {
    if call.backend == Backend::Cluster
        && let Err(obstacle) = call.planner.fastest_radix_launch(call.problem)
    {
        return obstacle;
    }
    PlanError::NothingLaunchable
}
