//! Tests the fit of the cost model, and that the planner chooses the fastest measured launch or one close to
//! it.
//!
//! These tests must pass for any timings that the cost model can fit, so they do not depend on particular
//! choices. `abi/plans.txt` records those.

use cluster_topk_abi::plan::{Costs, Model, Planner, Problem, PruningRule, Term};
use cluster_topk_abi::selector::BackendOverride::Automatic;
use cluster_topk_benches::fit::{
    Case, Coverage, ENOUGH_CALLS, ENOUGH_TIMINGS, FixedCalls, Slowdowns, Source, barred_by, cases, contests,
    cross_validated, fit, fixed_shapes, models_of, oldest_commits, scheduled_calls, unexpired, useful,
    variant_of,
};
use cluster_topk_benches::options::Extra;
use cluster_topk_benches::results;
use cluster_topk_benches::shape::{Dtype, Shape};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use std::iter::zip;
use std::sync::LazyLock;

/// As `gpu-bench --fit` has it.
const MOST_KEYS: usize = 1 << 25;

static CASES: LazyLock<Vec<Case>> = LazyLock::new(cases);

fn measured_contests() -> Vec<Case> {
    contests(&Vec::from_iter(&*CASES))
}

fn cases_of(rows: &str) -> Vec<Case> {
    let file = format!("name,dtype,segments,length,k,distribution,lengths,microseconds\n{rows}");
    Case::from_rows(&results::read(file.as_bytes()).unwrap())
}

#[track_caller]
fn assert_within_limits(slowdowns: &[Option<f64>]) {
    let of_all = Slowdowns::new(slowdowns.iter().copied()).unwrap();
    assert!(of_all.are_within(Slowdowns::LIMITS), "{of_all:?}");
}

#[test]
fn the_limits_hold_on_the_measured_calls() {
    let contests = measured_contests();
    let slowdowns = Vec::from_iter(contests.iter().map(|case| case.slowdown(Costs::H200)));
    assert_within_limits(&slowdowns);
    assert!(Slowdowns::meet_limits(&contests, &slowdowns));
}

#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn the_limits_hold_on_shapes_that_are_left_out() {
    let contests = measured_contests();
    let slowdowns = cross_validated(&contests, &CASES);
    assert!(Slowdowns::meet_limits(&contests, &slowdowns), "{:?}", Slowdowns::new(slowdowns));
}

/// Each of these is too rare to show in the other figures.
#[test]
fn one_bad_choice_or_many_unjudged_ones_miss_the_limits() {
    let hold_with = |others: &[Option<f64>]| {
        Slowdowns::new([&[Some(1.0); 900], others].concat()).unwrap().are_within(Slowdowns::LIMITS)
    };
    assert!(hold_with(&[Some(1.99)]) && !hold_with(&[Some(2.0)]));
    assert!(hold_with(&[None; 100]) && !hold_with(&[None; 101]));
}

/// A plan prints its estimate, so that must be a true time.
#[test]
fn most_chosen_launches_are_estimated_within_a_third() {
    let error = |case: &Case| {
        let variant = case.chosen(Costs::H200)?;
        Some((case.microseconds(&case.estimate(variant)?, Costs::H200)? / case.time_of(variant)? - 1.0).abs())
    };
    let errors = Vec::from_iter(CASES.iter().filter(|case| case.compares_launches()).filter_map(error));
    let large = errors.iter().filter(|&&error| error >= 1.0 / 3.0).count();
    assert!(errors.len() >= 200 && 20 * large <= errors.len(), "{large} of {}", errors.len());
}

/// The limits cannot judge a choice that has no timing. But if even its estimate is far above what a rival was
/// measured to take, the model has misjudged that rival.
#[test]
fn no_untimed_choice_is_estimated_far_above_a_timed_rival() {
    let excess = |case: &Case| {
        let case = case.clone().among_rivals();
        let chosen = case.chosen(Costs::H200).filter(|&chosen| case.time_of(chosen).is_none())?;
        let estimate = case.microseconds(&case.estimate(chosen)?, Costs::H200)?;
        let ratio = estimate / case.measured.iter().map(|&(_, time)| time).min_by(f64::total_cmp)?;
        (ratio >= Slowdowns::LIMITS.worst).then(|| format!("{ratio:.2}: {chosen:?} for {case:?}"))
    };
    let misjudged = Vec::from_iter(CASES.iter().filter_map(excess));
    assert!(misjudged.is_empty(), "{}", misjudged.join("\n"));
}

