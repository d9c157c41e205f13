//! Which variant serves a call: list the variants, drop those that cannot serve it, take the best.

use super::allowed::is_allowed;
use super::call::Call;
use super::rank::Score;
use super::reason::reason;
use super::trust::{is_trusted, may_be_trusted};
use super::{Choice, Demand, Family, Form, GUESSED, Launch, NoPlan, Planner, RowLengths, Variant};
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
        let Some(Winners { best, best_that_fits }) = winners(call, workspace) else {
            return Err(why_none_serves(&call));
        };
        if best.whole_workspace() <= workspace {
            return Ok(best);
        }
        match best_that_fits.or_else(|| lone_blocks(&call, &best, workspace)) {
            Some(substitute) => Ok(Choice { wanted_workspace: Some(best.whole_workspace()), ..substitute }),
            None => Ok(best),
        }
    }

    /// Every variant that can serve a call within the caps and the backend. Of two with the same launch only
    /// the usual one is listed.
    pub fn variants<'a>(
        &'a self,
        demand: &'a Demand,
        backend: BackendOverride,
    ) -> impl Iterator<Item = Choice> {
        let call = Call::of(self, demand, backend).ok();
        call.into_iter().flat_map(|call| those_that_serve(call, Variant::all()))
    }

    /// One of them, even if its launch is the usual one's.
    pub fn variant(&self, wanted: Variant, demand: &Demand, backend: BackendOverride) -> Option<Choice> {
        let call = Call::of(self, demand, backend).ok()?;
        those_that_serve(call, Variant::all().filter(|&variant| variant == wanted)).next()
    }
}

/// Drops the variants that cannot serve the call, and gives the others their launches and their times.
fn those_that_serve(call: Call, variants: impl Iterator<Item = Variant>) -> impl Iterator<Item = Choice> {
    let allowed = variants.filter(move |&variant| is_allowed(&call, variant));
    let choices = allowed.filter_map(move |variant| choice_of(&call, variant));
    without_repeats(choices)
}

/// None if the variant has no launch for the call.
fn choice_of(call: &Call, variant: Variant) -> Option<Choice> {
    let mut choice = call.planner.offer(variant, call.demand, call.lengths)?;
    // The timings of divided launches lack the fill of their counters. Servers spare it by keeping counters
    // for their calls with lengths, but other calls mostly have it.
    if variant.form == Form::Divided && !call.demand.lengths_vary {
        choice.time = choice.time.saturating_add(GUESSED.launch);
    }
    choice.is_trusted = is_trusted(call, variant, &choice.launch);
    choice.why = reason(call, &choice);
    Some(choice)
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

/// The variants with the lowest [`Score`]. Of equals the first one wins.
struct Winners {
    best: Choice,
    /// The best of those of its rank for which the workspace suffices.
    best_that_fits: Option<Choice>,
}

/// The winners among all variants. To make their launches takes the host's time, so the variants that would
/// outrank all others are tried first.
fn winners(call: Call, workspace: u64) -> Option<Winners> {
    if let Some(family) = call.planner.forced {
        let forced = Variant::all().filter(|variant| variant.family == family);
        if let Some(winners) = winners_among(call, forced, workspace) {
            return Some(winners);
        }
    }
    let promising = Variant::all().filter(|&variant| may_be_trusted(&call, variant));
    match winners_among(call, promising, workspace) {
        Some(winners) if winners.best.is_trusted => Some(winners),
        _ => winners_among(call, Variant::all(), workspace),
    }
}

fn winners_among(call: Call, variants: impl Iterator<Item = Variant>, workspace: u64) -> Option<Winners> {
    let mut best = None;
    let mut best_that_fits = None;
    for choice in those_that_serve(call, variants) {
        keep_better(&call, &mut best, &choice);
        if choice.whole_workspace() <= workspace {
            keep_better(&call, &mut best_that_fits, &choice);
        }
    }
    let best = best?;
    let rank = Score::of(&call, &best).rank;
    let best_that_fits = best_that_fits.filter(|choice| Score::of(&call, choice).rank == rank);
    Some(Winners { best, best_that_fits })
}

fn keep_better(call: &Call, kept: &mut Option<Choice>, rival: &Choice) {
    if kept.as_ref().is_none_or(|kept| Score::of(call, rival) < Score::of(call, kept)) {
        *kept = Some(*rival);
    }
}

/// A block for each segment, in place of a launch of the grid backend that needs more workspace than the call
/// has. Programs rely on needing none for many segments. For few, such blocks leave most of the GPU idle, and
/// the call asks for its workspace instead.
fn lone_blocks(call: &Call, best: &Choice, workspace: u64) -> Option<Choice> {
    const MOST_SLOWDOWN: u64 = 2;
    let family = best.variant.family;
    if call.forces(family) || family.backend() != Backend::Grid {
        return None;
    }
    let variants = Variant::of(Family::SampledCooperative)
        .map(|variant| Variant { options_in_other_launches: call.demand.has_options, ..variant });
    // Rows that may be short get no cooperative launch, and so one block each.
    let offers =
        variants.filter_map(|variant| call.planner.offer(variant, call.demand, RowLengths::MayBeShort));
    let lone = offers.min_by_key(|choice| Score::within_family(&choice.launch))?;
    if lone.time > best.time.saturating_mul(MOST_SLOWDOWN) || lone.whole_workspace() > workspace {
        return None;
    }
    Some(Choice { why: best.why, ..lone })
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
