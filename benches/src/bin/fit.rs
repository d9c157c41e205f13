//! Fits the cost model's coefficients to the timings in `benches/fit`.
//!
//! It prints the coefficients as Rust source to standard output, and a report on the quality of the planner's
//! choices to standard error. If the choices miss their limits, it still prints everything, and then fails.

use cluster_topk_abi::plan::{Costs, PruningRule};
use cluster_topk_benches::fit::{
    Barred, Case, Coverage, ENOUGH_TIMINGS, FOLDS, Kind, MEASURED, Slowdowns, Source, barred_by, cases,
    contests, cross_validated, fit, leads, oldest_commits, source_text, useful,
};
use cluster_topk_benches::results::grouped;
use std::iter::zip;
use std::process::ExitCode;

/// A call is listed if its choice takes so many times as long as the fastest launch, and a variant if it is
/// nowhere so far ahead.
const NOTABLE: f64 = 1.05;

fn main() -> ExitCode {
    let cases = cases();
    let all = Vec::from_iter(&cases);
    let fitted = fit(&all);
    let contests = contests(&all);
    let seen = Vec::from_iter(contests.iter().map(|case| case.slowdown(&fitted)));
    for (case, _) in
        zip(&contests, &seen).filter(|(_, slowdown)| slowdown.is_none_or(|ratio| ratio > NOTABLE))
    {
        print_case(case, &fitted);
    }
    print_rules(&all, &fitted);
    eprintln!("\nVariants that are nowhere {NOTABLE} times as fast as all others:");
    for (variant, calls, lead) in
        leads(&Vec::from_iter(all.iter().copied().filter(|case| case.compares_launches())))
            .into_iter()
            .filter(|&(.., lead)| lead <= NOTABLE)
    {
        eprintln!("{variant}: at most {lead:.2} in {calls} calls");
    }
    let left_out = cross_validated(&contests, &cases);
    print_slowdowns(&contests, &seen, &left_out);
    print_gaps(&all);
    print!("{}", source_text(&fitted));
    // The tests hold the planner to the limits with either coefficients.
    let hold = [seen, left_out].into_iter().all(|all| Slowdowns::meet_limits(&contests, &all));
    let Slowdowns { mean, percentile_99, worst, unjudged } = Slowdowns::LIMITS;
    let verdict = if hold { "hold" } else { "ARE MISSED" };
    eprintln!("\nThe limits are {mean} in the mean, {percentile_99} for 99 % and {worst:.1} at worst,");
    eprintln!("with at most {} % of the calls unjudged.", 100.0 * unjudged);
    let with_pairs = Slowdowns::LIMITS_WITH_PAIRS.percentile_99;
    eprintln!("With the contests of only two launches, that for 99 % is {with_pairs}. The limits {verdict}.");
    if hold { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn in_words(case: &Case) -> String {
    let [bits, length, rows, k] = case.shape().map(|number| grouped(number as usize));
    format!("{:?}, {bits} bits, {rows} × {length}, {k}, {}", case.kind(), case.lengths.name())
}

/// The limits do not see these losses, which only a change of `abi/src/plan/rules.rs` can mend.
fn print_rules(all: &[&Case], costs: &Costs) {
    eprintln!("\nWhat each rule costs: the chosen launch over the fastest one that the rule bars.");
    for rule in PruningRule::ALL {
        let calls = barred_by(rule, all, costs);
        let Some(worst) = calls.first().map(Barred::slowdown) else {
            eprintln!("{rule:?}: no call has timings of both");
            continue;
        };
        let losses = Vec::from_iter(calls.iter().filter(|call| call.slowdown() > NOTABLE));
        eprintln!(
            "{rule:?}: at most {worst:.2}, and over {NOTABLE} in {} of {} calls",
            losses.len(),
            calls.len()
        );
        for Barred { case, launch: (barred, least), chosen: (chosen, time) } in losses {
            eprintln!("  {}: {chosen} takes {time:.2} µs, {barred} {least:.2}", in_words(case));
        }
    }
}

fn print_case(case: &Case, costs: &Costs) {
    let chosen = case.chosen(costs).expect("its launches have served it");
    let chosen = match case.time_of(chosen) {
        Some(time) => format!("{chosen} takes {time:.2} µs"),
        None => format!("unjudged, since {chosen} has no timing"),
    };
    let (fastest, least) = case.fastest();
    eprintln!("{}: {chosen}, {fastest} {least:.2}", in_words(case));
}

fn print_slowdowns(contests: &[Case], seen: &[Option<f64>], left_out: &[Option<f64>]) {
    eprintln!("\nThe planner's launch over the fastest. Shapes are left out of the fit in {FOLDS} folds.");
    eprintln!("kind     calls  unjudged  fitted  left out   99 %  worst");
    let kinds = [Kind::Plain, Kind::Sorted, Kind::Indexer, Kind::Lengths, Kind::Options];
    for kind in kinds.map(Some).into_iter().chain([None]) {
        let of_kind = |slowdowns: &[Option<f64>]| {
            let of_kind =
                zip(contests, slowdowns).filter(|(case, _)| kind.is_none_or(|kind| case.kind() == kind));
            Vec::from_iter(of_kind.map(|(_, slowdown)| *slowdown))
        };
        let (Some(seen), Some(unseen)) = (Slowdowns::new(of_kind(seen)), Slowdowns::new(of_kind(left_out)))
        else {
            continue;
        };
        let name = kind.map_or("all".into(), |kind| format!("{kind:?}"));
        let calls = of_kind(left_out);
        let (calls, unjudged) = (calls.len(), calls.iter().filter(|slowdown| slowdown.is_none()).count());
        let Slowdowns { mean, percentile_99, worst, .. } = unseen;
        eprintln!(
            "{name:<8} {calls:>5}  {unjudged:>8}  {:>6.4}  {mean:>8.4}  {percentile_99:>5.3}  {worst:>5.3}",
            seen.mean
        );
    }
}

fn print_gaps(all: &[&Case]) {
    let coverage = Coverage::from_cases(all.iter().copied());
    let with_timings = |model| format!("{model:?} {}", coverage.timings(model));
    let lacking = Vec::from_iter(coverage.lacking().into_iter().map(with_timings));
    let lacking = if lacking.is_empty() { "none".into() } else { lacking.join(", ") };
    eprintln!("\nModels with fewer than {ENOUGH_TIMINGS} timings beside other launches: {lacking}.");
    eprintln!("The oldest timings that count, which a run of `fit-random` replaces:");
    for (commit, models) in oldest_commits(MEASURED).expect("the file holds rows") {
        eprintln!("  commit {commit}: {models:?}");
    }
    let useful = useful(all);
    let [modelled, incumbents] = [Source::Model, Source::Incumbent]
        .map(|source| useful.iter().filter(|case| case.source == source).count());
    eprintln!("{modelled} calls of `modelled.csv` and {incumbents} of `incumbents.csv` still count.");
}