/// Timings and model have not been changed without `cargo xtask plan fit`.
#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn the_model_is_the_fitted_one() {
    assert!(fit(&Vec::from_iter(&*CASES)) == *Costs::H200);
}

/// So the fit judges the planner, and not a likeness of it.
#[test]
fn a_case_chooses_as_the_planner_does() {
    for case in measured_contests() {
        let planned = Planner::H200.choose(&case.problem, Automatic, u64::MAX).unwrap();
        assert_eq!(case.chosen(Costs::H200), Some(planned.variant), "{case:?}");
    }
}

/// A model without timings would cost nothing.
#[test]
fn every_model_has_timings() {
    let timed = CASES.iter().filter(|case| case.source != Source::Incumbent);
    let models = Vec::from_iter(timed.flat_map(models_of));
    for model in Model::ALL {
        assert!(models.iter().filter(|&one| one == model).count() >= 5, "{model:?}");
    }
}

/// The first calls of a run that has no earlier timings, as a GPU with these coefficients would time them.
fn run_of(seed: u64, calls: usize, costs: &Costs) -> Vec<Case> {
    let calls = scheduled_calls(seed, MOST_KEYS, Coverage::from_cases([])).take(calls);
    calls.flat_map(|call| call.cases(costs)).collect()
}

/// Only one random call in fifty reaches the rarest model, so without the schedule it takes thousands.
#[test]
fn the_first_random_calls_serve_every_model() {
    assert_eq!(Coverage::from_cases(&run_of(1, 600, Costs::H200)).lacking(), []);
}

#[test]
fn a_run_begins_with_the_model_that_has_the_fewest_timings() {
    let reaches = |case: &Case, model| models_of(case).any(|one| one == model);
    let earlier = run_of(1, 60, Costs::H200);
    for (seed, model) in zip(2.., [Model::GridKthKey, Model::Network, Model::Subwarp]) {
        let coverage = Coverage::from_cases(earlier.iter().filter(|case| !reaches(case, model)));
        let fewest = Model::ALL.iter().copied().min_by_key(|&one| coverage.timings(one)).unwrap();
        let first = scheduled_calls(seed, MOST_KEYS, coverage).next().unwrap();
        assert!(first.cases(Costs::H200).any(|case| reaches(&case, fewest)), "{fewest:?}");
    }
}

/// The older timings are plenty, but may be those of replaced kernels.
#[test]
fn one_run_lets_the_older_rows_of_every_model_expire() {
    let earlier = run_of(1, 500, Costs::H200);
    let calls = scheduled_calls(2, MOST_KEYS, Coverage::from_cases(&earlier)).take(600);
    let run = Vec::from_iter(calls.flat_map(|call| call.cases(Costs::H200)).filter(Case::compares_launches));
    let models = Vec::from_iter(run.iter().map(|case| Vec::from_iter(models_of(case))));
    for model in Model::ALL {
        let timings = models.iter().flatten().filter(|&one| one == model).count();
        let calls = models.iter().filter(|for_call| for_call.contains(model)).count();
        assert!(timings >= ENOUGH_TIMINGS && calls >= ENOUGH_CALLS, "{model:?}: {timings} in {calls} calls");
    }
}

/// A launch runs up to 13 times for its check and its time, and counts as hung after 10 s.
#[test]
fn no_launch_that_a_run_times_comes_near_the_limit_of_a_hang() {
    let run = run_of(6, 1000, Costs::H200);
    for case in run.iter().filter(|case| !case.measured.is_empty()) {
        assert!(case.measured.iter().all(|&(_, microseconds)| microseconds < 300_000.0), "{case:?}");
        assert!(case.chosen(Costs::H200).is_some_and(|chosen| case.time_of(chosen).is_some()), "{case:?}");
    }
    assert!(run.iter().any(|case| !case.hopeless().is_empty()));
}

#[test]
fn the_first_third_of_the_fixed_shapes_is_like_the_whole() {
    let shares = |shapes: &[Shape]| {
        let kinds: [fn(&Shape) -> bool; 4] = [
            |shape| shape.dtype == Dtype::F32,
            |shape| shape.segments > 32,
            |shape| shape.length > 32_768,
            |shape| shape.k > 1024,
        ];
        kinds.map(|is| shapes.iter().filter(|shape| is(shape)).count() as f64 / shapes.len() as f64)
    };
    for calls in [FixedCalls::Plain, FixedCalls::Options] {
        // One order may be unlucky.
        let orders = Vec::from_iter((0..8).map(|seed| calls.shapes(seed)));
        let first = Vec::from_iter(orders.iter().flat_map(|shapes| &shapes[..shapes.len() / 3]).copied());
        for (of_first, of_all) in zip(shares(&first), shares(&orders[0])) {
            assert!((of_first - of_all).abs() < 0.1, "{calls:?}: {of_first} against {of_all}");
        }
        assert!(orders[0] == calls.shapes(0) && orders[0] != orders[1]);
    }
}

