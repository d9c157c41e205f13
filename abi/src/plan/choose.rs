//! Which variant serves a call: list the variants, drop those that cannot serve it, take the fastest.

use crate::plan::allowed::Call;
use crate::plan::choice::Choice;
use crate::plan::demand::Demand;
use crate::plan::device::DeviceLimits;
use crate::plan::launch::Launch;
use crate::plan::planner::Planner;
use crate::plan::report::NoPlan;
use crate::plan::variant::{Family, Form, Variant};
use crate::selector::{Backend, BackendOverride};

impl Planner {
    /// Chooses the kernels of a call that has `workspace` bytes of workspace. If it needs more in any case,
    /// it is planned as if it had them.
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
        let Some(Winners { fastest, fastest_that_fits }) = winners(&call, workspace) else {
            return Err(why_none_serves(&call));
        };
        let wanted = fastest.whole_workspace();
        if wanted <= workspace {
            return Ok(explained(&call, &fastest));
        }
        let substitute = fastest_that_fits.or_else(|| lone_blocks(&call, &fastest, workspace));
        let choice = substitute.map_or(fastest, |one| Choice { wanted_workspace: Some(wanted), ..one });
        Ok(explained(&call, &choice))
    }

    /// The variants among which [`choose`](Self::choose) looks first if nothing is forced.
    pub fn rivals<'a>(&'a self, demand: &'a Demand) -> impl Iterator<Item = Choice> {
        let call = Call::of(self, demand, BackendOverride::Automatic).ok();
        call.into_iter().flat_map(|call| {
            Variant::all().filter(move |&one| call.wants(one)).filter_map(move |one| offer(&call, one))
        })
    }

    /// The fastest rival of a choice for this demand that has another launch. If the choice has had to do
    /// with a small workspace, the rival needs no more than it does.
    pub fn next_best(&self, choice: &Choice, demand: &Demand, backend: BackendOverride) -> Option<Choice> {
        let call = Call::of(self, demand, backend).ok()?;
        let workspace = if choice.wanted_workspace.is_some() { choice.whole_workspace() } else { u64::MAX };
        let is_other_launch = |rival: &Choice| {
            Variant { form: choice.variant.form, ..rival.variant } != choice.variant
                || (rival.variant != choice.variant && !rival.launch.is_same_work(&choice.launch))
        };
        // A choice that obeys a limit on cooperative launches is kept, even if a smaller one looks faster.
        let least_time = if self.limits.max_cooperative_blocks.is_some() { choice.time } else { 0 };
        let could_serve = |rival: &Choice| rival.whole_workspace() <= workspace && rival.time >= least_time;
        let rivals = Variant::all().filter(|&one| call.wants(one)).filter_map(|one| offer(&call, one));
        let others = rivals.filter(|rival| is_other_launch(rival) && could_serve(rival));
        others.min_by_key(|rival| rival.time)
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
            Variant::all().filter_map(move |one| Some(explained(&call, &offer(&call, one)?)))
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

/// Drops each form whose launch is that of its usual form, which is listed before it. The tuner would time
/// the same launch twice.
fn without_repeats(choices: impl Iterator<Item = Choice>) -> impl Iterator<Item = Choice> {
    let mut latest_usual: Option<(Variant, Launch)> = None;
    choices.filter(move |choice| {
        if choice.variant.form == Form::Usual {
            latest_usual = Some((choice.variant, choice.launch));
            return true;
        }
        let Some((variant, launch)) = &latest_usual else { return true };
        let is_its_usual_form = *variant == Variant { form: Form::Usual, ..choice.variant };
        !(is_its_usual_form && launch.is_same_work(&choice.launch))
    })
}

/// The variants with the least time. Of equals the first one wins.
struct Winners {
    fastest: Choice,
    /// Of those for which the workspace suffices.
    fastest_that_fits: Option<Choice>,
}

/// A forced family goes before all others, first with its own kernel for the options.
fn winners(call: &Call, workspace: u64) -> Option<Winners> {
    let of_forced_family = |options_in_other_launches| {
        let forced = Variant::of_forced(call.planner.forced?);
        winners_among(call, forced.map(|one| Variant { options_in_other_launches, ..one }), workspace)
    };
    of_forced_family(false)
        .or_else(|| of_forced_family(true))
        .or_else(|| winners_among(call, Variant::all().filter(|&one| call.wants(one)), workspace))
        .or_else(|| winners_among(call, Variant::all(), workspace))
}

fn winners_among(call: &Call, variants: impl Iterator<Item = Variant>, workspace: u64) -> Option<Winners> {
    let mut fastest = None;
    let mut fastest_that_fits = None;
    for choice in variants.filter_map(|variant| offer(call, variant)) {
        keep_faster(&mut fastest, &choice);
        if choice.whole_workspace() <= workspace {
            keep_faster(&mut fastest_that_fits, &choice);
        }
    }
    Some(Winners { fastest: fastest?, fastest_that_fits })
}

fn keep_faster(kept: &mut Option<Choice>, rival: &Choice) {
    if kept.as_ref().is_none_or(|kept| rival.time < kept.time) {
        *kept = Some(*rival);
    }
}

/// A block for each segment, in place of a launch of the grid backend that needs more workspace than the call
/// has. Programs rely on needing none for many segments, for lengths on the device, and to copy all keys. To
/// select from few full segments such blocks take long, and the call asks for its workspace instead.
fn lone_blocks(call: &Call, fastest: &Choice, workspace: u64) -> Option<Choice> {
    const MOST_SLOWDOWN: u64 = 3;
    let Variant { family, options_in_other_launches, .. } = fastest.variant;
    if call.forces(family) || family.backend() != Backend::Grid {
        return None;
    }
    let planner =
        Planner { limits: DeviceLimits { cooperative: false, ..call.planner.limits }, ..*call.planner };
    let variants =
        Variant::of(Family::SampledCooperative).map(|one| Variant { options_in_other_launches, ..one });
    let lone = winners_among(&Call { planner: &planner, ..*call }, variants, workspace)?.fastest_that_fits?;
    let is_fast_enough = lone.time <= fastest.time.saturating_mul(MOST_SLOWDOWN);
    (is_fast_enough || call.demand.lengths_vary || call.demand.only_copies()).then_some(lone)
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
