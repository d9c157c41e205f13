//! The planner chooses what was measured to be the fastest, or nearly so.

use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{Costs, Demand, Family, Form, Model, Planner, Variant};
use cluster_topk_abi::selector::BackendOverride::Automatic;
use cluster_topk_benches::fit::{
    ANY_LENGTHS_LIMITS, Case, Kind, LIMITS, LIMITS_OF_ALL, Slowdowns, Source, cases, cross_validated, fit,
    fixed_shapes, for_any_lengths, measurements, models_of, useful, variant_of,
};
use cluster_topk_benches::lengths::Lengths;
use cluster_topk_benches::results;
use cluster_topk_benches::shape::Shape;
use std::iter::zip;
use std::sync::LazyLock;

static CASES: LazyLock<Vec<Case>> = LazyLock::new(cases);

fn contests() -> Vec<&'static Case> {
    CASES.iter().filter(|case| case.is_contest()).collect()
}

fn contests_of(kind: Kind) -> Vec<&'static Case> {
    contests().into_iter().filter(|case| case.kind() == kind).collect()
}

/// Those whose choice has a timing.
fn judged(kind: Kind) -> Vec<&'static Case> {
    contests_of(kind).into_iter().filter(|case| case.slowdown(Costs::H200).is_some()).collect()
}

#[track_caller]
fn slowdown(case: &Case) -> f64 {
    case.slowdown(Costs::H200).unwrap_or_else(|| panic!("the choice was not measured: {case:?}"))
}

fn mean(slowdowns: impl IntoIterator<Item = Option<f64>>) -> f64 {
    Slowdowns::of(slowdowns).unwrap().mean
}

/// The estimate of the chosen launch over its time.
fn ratio_of_choice(case: &Case) -> Option<f64> {
    let variant = case.chosen(Costs::H200)?;
    Some(case.microseconds(&case.estimate(variant)?, Costs::H200)? / case.time_of(variant)?)
}

#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn the_limits_hold_on_shapes_that_are_left_out() {
    let contests = contests();
    let slowdowns = cross_validated(&contests, &CASES);
    let of_all = Slowdowns::of(slowdowns.iter().copied()).unwrap();
    assert!(of_all.are_within(LIMITS_OF_ALL), "{of_all:?}");
    for (kind, limit) in LIMITS {
        let of_kind = zip(&contests, &slowdowns).filter(|(case, _)| case.kind() == kind);
        let of_kind = Vec::from_iter(of_kind.map(|(_, slowdown)| *slowdown));
        let least_calls = if kind == Kind::Sorted { 30 } else { 75 };
        assert!(of_kind.iter().flatten().count() >= least_calls, "{kind:?}: {of_kind:?}");
        let mean = mean(of_kind);
        assert!(mean <= limit, "{kind:?}: {mean}");
    }
    assert_limits_for_any_lengths(&contests, &slowdowns);
}