/// Another GPU: each model takes 0.7 to 1.4 times as long.
fn other_costs(random: &mut Xoshiro256PlusPlus) -> Costs {
    let mut costs = Costs::H200.clone();
    for coefficients in &mut costs.models {
        let factor = random.random_range(0.7..=1.4);
        let times = zip(Term::ALL, coefficients).filter(|(term, _)| !term.is_factor());
        times.for_each(|(_, time)| *time *= factor);
    }
    costs
}

/// The fit also has the single launches and all that no GPU has timed, none of which is true of that GPU.
#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn one_run_finds_the_costs_of_another_gpu() {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(1);
    let costs = other_costs(&mut random);
    let mut run = run_of(1, 600, &costs);
    for (_, time) in run.iter_mut().flat_map(|case| &mut case.measured) {
        *time *= random.random_range(0.97..=1.03);
    }
    let all = Vec::from_iter(CASES.iter().filter(|case| !case.compares_launches()).chain(&run));
    assert!(useful(&all).iter().all(|case| case.source == Source::Gpu));
    let fitted = fit(&all);

    let unseen = run_of(2, 400, &costs);
    let unseen = contests(&Vec::from_iter(&unseen));
    let slowdowns = |costs| Vec::from_iter(unseen.iter().map(|case| case.slowdown(costs)));
    assert_within_limits(&slowdowns(&fitted));
    assert!(
        !Slowdowns::new(slowdowns(Costs::H200)).unwrap().are_within(Slowdowns::LIMITS),
        "the GPUs are alike"
    );
}

#[test]
fn an_incumbent_that_a_contest_has_timed_does_not_count() {
    let contest = cases_of(
        "ours-pairs-nondet-sampled-cluster-w1,f64,128,32768,2048,normal,full,29.2
ours-pairs-nondet-cluster-radix-w1,f64,128,32768,2048,normal,full,23.7",
    );
    let of = |source, row| Case { source, ..cases_of(row).remove(0) };
    let modelled = of(Source::Model, "ours-pairs-nondet-network,f32,9,16,8,normal,full,2");
    let incumbent_counts = |row| {
        let incumbent = of(Source::Incumbent, row);
        useful(&[&contest[0], &modelled, &incumbent]).iter().any(|case| case.source == Source::Incumbent)
    };
    assert!(!incumbent_counts("ours-pairs-nondet-sampled-cluster-w1,f64,128,32768,2048,normal,full,NaN"));
    assert!(incumbent_counts("ours-pairs-nondet-warp,f32,9,128,8,normal,full,NaN"));
}

/// The incumbents are of other calls, but the same coefficients serve those.
#[test]
fn a_measurement_beats_many_incumbents() {
    let contest = cases_of(
        "ours-pairs-nondet-warp,f32,9,64,8,normal,full,10
ours-pairs-nondet-network,f32,9,64,8,normal,full,11",
    );
    let of = |source, row: &str| Case { source, ..cases_of(row).remove(0) };
    let incumbent =
        |rows| of(Source::Incumbent, &format!("ours-pairs-nondet-network,f32,{rows},64,8,normal,full,NaN"));
    let incumbents = Vec::from_iter((10..40).map(incumbent));
    // The other rivals are far behind.
    let mut modelled = Case { source: Source::Model, ..contest[0].timed_by(Costs::H200) };
    modelled
        .measured
        .iter_mut()
        .for_each(|(variant, time)| *time = contest[0].time_of(*variant).unwrap_or(100.0));
    let fitted = fit(&Vec::from_iter(contest.iter().chain(&incumbents).chain([&modelled])));
    assert_eq!(contest[0].slowdown(&fitted), Some(1.0));
}

#[test]
fn single_launches_do_not_outweigh_contests() {
    let contest = |rows: usize| {
        cases_of(&format!(
            "ours-pairs-nondet-warp,f32,{rows},64,8,normal,full,10
ours-pairs-nondet-network,f32,{rows},64,8,normal,full,12"
        ))
    };
    let contests = Vec::from_iter((1..=ENOUGH_TIMINGS).flat_map(contest));
    let of_older_kernel = |case: &Case| Case { measured: vec![(case.measured[0].0, 20.0)], ..case.clone() };
    let singles = Vec::from_iter(contests.iter().map(of_older_kernel));
    let fitted = fit(&Vec::from_iter(contests.iter().chain(singles.iter().cycle().take(30 * singles.len()))));
    for case in &contests {
        let estimate = case.microseconds(&case.estimate(case.fastest().0).unwrap(), &fitted).unwrap();
        assert!(estimate < 12.0, "{estimate}: {case:?}");
    }
}

