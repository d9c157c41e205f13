//! Fits the planner's coefficients to the timings in `benches/fit`. It prints the coefficients as source
//! text, and to the standard error how well the planner then chooses.

use cluster_topk_abi::plan::Costs;
use cluster_topk_benches::fit::{
    ANY_LENGTHS_LIMITS, Case, FOLDS, Kind, LIMITS, LIMITS_OF_ALL, Slowdowns, Source, cases, cross_validated,
    fit, for_any_lengths, leads, source_text, useful,
};
use cluster_topk_benches::results::grouped;
use std::iter::zip;

/// A call is listed if its choice takes so many times as long as the fastest launch, and a variant if it is
/// nowhere so far ahead.
const NOTABLE: f64 = 1.05;

fn main() {
    let cases = cases();
    let all = Vec::from_iter(&cases);
    let fitted = fit(&all);
    let contests = Vec::from_iter(cases.iter().filter(|case| case.is_contest()));
    let seen = Vec::from_iter(contests.iter().map(|case| case.slowdown(&fitted)));
    for (case, _) in
        zip(&contests, &seen).filter(|(_, slowdown)| slowdown.is_none_or(|ratio| ratio > NOTABLE))
    {
        print_case(case, &fitted);
    }
    eprintln!("\nVariants that are nowhere {NOTABLE} times as fast as all others:");
    for (variant, calls, lead) in leads(&contests).into_iter().filter(|&(.., lead)| lead <= NOTABLE) {
        eprintln!("{variant}: at most {lead:.2} in {calls} calls");
    }
    print_slowdowns(&contests, &seen, &cross_validated(&contests, &cases));
    let modelled = useful(&all).into_iter().filter(|case| case.source == Source::Model).count();
    eprintln!("\n{modelled} calls of `modelled.csv` still count. The others can go.");
    print!("{}", source_text(&fitted));
}

fn print_case(case: &Case, costs: &Costs) {
    let [bits, length, rows, k] = case.shape().map(|number| grouped(number as usize));
    let chosen = case.chosen(costs).expect("its launches have served it");
    let chosen = match case.time_of(chosen) {
        Some(time) => format!("{chosen} takes {time} µs"),
        None => format!("unjudged, since {chosen} has no timing"),
    };
    let (fastest, least) = case.fastest();
    let (kind, lengths) = (case.kind(), case.lengths.name());
    eprintln!("{kind:?}, {bits} bits, {rows} × {length}, {k}, {lengths}: {chosen}, {fastest} {least}");
}

fn print_slowdowns(contests: &[&Case], seen: &[Option<f64>], left_out: &[Option<f64>]) {
    eprintln!("\nThe planner's launch over the fastest. Shapes are left out of the fit in {FOLDS} folds.");
    eprintln!("kind     calls  unjudged  fitted  left out   99 %  worst  limits");
    let kinds = [Kind::Plain, Kind::Sorted, Kind::Indexer, Kind::Lengths, Kind::Options];
    for kind in kinds.map(Some).into_iter().chain([None]) {
        let of_kind = |slowdowns: &[Option<f64>]| {
            let of_kind =
                zip(contests, slowdowns).filter(|(case, _)| kind.is_none_or(|kind| case.kind() == kind));
            Vec::from_iter(of_kind.map(|(_, slowdown)| *slowdown))
        };
        let (Some(seen), Some(unseen)) = (Slowdowns::of(of_kind(seen)), Slowdowns::of(of_kind(left_out)))
        else {
            continue;
        };
        let holds = match kind {
            Some(kind) => {
                LIMITS.iter().find(|(limited, _)| *limited == kind).map(|&(_, most)| unseen.mean <= most)
            }
            None => Some(unseen.are_within(LIMITS_OF_ALL)),
        };
        let verdict = holds.map_or("none", |holds| if holds { "hold" } else { "ARE MISSED" });
        let name = kind.map_or("all".into(), |kind| format!("{kind:?}"));
        let calls = of_kind(left_out);
        let (calls, unjudged) = (calls.len(), calls.iter().filter(|slowdown| slowdown.is_none()).count());
        let Slowdowns { mean, of_99_percent, worst } = unseen;
        eprintln!(
            "{name:<8} {calls:>5}  {unjudged:>8}  {:>6.4}  {mean:>8.4}  {of_99_percent:>5.3}  {worst:>5.3}  {verdict}",
            seen.mean
        );
    }
    let [most_mean, most] = ANY_LENGTHS_LIMITS;
    eprintln!("\nThe paged indexer's launch over the best for any lengths. Limits: {most_mean} and {most}.");
    for (name, slowdowns) in [("fitted", seen), ("left out", left_out)] {
        if let Some(Slowdowns { mean, worst, .. }) = Slowdowns::of(for_any_lengths(contests, slowdowns)) {
            eprintln!("{name:<8} mean {mean:.4}, worst {worst:.4}");
        }
    }
}
