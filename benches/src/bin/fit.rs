//! Fits the planner's cost model to measurements: `fit FILE.csv …` prints how good its choices are, and the
//! model as the source text of a constant.

use cluster_topk_abi::plan::CostModel;
use cluster_topk_benches::fit::{Case, FOLDS, Kind, LIMITS, cross_validated, fit, mean_slowdown};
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
        None => "the choice was not measured".into(),
    };
    let (fastest, least) = case.fastest();
    let (kind, lengths) = (case.kind(), case.lengths.name());
    eprintln!("{kind:?}, {bits} bits, {rows} × {length}, {k}, {lengths}: {chosen}, {fastest} {least}");
}

fn print_means(cases: &[Case], fitted: CostModel) {
    let left_out = cross_validated(cases);
    eprintln!("\nThe planner's launch over the fastest, in the mean. Shapes are left out in {FOLDS} folds.");
    eprintln!("kind     calls  fitted  left out  unmeasured  limit");
    for kind in [Kind::Plain, Kind::Indexer, Kind::Lengths, Kind::Options] {
        let of_kind = Vec::from_iter(zip(cases, &left_out).filter(|(case, _)| case.kind() == kind));
        let seen = mean_slowdown(of_kind.iter().map(|(case, _)| case.slowdown(fitted)));
        let unseen = mean_slowdown(of_kind.iter().map(|(_, slowdown)| **slowdown));
        let unmeasured = of_kind.iter().filter(|(_, slowdown)| slowdown.is_none()).count();
        let limit = match LIMITS.iter().find(|(limited, _)| *limited == kind) {
            Some((_, limit)) if unseen <= *limit => format!("{limit} holds"),
            Some((_, limit)) => format!("{limit} IS MISSED"),
            None => "none".into(),
        };
        let (name, calls) = (format!("{kind:?}"), of_kind.len());
        eprintln!("{name:<8} {calls:>5}  {seen:>6.4}  {unseen:>8.4}  {unmeasured:>10}  {limit}");
    }
}