#[test]
fn the_later_timing_of_a_launch_counts() {
    let cases = cases_of(
        "ours-pairs-smaller-warp,f16,9,64,8,normal,full,1
ours-pairs-smaller-warp,bf16,9,64,8,normal,full,2",
    );
    assert_eq!((cases.len(), cases[0].measured.len(), cases[0].fastest().1), (1, 1, 2.0));
}

#[test]
fn a_launch_is_held_against_the_best_one_for_both_kinds_of_lengths() {
    let cases = cases_of(
        "ours-index-nondet-serving-t256+pages+fill,f32,1,4096,512,normal,full-on-device,1
ours-index-nondet-serving-t256+pages+fill,f32,1,4096,512,normal,mixed,16
ours-index-nondet-serving-t512+pages+fill,f32,1,4096,512,normal,full-on-device,4
ours-index-nondet-serving-t512+pages+fill,f32,1,4096,512,normal,mixed,1",
    );
    let [both] = &contests(&Vec::from_iter(&cases))[..] else { panic!("{cases:?}") };
    assert_eq!(Vec::from_iter(both.measured.iter().map(|&(_, time)| time)), [4.0, 2.0]);
    assert_eq!(contests(&[&cases[0]])[0].measured, cases[0].measured);
}

/// So few rows are no prefill.
const WITH_A_BARRED_LAUNCH: &str = "ours-pairs-nondet-prefill-t64,f32,8,4096,512,normal,full,2
ours-pairs-nondet-serving-t512,f32,8,4096,512,normal,full,6
";

#[test]
fn a_launch_that_a_rule_bars_is_in_no_contest() {
    let with_one_rival = &cases_of(WITH_A_BARRED_LAUNCH)[0];
    assert!(!with_one_rival.is_contest() && contests(&[with_one_rival]).is_empty());

    let rival = "ours-pairs-nondet-serving-t256,f32,8,4096,512,normal,full,7";
    let with_two = &cases_of(&format!("{WITH_A_BARRED_LAUNCH}{rival}"))[0];
    let [contest] = &contests(&[with_two])[..] else { panic!("{with_two:?}") };
    assert!(with_two.is_contest() && contest.measured == with_two.measured[1..]);
}

#[test]
fn a_rule_costs_the_time_of_the_choice_over_that_of_the_launch_which_it_bars() {
    let mut case = cases_of(WITH_A_BARRED_LAUNCH).remove(0);
    case.measured[1].0 = case.chosen(Costs::H200).unwrap();
    for rule in PruningRule::ALL {
        let costs = Vec::from_iter(barred_by(rule, &[&case], Costs::H200).iter().map(|one| one.slowdown()));
        assert_eq!(costs, if rule == PruningRule::NotPrefillShaped { &[3.0][..] } else { &[] }, "{rule:?}");
    }
}

/// So the fit tells what every rule costs.
#[test]
fn a_rule_bars_each_launch_that_is_no_rival() {
    for case in run_of(1, 60, Costs::H200) {
        let rivals = Vec::from_iter(case.rivals().map(|(variant, _)| variant));
        for &(variant, _) in &case.measured {
            let rule = Planner::H200.pruning_rule(variant, &case.problem);
            assert_eq!(rule.is_none(), rivals.contains(&variant), "{variant}: {case:?}");
        }
    }
}

/// A section of `h200.csv` with these launches of calls with so many rows.
fn section(commit: &str, launches: &[&str], rows: std::ops::Range<usize>, [length, k]: [usize; 2]) -> String {
    let row = |rows, launch| format!("ours-pairs-nondet-{launch},f32,{rows},{length},{k},normal,full,5\n");
    let rows = rows.flat_map(|rows| launches.iter().map(move |launch| row(rows, launch)));
    format!("# machine: H200\n# commit: {commit}\n{}", String::from_iter(rows))
}

/// What counts of the first call in these sections.
fn left_of_first_call(sections: &[&str]) -> (Source, Vec<String>) {
    let file =
        format!("name,dtype,segments,length,k,distribution,lengths,microseconds\n{}", sections.concat());
    let case = unexpired(&file).unwrap().remove(0);
    (case.source, case.measured.iter().map(|(variant, _)| variant.to_string()).collect())
}