/// So the fit judges the planner, and not a likeness of it.
#[test]
fn a_case_chooses_as_the_planner_does() {
    for case in contests() {
        let planned = Planner::H200.choose(&case.demand, Automatic, u64::MAX).unwrap();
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

#[test]
fn timings_of_a_gpu_replace_modelled_ones_and_incumbents() {
    let as_if_measured = |case: &Case| {
        let measured = case.measured.repeat(100);
        Case { source: Source::Gpu, measured, ..case.clone() }
    };
    let run = Vec::from_iter(CASES.iter().filter(|case| case.source == Source::Model).map(as_if_measured));
    let has = |cases: &[&Case], source| cases.iter().any(|case| case.source == source);
    let (before, after) =
        (useful(&Vec::from_iter(&*CASES)), useful(&Vec::from_iter(CASES.iter().chain(&run))));
    assert!(has(&before, Source::Model) && has(&before, Source::Incumbent));
    assert!(!has(&after, Source::Model) && !has(&after, Source::Incumbent));
}

#[track_caller]
fn assert_limits_for_any_lengths(cases: &[&Case], slowdowns: &[Option<f64>]) {
    let [most_mean, most] = ANY_LENGTHS_LIMITS;
    let of_shapes = for_any_lengths(cases, slowdowns);
    assert!(of_shapes.iter().flatten().count() >= 29, "{of_shapes:?}");
    assert!(of_shapes.iter().flatten().all(|&one| one <= most), "{of_shapes:?}");
    assert!(mean(of_shapes.iter().copied()) <= most_mean, "{of_shapes:?}");
}

#[test]
fn the_paged_indexer_gets_nearly_the_best_launch_for_any_lengths() {
    let cases = contests_of(Kind::Indexer);
    let slowdowns = Vec::from_iter(cases.iter().map(|case| case.slowdown(Costs::H200)));
    assert_limits_for_any_lengths(&cases, &slowdowns);
}

#[test]
fn a_launch_is_held_against_the_best_one_for_both_kinds_of_lengths() {
    let rows = "\
name,dtype,segments,length,k,distribution,lengths,microseconds
ours-index-nondet-serving-t256+pages+fill,f32,1,4096,512,normal,full-on-device,1
ours-index-nondet-serving-t256+pages+fill,f32,1,4096,512,normal,mixed,16
ours-index-nondet-serving-t512+pages+fill,f32,1,4096,512,normal,full-on-device,4
ours-index-nondet-serving-t512+pages+fill,f32,1,4096,512,normal,mixed,1
";
    let cases = Case::all(&results::read(rows.as_bytes()).unwrap());
    let cases = Vec::from_iter(&cases);
    assert_eq!(for_any_lengths(&cases, &[Some(1.0), Some(16.0)]), [Some(2.0)]);
    assert_eq!(for_any_lengths(&cases, &[Some(4.0), Some(1.0)]), [Some(1.0)]);
    assert_eq!(for_any_lengths(&cases, &[Some(4.0), None]), [None]);
}

/// Otherwise the few full rows among mixed lengths would each have only one block, and some would begin late.
#[test]
fn many_long_rows_of_an_indexer_are_divided() {
    let cases = contests_of(Kind::Indexer);
    for shape in [[32, 131_072, 256, 512], [32, 262_144, 256, 2048]] {
        let case = cases.iter().find(|case| case.shape() == shape).unwrap();
        assert_eq!(case.chosen(Costs::H200).unwrap().form, Form::Divided, "{shape:?}");
    }
}

#[test]
fn plain_calls_get_a_fast_launch() {
    for case in judged(Kind::Plain) {
        let most = match case.shape() {
            // The estimate of the divided launch is too low.
            [32, 16_777_216, 8, 1024] => 1.12,
            // The prefill kernel is faster with two warps than with the one that is chosen.
            [32, 2048, 8192, 512] => 1.23,
            // The estimate of the prefill kernel is too low if it writes the keys of such long rows.
            [32, 32_768, 512, 2048] => 1.10,
            // The estimate of the clusters that sample is too low.
            [64, 32_768, 128, 2048] => 1.24,
            _ => 1.08,
        };
        assert!(slowdown(case) <= most, "{:?}: {case:?}", case.chosen(Costs::H200));
    }
}

#[test]
fn sorted_calls_get_a_fast_launch() {
    for case in judged(Kind::Sorted) {
        assert!(slowdown(case) <= 1.06, "{:?}: {case:?}", case.chosen(Costs::H200));
    }
}

/// The other families take as long for any keys of a width, so these timings stand for them.
#[test]
fn keys_that_the_fast_path_does_not_take_get_a_fast_launch() {
    // The fast path does not take keys of 64 bits anyway, so they are judged as plain calls.
    let narrow = contests_of(Kind::Plain).into_iter().filter(|case| case.demand.key_width != KeyWidth::W64);
    let without_fast_path = |case: &Case| {
        let demand = Demand { has_fast_rows: false, has_prefill_rows: false, ..case.demand };
        let mut measured = case.measured.clone();
        measured.retain(|(variant, _)| !variant.family.is_serving() && !variant.family.is_prefill());
        (!measured.is_empty()).then(|| Case { demand, measured, ..case.clone() })
    };
    let cases = Vec::from_iter(narrow.filter_map(without_fast_path));
    let slowdowns = Vec::from_iter(cases.iter().filter_map(|case| case.slowdown(Costs::H200)));
    assert!(slowdowns.len() >= 130, "{slowdowns:?}");
    assert!(slowdowns.iter().all(|&slowdown| slowdown <= 1.21), "{slowdowns:?}");
    assert!(mean(slowdowns.into_iter().map(Some)) <= 1.015);
}

/// One launch serves a shape's full rows and its other lengths, though each has a fastest of its own.
#[test]
fn the_indexer_gets_a_launch_that_is_fast_for_any_lengths() {
    let cases = judged(Kind::Indexer);
    let mut with_one_kind_of_lengths = 0;
    for full in cases.iter().filter(|case| case.lengths == Lengths::FullOnDevice) {
        let slowdowns =
            Vec::from_iter(cases.iter().filter(|case| case.demand == full.demand).map(|case| slowdown(case)));
        with_one_kind_of_lengths += usize::from(slowdowns.len() == 1);
        let mean = mean(slowdowns.into_iter().map(Some));
        let most = match full.shape() {
            // No launch does better: full rows want clusters of four blocks, and mixed lengths many more.
            [32, 1_048_576, 16, 1024] => 1.145,
            _ => 1.10,
        };
        assert!(mean <= most, "{mean} with {:?}: {full:?}", full.chosen(Costs::H200));
    }
    assert_eq!(with_one_kind_of_lengths, 0);
}

/// Families compete by their estimates, so these must be true times.
#[test]
fn the_chosen_launch_is_estimated_within_a_third() {
    let mut judged = 0;
    for case in contests() {
        let Some(ratio) = ratio_of_choice(case) else { continue };
        assert!((ratio - 1.0).abs() < 1.0 / 3.0, "{ratio}: {case:?}");
        judged += 1;
    }
    assert!(judged >= 200, "{judged}");
}

/// A family may be newer than the measurements, or gone.
#[test]
fn a_choice_without_a_timing_is_unjudged() {
    let mut rows = measurements();
    rows.retain(|row| {
        (row.segments, row.length, row.k) == (8, 1 << 20, 1024) && row.name.contains("-pairs-")
    });
    let chosen = Case::all(&rows)[0].chosen(Costs::H200).unwrap();
    for row in rows.iter_mut().filter(|row| row.name.contains(chosen.family.words().name)) {
        row.name = "ours-pairs-nondet-unknown".into();
    }
    let case = &Case::all(&rows)[0];
    assert_eq!((case.chosen(Costs::H200), case.slowdown(Costs::H200)), (Some(chosen), None));
}

/// No GPU has timed the partition, the sort or the network, nor the prefill kernel with the shapes of the set
/// `indexer` and a page table.
#[test]
fn few_calls_are_unjudged() {
    let unjudged = Vec::from_iter(contests().into_iter().filter(|case| case.slowdown(Costs::H200).is_none()));
    assert!(unjudged.len() <= 24, "{unjudged:?}");
}

/// What `gpu-bench --fit` writes is read as the same launch, and it measures the shapes of all cases again.
#[test]
fn measurements_can_be_repeated() {
    // Random calls are drawn again.
    let cases = Vec::from_iter(contests().into_iter().filter(|case| case.has_counters));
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
    for Demand { num_segments, max_segment_size, max_k, key_width, .. } in
        cases.iter().map(|case| case.demand)
    {
        assert!(shapes.contains(&[num_segments, max_segment_size, max_k, key_width.bits().into()]));
    }
    for &(choice, _) in cases.iter().flat_map(|case| &case.measured) {
        assert_eq!(variant_of(&format!("ours-pairs-nondet-{choice}")), Some(choice));
    }
}

/// Timings and model have not been changed without `cargo xtask plan fit`.
#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn the_model_is_the_fitted_one() {
    assert!(fit(&Vec::from_iter(&*CASES)) == *Costs::H200);
}

/// Earlier launches of the filter on an H200, their blocks for each segment, and how long they took.
#[test]
fn measured_times_are_estimated_within_a_third() {
    for (key_width, num_segments, max_segment_size, max_k, width, measured) in [
        (KeyWidth::W32, 64, 1 << 17, 64, 2, 17_800),
        (KeyWidth::W32, 64, 1 << 17, 2048, 2, 24_200),
        (KeyWidth::W32, 64, 1 << 17, 4096, 2, 31_700),
        (KeyWidth::W32, 140, 1 << 17, 64, 1, 28_700),
        (KeyWidth::W32, 256, 1 << 17, 64, 1, 40_800),
        (KeyWidth::W32, 512, 1 << 17, 2048, 1, 111_000),
        (KeyWidth::W16, 512, 1 << 17, 2048, 1, 73_200),
        (KeyWidth::W16, 64, 1 << 17, 64, 2, 13_600),
        (KeyWidth::W32, 128, 1 << 20, 1024, 2, 162_000),
        (KeyWidth::W32, 256, 1 << 20, 100, 1, 261_000),
    ] {
        let demand = Demand::rows(key_width, num_segments, max_segment_size, max_k);
        let variant = Variant::of(Family::SampledCluster).find(|variant| variant.width == width).unwrap();
        let time = Planner::H200.variant(variant, &demand, Automatic).unwrap().time;
        assert!((3 * time).abs_diff(3 * measured) < measured, "{demand:?}: {time}");
    }
}
