//! Which variant serves a call: list the variants, drop those that cannot serve it, take the fastest.

use crate::plan::allowed::Call;
use crate::plan::choice::Choice;
use crate::plan::demand::Demand;
use crate::plan::device::DeviceLimits;
use crate::plan::launch::Launch;
use crate::plan::planner::Planner;
use crate::plan::report::NoPlan;
use crate::plan::shortlist::Shortlist;
use crate::plan::variant::{Style, Variant};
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
        demand: &Demand,
        backend: BackendOverride,
        workspace: u64,
    ) -> Result<Choice, NoPlan> {
        let call = Call::of(self, demand, backend).map_err(NoPlan::Unsupported)?;
        let mut choice = fastest(&call, u64::MAX).ok_or_else(|| why_none_serves(&call))?;
        let wanted = choice.whole_workspace();
        if wanted > workspace
            && let Some(substitute) = fastest(&call, workspace)
        {
            choice = Choice { wanted_workspace: Some(wanted), ..substitute };
        }
        Ok(explained(&call, &choice))
    }

    /// The variants among which [`choose`](Self::choose) looks first if nothing is forced.
    pub fn rivals<'a>(&'a self, demand: &'a Demand) -> impl Iterator<Item = Choice> {
        let call = Call::of(self, demand, BackendOverride::Automatic).ok();
        call.into_iter().flat_map(rivals)
    }

    /// The fastest rival of a choice for this demand that has another launch. If the choice has had to do
    /// with a small workspace, the rival needs no more than it does.
    pub fn next_best(&self, choice: &Choice, demand: &Demand, backend: BackendOverride) -> Option<Choice> {
        let call = Call::of(self, demand, backend).ok()?;
        let workspace = if choice.wanted_workspace.is_some() { choice.whole_workspace() } else { u64::MAX };
        let is_other_launch = |rival: &Choice| {
            Variant { style: choice.variant.style, ..rival.variant } != choice.variant
                || (rival.variant != choice.variant && !rival.launch.is_same_work(&choice.launch))
        };
        let others =
            rivals(call).filter(|rival| is_other_launch(rival) && rival.whole_workspace() <= workspace);
        others.min_by_key(Choice::cost)
    }

    /// Every variant that can serve a call within the caps and the backend. Of two with the same launch only
    /// the usual one is listed.
    pub fn variants<'a>(
        &'a self,
        demand: &'a Demand,
        backend: BackendOverride,
    ) -> impl Iterator<Item = Choice> {
        let call = Call::of(self, demand, backend).ok();
        let choices = call.into_iter().flat_map(|call| {
            let allowed = Variant::all().filter(move |&one| call.allows(one));
            allowed.filter_map(move |one| Some(explained(&call, &offer(&call, one)?)))
        });
        without_repeats(choices)
    }

    /// One of them, even if its launch is the usual one's.
    pub fn variant(&self, wanted: Variant, demand: &Demand, backend: BackendOverride) -> Option<Choice> {
        let call = Call::of(self, demand, backend).ok()?;
        let choice = offer(&call, Variant::all().find(|&variant| variant == wanted)?)?;
        Some(explained(&call, &choice))
    }

    /// Whether the prefill kernel would take a call of this shape, if no argument ruled it out.
    pub fn has_shape_of_prefill(&self, demand: &Demand) -> bool {
        let demand = Demand { has_prefill_rows: true, sorts: false, ..*demand };
        let choice = self.choose(&demand, BackendOverride::Automatic, u64::MAX);
        choice.is_ok_and(|choice| choice.variant.family.is_prefill())
    }
}

/// None if the caller does not allow the variant, or if it has no launch for the call.
fn offer(call: &Call, variant: Variant) -> Option<Choice> {
    if call.allows(variant) { call.planner.offer(variant, call.demand, call.lengths) } else { None }
}

fn rivals(call: Call) -> impl Iterator<Item = Choice> {
    let competing = Variant::all().filter(move |&one| call.allows(one) && call.wants(one));
    competing.filter_map(move |one| offer(&call, one))
}

fn explained(call: &Call, choice: &Choice) -> Choice {
    let why = if call.is_backend_forced || call.forces(choice.variant.family) {
        "forced"
    } else if choice.wanted_workspace.is_some() {
        "the least time by estimate within the workspace"
    } else {
        "the least time by estimate"
    };
    Choice { why, ..*choice }
}

/// Drops each style whose launch is that of its usual style, which is listed before it. The tuner would time
/// the same launch twice.
fn without_repeats(choices: impl Iterator<Item = Choice>) -> impl Iterator<Item = Choice> {
    let mut latest_usual: Option<(Variant, Launch)> = None;
    choices.filter(move |choice| {
        if choice.variant.style == Style::Usual {
            latest_usual = Some((choice.variant, choice.launch));
            return true;
        }
        let Some((variant, launch)) = &latest_usual else { return true };
        let is_its_usual_style = *variant == Variant { style: Style::Usual, ..choice.variant };
        !(is_its_usual_style && launch.is_same_work(&choice.launch))
    })
}

/// The variant with the least time of those for which the workspace suffices. Estimates only decide among
/// the launches that fit, so they never decide whether there is one.
fn fastest(call: &Call, workspace: u64) -> Option<Choice> {
    // A forced family goes before all others, first with its own kernel for the options.
    if let Some(family) = call.planner.forced {
        for options_in_other_launches in [false, true] {
            let is_forced = |one: Variant| {
                one.options_in_other_launches == options_in_other_launches && one.is_forced_by(family)
            };
            if Variant::all().any(|one| is_forced(one) && offer(call, one).is_some()) {
                return fastest_among(call, is_forced, workspace);
            }
        }
    }
    let among_wanted = |call: &Call| fastest_among(call, |one| call.wants(one), workspace);
    let among_all = |call: &Call| fastest_among(call, |_| true, workspace);
    among_wanted(call)
        .or_else(|| with_lone_blocks(call, among_wanted))
        .or_else(|| among_all(call))
        .or_else(|| with_lone_blocks(call, among_all))
}

fn fastest_among(call: &Call, compete: impl Fn(Variant) -> bool, workspace: u64) -> Option<Choice> {
    Shortlist::of(call, |one| call.allows(one) && compete(one)).fastest(workspace, |one| offer(call, one))
}

/// What `find` gives if a block takes each segment alone, and not with others. For few long segments that takes
/// far longer, but the blocks exchange nothing through the workspace.
fn with_lone_blocks(call: &Call, find: impl Fn(&Call) -> Option<Choice>) -> Option<Choice> {
    let limits = DeviceLimits { max_cooperative_blocks: Some(1), ..call.planner.limits };
    find(&Call { planner: &Planner { limits, ..*call.planner }, ..*call })
}

/// Cluster radix serves all that clusters can, so it knows what is in their way.
fn why_none_serves(call: &Call) -> NoPlan {
    if call.backend == Backend::Cluster
        && let Err(obstacle) = call.planner.cluster_radix(call.demand)
    {
        return obstacle;
    }
    NoPlan::NothingLaunchable
}