#[test]
fn the_rows_of_a_model_expire_once_later_commits_have_timed_it_well_enough() {
    let old = &section("a", &["network", "block", "sort"], 1..2, [64, 8]);
    let new = |commit, rows| section(commit, &["network", "warp"], rows, [64, 8]);
    let whole = (Source::Gpu, ["network", "block", "sort"].map(String::from).to_vec());
    let remnant = (Source::Remnant, whole.1[1..].to_vec());
    let end = 2 + ENOUGH_TIMINGS;
    assert_eq!(left_of_first_call(&[old, &new("b", 2..end)]), remnant);
    assert_eq!(left_of_first_call(&[old, &new("b", 2..50), &new("c", 50..end)]), remnant);
    assert_eq!(left_of_first_call(&[old, &new("b", 3..end)]), whole);
    assert_eq!(left_of_first_call(&[old, &new("a", 2..end)]), whole);
    assert_eq!(left_of_first_call(&[old, &section("b", &["network"], 2..end, [64, 8])]), whole);
}

#[test]
fn a_model_rests_on_the_oldest_commit_that_later_ones_have_not_replaced() {
    let old = section("a", &["network", "subwarp"], 1..2, [64, 8]);
    let oldest = |rows| {
        let new = section("b", &["network", "block"], rows, [64, 8]);
        let file = format!("name,dtype,segments,length,k,distribution,lengths,microseconds\n{old}{new}");
        let commits = oldest_commits(&file).unwrap();
        [Model::Network, Model::Subwarp].map(|model| {
            String::from_iter(
                commits.iter().filter(|(_, all)| all.contains(&model)).map(|(commit, _)| *commit),
            )
        })
    };
    assert_eq!(oldest(2..1 + ENOUGH_TIMINGS), ["a", "a"]);
    assert_eq!(oldest(2..2 + ENOUGH_TIMINGS), ["b", "a"]);
}

#[test]
fn many_timings_of_a_few_calls_let_no_row_expire() {
    let widths = ["sampled-cluster-w1", "sampled-cluster-w2", "sampled-cluster-w4", "sampled-cluster-w8"];
    let old = &section("a", &[widths[0], "cluster-radix-w1"], 1..2, [65_536, 8]);
    let left = |calls| left_of_first_call(&[old, &section("b", &widths, 2..2 + calls, [65_536, 8])]).1.len();
    assert!(widths.len() * (ENOUGH_CALLS - 1) >= ENOUGH_TIMINGS);
    assert_eq!([ENOUGH_CALLS - 1, ENOUGH_CALLS].map(left), [2, 1]);
}

/// A family may be newer than the measurements, or gone.
#[test]
fn a_choice_without_a_timing_is_unjudged() {
    let cases = cases_of(
        "ours-pairs-nondet-unknown,f32,8,1048576,1024,normal,full,1
ours-pairs-nondet-serving-t256,f32,8,1048576,1024,normal,full,2",
    );
    assert_eq!(cases[0].measured.len(), 1);
    let mut case = cases[0].timed_by(Costs::H200);
    assert!(case.slowdown(Costs::H200).is_some());
    let chosen = case.chosen(Costs::H200).unwrap();
    case.measured.retain(|&(variant, _)| variant != chosen);
    assert_eq!((case.chosen(Costs::H200), case.slowdown(Costs::H200)), (Some(chosen), None));
}

/// What `gpu-bench --fit` writes is read as the same launch, and it measures the shapes of all cases again.
#[test]
fn measurements_can_be_repeated() {
    // Only random calls have such indices, and other ones are drawn in their place.
    let cases =
        Vec::from_iter(measured_contests().into_iter().filter(|case| !case.options.has(Extra::WideIndices)));
    let numbers = |shape: Shape| {
        [
            shape.segments,
            shape.length,
            shape.k,
            shape.dtype.name()[1..].trim_start_matches('f').parse().unwrap(),
        ]
        .map(|number| number as u64)
    };
    let shapes = Vec::from_iter(fixed_shapes().into_iter().map(numbers));
    for Problem { num_segments, max_segment_size, max_k, key_width, .. } in
        cases.iter().map(|case| case.problem)
    {
        assert!(shapes.contains(&[num_segments, max_segment_size, max_k, key_width.bits().into()]));
    }
    for &(choice, _) in cases.iter().flat_map(|case| &case.measured) {
        assert_eq!(variant_of(&format!("ours-pairs-nondet-{choice}")), Some(choice));
    }
}
