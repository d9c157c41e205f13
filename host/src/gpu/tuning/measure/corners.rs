//! Times the variants at the [*corners*](CallClass::other_corners) of a call's class, which are its extreme
//! sizes.
//!
//! A table's entry applies to all calls of a class, whereas the planner chooses for each size separately. A
//! variant that is fast at the caller's size may therefore lose to the planner at another size of the class.

use super::resized_call::ResizedCall;
use super::runner::VariantRunner;
use super::tournament::Tournament;
use super::verify::InputSample;
use crate::error::Error;
use crate::gpu::tuning::{CallClass, CallSize, Report, Trial, is_measurably_slower};
use cluster_topk_abi::plan::Variant;

/// The reason why a variant cannot win, as found at one corner.
#[derive(Clone)]
enum Objection {
    /// The variant is slower than the planner's choice for the corner.
    Slower,
    /// The variant could not be timed at the corner, because of the given error.
    Untimed(String),
}

/// Times the report's [contenders](Report::contenders) at each corner of the class, and records an objection
/// to each one that is slower than the planner's choice there, or cannot be timed there.
///
/// `report.trials[i]` must be the trial of `tournament.entrants[i]`.
pub(super) fn check_class_corners(
    tournament: &Tournament<'_>,
    sample: &InputSample,
    report: &mut Report,
) -> Result<(), Error> {
    // If the planner's choice gave a wrong result, any correct variant is an improvement. And a report
    // without a scope is never stored, so its winner affects no other call.
    if report.planned().and_then(Trial::microseconds).is_none() || report.scope.is_none() {
        return Ok(());
    }
    for corner in CallClass::other_corners(&tournament.planned.problem) {
        let is_contender = |&i: &usize| report.is_contender(&report.trials[i]);
        // Trial 0 is the planner's choice, which needs no check.
        let contenders = Vec::from_iter((1..report.trials.len()).filter(is_contender));
        if contenders.is_empty() {
            break;
        }
        let variants = Vec::from_iter(contenders.iter().map(|&i| tournament.entrants[i].variant));
        let objections = match objections_at(tournament, sample, corner, &variants) {
            Ok(objections) => objections,
            Err(error) => vec![Some(objection_from_error(error)?); variants.len()],
        };
        for (i, objection) in contenders.into_iter().zip(objections) {
            report.has_untimed_corner |= matches!(objection, Some(Objection::Untimed(_)));
            report.trials[i].objection = objection.map(|objection| match objection {
                Objection::Slower => format!("slower at {corner}"),
                Objection::Untimed(cause) => format!("not timed at {corner}: {cause}"),
            });
        }
    }
    Ok(())
}

/// Times `variants` at one corner, and returns the objection to each, if any. Returns an error if the
/// planner's choice cannot be timed at that corner, or if a variant fails in a way that
/// [`objection_from_error`] does not accept.
fn objections_at(
    tournament: &Tournament<'_>,
    sample: &InputSample,
    corner: CallSize,
    variants: &[Variant],
) -> Result<Vec<Option<Objection>>, Error> {
    let &Tournament { gpu, spec, .. } = tournament;
    let resized = ResizedCall::new(tournament.planned, sample, corner, &gpu.stream)?;
    // Plan with an unlimited workspace, because other calls of the class may have a larger one than this
    // call.
    let corner_plan = gpu.without_overrides().plan_kernels(*resized.trial_call().call(), spec, u64::MAX)?;
    if corner_plan.columns.is_some() {
        // A call of this size uses the column kernel, whichever variant wins.
        return Ok(variants.iter().map(|_| None).collect());
    }
    let planner_choice = corner_plan.decision.choice;
    let mut runner = VariantRunner::new(gpu, spec, u64::MAX);
    let mut time_variant = |variant| {
        let graph = runner.capture_graph(variant, resized.trial_call(), planner_choice.time_ns)?;
        // The mean of two rounds.
        Ok::<_, Error>(graph.time_per_call_us()?.midpoint(graph.time_per_call_us()?))
    };
    let planner_time = time_variant(planner_choice.variant)?;
    let objection_to = |&variant: &Variant| {
        // A variant that does not support the corner cannot slow it down: if the variant wins, a call of this
        // size still gets the planner's choice.
        let uses_planner_choice = variant == planner_choice.variant
            || gpu.planner.plan_variant(variant, &corner_plan.problem, spec.backend).is_none();
        if uses_planner_choice {
            return Ok(None);
        }
        match time_variant(variant) {
            Ok(microseconds) => {
                Ok(is_measurably_slower(microseconds, planner_time).then_some(Objection::Slower))
            }
            Err(error) => objection_from_error(error).map(Some),
        }
    };
    variants.iter().map(objection_to).collect()
}

/// Turns an error at a corner into an objection, because a failure at another size should not fail the
/// caller's own call. Driver errors are still returned as errors, except for running out of memory.
fn objection_from_error(error: Error) -> Result<Objection, Error> {
    if matches!(error, Error::Driver { .. }) && !error.is_out_of_memory() {
        return Err(error);
    }
    Ok(Objection::Untimed(error.to_string()))
}
