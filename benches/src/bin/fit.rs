//! Fits the planner's cost model to measurements: `fit FILE.csv …` prints how good its choices are, and the
//! model as the source text of a constant.

use cluster_topk_abi::plan::CostModel;
use cluster_topk_benches::fit::{Case, fit};
use cluster_topk_benches::results::{self, grouped};
use std::error::Error;
use std::fs::File;

fn main() -> Result<(), Box<dyn Error>> {
    let mut rows = Vec::new();
    for file in std::env::args().skip(1) {
        rows.extend(results::read(File::open(file)?)?);
    }
    let cases = Case::all(&rows);
    let fitted = fit(&cases, CostModel::H200);
    for case in &cases {
        let of = |costs| {
            let regret = match case.regret(costs) {
                Some(regret) => format!("{:.1} % above the fastest", 100.0 * regret),
                None => "not measured".into(),
            };
            let staging = case.regret_of_staging(costs).filter(|&regret| regret > 0.0);
            let staging = staging
                .map_or(String::new(), |regret| format!(" ({:.1} % without reading once)", 100.0 * regret));
            format!(
                "{}, {regret}{staging}, estimates over times {:.2?}",
                case.choice(costs),
                case.ratios(costs)
            )
        };
        let [segments, length, k] =
            [case.demand.num_segments, case.demand.max_segment_size, case.demand.max_k]
                .map(|n| grouped(n as usize));
        let (before, after) = (of(CostModel::H200), of(fitted));
        let after = if after == before { String::new() } else { format!("; fitted: {after}") };
        eprintln!("{segments} × {length}, {k}: {before}{after}");
    }
    println!("{fitted:#?}");
    Ok(())
}
