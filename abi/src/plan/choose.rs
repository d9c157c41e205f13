//! The planner's entry points: choosing the fastest variant for a call, and listing the alternatives.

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
    /// Chooses the kernels for a call that has `workspace_bytes` of workspace. If no variant fits in that
    /// workspace, the call is planned as if it had enough.
    ///
    /// # Errors
    ///
    /// Returns an error if no kernel supports the call, or if no kernel of the forced backend does.
    pub fn choose(
        &self,
        problem: &Problem,
        backend: BackendOverride,
        workspace_bytes: u64,
    ) -> Result<Choice, PlanError> {
        let context = PlanContext::new(self, problem, backend).map_err(PlanError::Unsupported)?;
        let mut choice = fastest_choice(&context, u64::MAX).ok_or_else(|| no_plan_error(&context))?;
        let preferred_bytes = choice.total_workspace_bytes();
        if preferred_bytes > workspace_bytes
            && let Some(substitute) = fastest_choice(&context, workspace_bytes)
        {
            choice = Choice { preferred_workspace_bytes: Some(preferred_bytes), ..substitute };
        }
        Ok(with_reason(&context, &choice))
    }

    /// Evaluates the *feasible* (or *competing*) variants, which support the call and pass the
    /// [pruning rules](super::PruningRule). If the caller forces no backend or family,
    /// [`choose`](Self::choose) tries these variants first.
    pub fn feasible_variants<'a>(&'a self, problem: &'a Problem) -> impl Iterator<Item = Choice> {
        let context = PlanContext::new(self, problem, BackendOverride::Automatic).ok();
        context.into_iter().flat_map(feasible_variants)
    }

    /// Returns the fastest feasible variant whose launch differs from that of `choice`. If a small workspace
    /// restricted `choice`, only variants that need no more workspace than `choice` are considered.
    pub fn next_best(&self, choice: &Choice, problem: &Problem, backend: BackendOverride) -> Option<Choice> {
        let context = PlanContext::new(self, problem, backend).ok()?;
        let workspace_bytes = if choice.preferred_workspace_bytes.is_some() {
            choice.total_workspace_bytes()
        } else {
            u64::MAX
        };
        // Two variants that differ only in their `LaunchStyle` may still have the same launch.
        let has_different_launch = |other: &Choice| {
            let differs_beyond_style =
                Variant { style: choice.variant.style, ..other.variant } != choice.variant;
            differs_beyond_style
                || (other.variant != choice.variant && !other.launch.is_equivalent_to(&choice.launch))
        };
        let alternatives = feasible_variants(context)
            .filter(|other| has_different_launch(other) && other.total_workspace_bytes() <= workspace_bytes);
        alternatives.min_by_key(Choice::cost)
    }

    /// Evaluates every variant that supports the call and is allowed by the caller's
    /// [cluster caps](Planner::policy) and by `backend`. A variant is omitted if changing its
    /// [style](LaunchStyle) to the default would give the same launch.
    pub fn supported_variants<'a>(
        &'a self,
        problem: &'a Problem,
        backend: BackendOverride,
    ) -> impl Iterator<Item = Choice> {
        let context = PlanContext::new(self, problem, backend).ok();
        let choices = context.into_iter().flat_map(|context| {
            let allowed = Variant::all().filter(move |&variant| context.allows(variant));
            allowed.filter_map(move |variant| {
                Some(with_reason(&context, &evaluate_if_allowed(&context, variant)?))
            })
        });
        dedup_launches(choices)
    }

    /// Evaluates the variant `requested`, even if the default [style](LaunchStyle) would give the same
    /// launch. Returns `None` if the variant does not support the call, or if the caller's
    /// [cluster caps](Planner::policy) or `backend` do not allow it.
    pub fn plan_variant(
        &self,
        requested: Variant,
        problem: &Problem,
        backend: BackendOverride,
    ) -> Option<Choice> {
        let context = PlanContext::new(self, problem, backend).ok()?;
        let choice = evaluate_if_allowed(&context, Variant::all().find(|&variant| variant == requested)?)?;
        Some(with_reason(&context, &choice))
    }

    /// Returns whether the planner would choose the prefill kernel for a call of this size, if none of the
    /// call's arguments ruled that kernel out.
    pub fn would_choose_prefill(&self, problem: &Problem) -> bool {
        let problem = Problem { supports_prefill: true, is_sorted: false, ..*problem };
        let choice = self.choose(&problem, BackendOverride::Automatic, u64::MAX);
        choice.is_ok_and(|choice| choice.variant.family.is_prefill())
    }
}

