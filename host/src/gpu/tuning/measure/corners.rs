//! An entry binds all calls of its class, and the planner's choice changes within one. So a variant that is
//! fast for the caller's size is timed against the planner at the ends of the class, too.

use super::resized_call::ResizedCall;
use super::runner::VariantRunner;
use super::tournament::Tournament;
use super::verify::InputSample;
use crate::error::Error;
use crate::gpu::tuning::{CallClass, CallSize, Report, Trial, is_measurably_slower};
use cluster_topk_abi::plan::Variant;

/// Why a variant cannot win.
#[derive(Clone)]
enum Objection {
    Slower,
    /// For this cause.
    Untimed(String),
}

/// Gives an objection to each contender that loses at an end, or cannot be timed there. The trials of the
/// report are those of the tournament's entrants.
pub(super) fn check_class_corners(
    tournament: &Tournament<'_>,
    sample: &InputSample,
    report: &mut Report,
) -> Result<(), Error> {
    // Any right variant is better than a wrong one, and without a scope the winner binds no other call.
    if report.planned().and_then(Trial::microseconds).is_none() || report.scope.is_none() {
        return Ok(());
    }
    for end in CallClass::other_corners(&tournament.planned.problem) {
        let is_contender = |&nth: &usize| report.is_contender(&report.trials[nth]);
        let contenders = Vec::from_iter((1..report.trials.len()).filter(is_contender));
        if contenders.is_empty() {
            break;
        }
        let variants = Vec::from_iter(contenders.iter().map(|&nth| tournament.entrants[nth].variant));
        let objections = match objections_at(tournament, sample, end, &variants) {
            Ok(objections) => objections,
            Err(error) => vec![Some(objection_from_error(error)?); variants.len()],
        };
        for (nth, objection) in contenders.into_iter().zip(objections) {
            report.has_untimed_corner |= matches!(objection, Some(Objection::Untimed(_)));
            report.trials[nth].objection = objection.map(|objection| match objection {
                Objection::Slower => format!("slower at {end}"),
                Objection::Untimed(cause) => format!("not timed at {end}: {cause}"),
            });
        }
    }
    Ok(())
}

/// What speaks against each variant at one end. It fails if the planner's choice cannot be timed there.
fn objections_at(
    tournament: &Tournament<'_>,
    sample: &InputSample,
    end: CallSize,
    variants: &[Variant],
) -> Result<Vec<Option<Objection>>, Error> {
    let &Tournament { gpu, spec, .. } = tournament;
    let probe = ResizedCall::new(tournament.planned, sample, end, &gpu.stream)?;
    // With any workspace: other callers of the class may have more than this one.
    let at_end = gpu.without_overrides().plan_kernels(*probe.trial_call().call(), spec, u64::MAX)?;
    let planned = at_end.decision.choice;
    let mut runner = VariantRunner::new(gpu, spec, u64::MAX);
    let mut time = |variant| {
        let replay = runner.capture_graph(variant, probe.trial_call(), planned.time_ns)?;
        Ok::<_, Error>(replay.time_per_call_us()?.midpoint(replay.time_per_call_us()?))
    };
    let to_match = time(planned.variant)?;
    let objection = |&variant: &Variant| {
        // Where a variant cannot serve a call, the planner chooses.
        let is_served_by_planner = variant == planned.variant
            || gpu.planner.plan_variant(variant, &at_end.problem, spec.backend).is_none();
        if is_served_by_planner {
            return Ok(None);
        }
        match time(variant) {
            Ok(microseconds) => Ok(is_measurably_slower(microseconds, to_match).then_some(Objection::Slower)),
            Err(error) => objection_from_error(error).map(Some),
        }
    };
    variants.iter().map(objection).collect()
}

/// The caller's own call does not fail because one of another size does, unless the driver has failed.
fn objection_from_error(error: Error) -> Result<Objection, Error> {
    if matches!(error, Error::Driver { .. }) && !error.is_out_of_memory() {
        return Err(error);
    }
    Ok(Objection::Untimed(error.to_string()))
}
