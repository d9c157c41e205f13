//! The planner chooses what was measured to be the fastest, or nearly so.

use cluster_topk_abi::policy::{CostModel, FilterCosts};
use cluster_topk_benches::fit::{Case, Choice, fit};
use cluster_topk_benches::results;

fn cases() -> Vec<Case> {
    let files = [&include_bytes!("../fit/h200.csv")[..], include_bytes!("../fit/h200-read-once.csv")];
    Case::all(&files.map(|file| results::read(file).unwrap()).concat())
}

/// The most that the planner's choice may take longer than the fastest, where both were measured.
const TOLERATED: f64 = 0.03;

/// The regrets under the default policy, and under one without the kernels that read each key once.
fn regrets(case: &Case, costs: CostModel) -> impl Iterator<Item = f64> {
    [case.regret(costs), case.regret_of_staging(costs)].into_iter().flatten()
}

#[test]
fn the_planner_chooses_well() {
    let mut judged = 0;
    for case in &cases() {
        for regret in regrets(case, CostModel::H200) {
            assert!(
                regret <= TOLERATED,
                "{:?} takes {regret} longer: {case:?}",
                case.choice(CostModel::H200)
            );
            judged += 1;
        }
    }
    assert!(judged >= 120, "{judged} choices were measured");
}

/// These kernels were measured as the planner launched them. It still does, and estimates their times within a third.
#[test]
fn kernels_that_read_once_are_chosen_where_they_were_measured() {
    for case in cases() {
        let is_staging = |choice: &Choice| matches!(choice, Choice::Grid | Choice::Cluster { .. });
        let Some(&measured) = case.measured.iter().find(|(choice, _)| !is_staging(choice)) else { continue };
        assert_eq!(case.choice(CostModel::H200), measured.0, "{case:?}");
        let ratios = Case { measured: vec![measured], ..case.clone() }.ratios(CostModel::H200);
        assert_eq!(ratios.len(), usize::from(measured.0 != Choice::Tile), "{case:?}");
        assert!(ratios.iter().all(|ratio| (ratio - 1.0).abs() < 1.0 / 3.0), "{ratios:?}: {case:?}");
    }
}

/// Measurements and model have not been changed without `cargo xtask plan fit`.
#[test]
fn the_model_is_the_fitted_one() {
    assert_eq!(fit(&cases(), CostModel::H200), CostModel::H200);
}

/// The search finds a way back from a model that is wrong.
#[test]
fn a_wrong_model_gets_better() {
    let cases = cases();
    let worst = |costs| cases.iter().flat_map(|case| regrets(case, costs)).max_by(f64::total_cmp).unwrap();
    let filter = FilterCosts { fixed: 100_000, ..CostModel::H200.filter };
    for wrong in
        [CostModel { grid_wave: 100_000, ..CostModel::H200 }, CostModel { filter, ..CostModel::H200 }]
    {
        assert!(worst(wrong) > 0.2);
        let fitted = fit(&cases, wrong);
        assert!(worst(fitted) <= TOLERATED, "{} with {fitted:?}", worst(fitted));
    }
}