/// Plans the variant's launches and estimates their time. Returns `None` if the caller does not allow the
/// variant, or if the variant does not support the call.
fn evaluate_if_allowed(context: &PlanContext, variant: Variant) -> Option<Choice> {
    if context.allows(variant) {
        context.planner.evaluate(variant, context.problem, context.lengths)
    } else {
        None
    }
}

fn feasible_variants(context: PlanContext) -> impl Iterator<Item = Choice> {
    let competing = Variant::all()
        .filter(move |&variant| context.allows(variant) && context.passes_pruning_rules(variant));
    competing.filter_map(move |variant| evaluate_if_allowed(&context, variant))
}

/// Returns a copy of `choice` with [`Choice::reason`] filled in.
fn with_reason(context: &PlanContext, choice: &Choice) -> Choice {
    let reason = if context.is_backend_forced || context.is_family_forced(choice.variant.family) {
        "forced"
    } else if choice.preferred_workspace_bytes.is_some() {
        "the least time by estimate within the workspace"
    } else {
        "the least time by estimate"
    };
    Choice { reason, ..*choice }
}

/// Drops a choice if changing its [style](LaunchStyle) to the default would give the same launch, so that the
/// tuner does not time a launch twice. The default style must come before the other styles in `choices`.
fn dedup_launches(choices: impl Iterator<Item = Choice>) -> impl Iterator<Item = Choice> {
    let mut latest_default: Option<(Variant, SelectionLaunch)> = None;
    choices.filter(move |choice| {
        if choice.variant.style == LaunchStyle::Default {
            latest_default = Some((choice.variant, choice.launch));
            return true;
        }
        let Some((variant, launch)) = &latest_default else { return true };
        let differs_only_in_style = *variant == Variant { style: LaunchStyle::Default, ..choice.variant };
        !(differs_only_in_style && launch.is_equivalent_to(&choice.launch))
    })
}

/// Returns the fastest variant that fits in `workspace_bytes`, or `None` if none fits. If a family is forced
/// and supports the call, only variants of that family are considered.
///
/// Otherwise, the search starts with the *competing* variants, which pass the pruning rules. If none of them
/// fits, it tries them again with the grid kernels limited to one block per segment. If that fails too, it
/// repeats both attempts with the pruned variants included. Pruning therefore affects which launch is chosen,
/// but never makes a call fail.
fn fastest_choice(context: &PlanContext, workspace_bytes: u64) -> Option<Choice> {
    // Among the variants of a forced family, those without auxiliary launches are preferred.
    if let Some(family) = context.planner.forced_family {
        for with_auxiliary_launches in [false, true] {
            let is_forced = |variant: Variant| {
                variant.uses_auxiliary_launches == with_auxiliary_launches
                    && variant.is_eligible_when_forcing(family)
            };
            if Variant::all()
                .any(|variant| is_forced(variant) && evaluate_if_allowed(context, variant).is_some())
            {
                return fastest_among(context, is_forced, workspace_bytes);
            }
        }
    }
    let among_competing = |context: &PlanContext| {
        fastest_among(context, |variant| context.passes_pruning_rules(variant), workspace_bytes)
    };
    let among_all = |context: &PlanContext| fastest_among(context, |_| true, workspace_bytes);
    among_competing(context)
        .or_else(|| with_single_block_groups(context, among_competing))
        .or_else(|| among_all(context))
        .or_else(|| with_single_block_groups(context, among_all))
}

/// Returns the fastest allowed variant that fits in `workspace_bytes`, and for which `competes` returns true.
fn fastest_among(
    context: &PlanContext,
    competes: impl Fn(Variant) -> bool,
    workspace_bytes: u64,
) -> Option<Choice> {
    Shortlist::new(context, |variant| context.allows(variant) && competes(variant))
        .fastest(workspace_bytes, |variant| evaluate_if_allowed(context, variant))
}

/// Runs `find` with the grid kernels limited to one block per segment. For a few long segments that is far
/// slower, but a single block needs no workspace, because it exchanges no results.
fn with_single_block_groups(
    context: &PlanContext,
    find: impl Fn(&PlanContext) -> Option<Choice>,
) -> Option<Choice> {
    // Every segment gets at least one block, so this limit on the whole launch leaves exactly one per
    // segment.
    let limits = DeviceLimits { max_grid_kernel_blocks: Some(1), ..context.planner.limits };
    find(&PlanContext { planner: &Planner { limits, ..*context.planner }, ..*context })
}

/// Returns the error for a call that no variant supports. Cluster radix supports every call that any cluster
/// kernel does, so its error also explains why the other cluster kernels cannot run.
fn no_plan_error(context: &PlanContext) -> PlanError {
    if context.backend == Backend::Cluster
        && let Err(error) = context.planner.fastest_radix_launch(context.problem)
    {
        return error;
    }
    PlanError::NothingLaunchable
}
