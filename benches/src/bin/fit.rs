//! Fits the planner's cost model to measurements: `fit FILE.csv …` prints how good its choices are, and the
//! model as the source text of a constant.

use cluster_topk_abi::plan::CostModel;
use cluster_topk_benches::fit::{
    ANY_LENGTHS_LIMITS, Case, FOLDS, Kind, LIMITS, cross_validated, fit, for_any_lengths, mean_slowdown,
};
use cluster_topk_benches::results::{self, grouped};
use std::error::Error;
use std::fs::File;
use std::iter::zip;

/// A call is listed if its choice takes so many times as long as the fastest launch.
const NOTABLE: f64 = 1.05;

fn main() -> Result<(), Box<dyn Error>> {
    let mut rows = Vec::new();
    for file in std::env::args().skip(1) {
        rows.extend(results::read(File::open(file)?)?);
    }
    let cases = Case::all(&rows);
    let fitted = fit(&cases, CostModel::H200);
    for case in cases.iter().filter(|case| case.slowdown(fitted).is_none_or(|ratio| ratio > NOTABLE)) {
        print_case(case, fitted);
    }
    print_means(&cases, fitted);
    println!("{fitted:#?}");
    Ok(())
}

fn print_case(case: &Case, costs: CostModel) {
    let [bits, length, rows, k] = case.shape().map(|number| grouped(number as usize));
    let chosen = match case.choice(costs) {
        Some((variant, time)) => format!("{variant} takes {time} µs"),
        None => format!("unjudged, since {} was not measured", case.chosen(costs).expect("it is served")),
    };
    let (fastest, least) = case.fastest();
    let (kind, lengths) = (case.kind(), case.lengths.name());
    eprintln!("{kind:?}, {bits} bits, {rows} × {length}, {k}, {lengths}: {chosen}, {fastest} {least}");
}

fn print_means(cases: &[Case], fitted: CostModel) {
    let left_out = cross_validated(cases);
    eprintln!("\nThe planner's launch over the fastest, in the mean. Shapes are left out in {FOLDS} folds.");
    eprintln!("kind     calls  fitted  left out    unjudged  limit");
    for kind in [Kind::Plain, Kind::Sorted, Kind::Indexer, Kind::Lengths, Kind::Options] {
        let of_kind = Vec::from_iter(zip(cases, &left_out).filter(|(case, _)| case.kind() == kind));
        let seen = mean_slowdown(of_kind.iter().map(|(case, _)| case.slowdown(fitted)));
        let unseen = mean_slowdown(of_kind.iter().map(|(_, slowdown)| **slowdown));
        let unjudged = of_kind.iter().filter(|(_, slowdown)| slowdown.is_none()).count();
        let limit = match LIMITS.iter().find(|(limited, _)| *limited == kind) {
            Some((_, limit)) if unseen <= *limit => format!("{limit} holds"),
            Some((_, limit)) => format!("{limit} IS MISSED"),
            None => "none".into(),
        };
        let (name, calls) = (format!("{kind:?}"), of_kind.len());
        eprintln!("{name:<8} {calls:>5}  {seen:>6.4}  {unseen:>8.4}  {unjudged:>10}  {limit}");
    }
    let [most_mean, most] = ANY_LENGTHS_LIMITS;
    eprintln!("\nThe paged indexer's launch over the best for any lengths. Limits: {most_mean} and {most}.");
    let seen = Vec::from_iter(cases.iter().map(|case| case.slowdown(fitted)));
    for (name, slowdowns) in [("fitted", seen), ("left out", left_out)] {
        let of_shapes = for_any_lengths(cases, &slowdowns);
        let worst = of_shapes.iter().flatten().copied().max_by(f64::total_cmp).unwrap_or(f64::NAN);
        eprintln!("{name:<8} mean {:.4}, worst {worst:.4}", mean_slowdown(of_shapes));
    }
}
