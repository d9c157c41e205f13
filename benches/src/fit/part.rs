//! The parts of the model, and the errors that the fit of each makes small.

use super::least_squares::minimise;
use super::{Case, Kind};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{
    CostModel, Family, PathCosts, PrefillCosts, ReadCosts, ServingCosts, Time, Variant,
};
use cluster_topk_abi::selector::{BASELINE_MAX_SEGMENT_SIZE, Backend};
use std::iter::zip;

/// What each number is before a fit from scratch.
const BLANK: u64 = 50;
/// Timings of a lower [weight](Part::weight) are left out.
const LEAST_WEIGHT: f64 = 0.06;
/// An error that all launches of a call share changes no choice among them, so only this much of it counts.
const OF_SHARED_ERROR: f64 = 0.3;

/// The planner takes the prefill kernel for no fewer rows.
const LEAST_PREFILL_ROWS: u64 = 512;

/// Numbers that are fitted together.
#[derive(Clone, Copy)]
pub(super) enum Part {
    /// Those of the serving kernel's fast path.
    Serving,
    /// Those of the other families for long rows.
    Plain,
    /// Those that these have for keys of 64 bits.
    Wide,
    /// Those of the prefill kernel.
    Prefill,
}

impl Part {
    /// The model without what it knows of this part.
    pub(super) fn blank(self, mut model: CostModel) -> CostModel {
        self.numbers(&mut model).into_iter().for_each(|number| *number = BLANK);
        model
    }

    /// The model with this part fitted to the cases.
    pub(super) fn fitted(self, cases: &[Case], mut start: CostModel) -> CostModel {
        let cases = Vec::from_iter(cases.iter().filter_map(|case| self.timings(case, start)));
        let numbers = self.numbers(&mut start).into_iter().map(|number| *number).collect();
        let with = |numbers: &[u64]| {
            let mut model = start;
            zip(self.numbers(&mut model), numbers).for_each(|(number, new)| *number = *new);
            model
        };
        with(&minimise(numbers, |numbers| {
            let model = with(numbers);
            cases.iter().flat_map(|case| self.errors(case, model)).collect()
        }))
    }

    /// The case with those of its timings that this part is fitted to. None if it has none.
    fn timings(self, case: &Case, model: CostModel) -> Option<Case> {
        let is_wide = case.demand.key_width == KeyWidth::W64;
        let is_plain_launch = |family: Family| {
            !family.is_serving() && family.backend() != Backend::Baseline && case.kind() == Kind::Plain
        };
        let is_fitted = |Variant { family, .. }| match self {
            Self::Serving => {
                let is_of_kind = matches!(case.kind(), Kind::Plain | Kind::Indexer | Kind::Lengths);
                family.is_serving() && case.demand.has_fast_rows && is_of_kind
            }
            Self::Plain => is_plain_launch(family) && !is_wide,
            // On shorter rows the planner takes the baseline, and their times would bend the fit.
            Self::Wide => {
                is_plain_launch(family) && is_wide && case.demand.max_segment_size > BASELINE_MAX_SEGMENT_SIZE
            }
            // Its rival's timings count, too: what both estimates miss changes no choice between them.
            Self::Prefill => {
                let is_timed = case.measured.iter().any(|(variant, _)| variant.family.is_prefill());
                is_timed
                    && case.demand.num_segments >= LEAST_PREFILL_ROWS
                    && (family.is_prefill() || family.is_serving())
            }
        };
        let mut case = case.clone();
        case.measured.retain(|&(variant, _)| is_fitted(variant));
        if case.measured.is_empty() {
            return None;
        }
        let (_, least) = case.fastest();
        let counts = |&(variant, time): &(Variant, f64)| {
            self.weight(least / time) >= LEAST_WEIGHT && case.estimate(variant, model).is_some()
        };
        let measured = Vec::from_iter(case.measured.iter().copied().filter(counts));
        (!measured.is_empty()).then_some(Case { measured, ..case })
    }

    /// What the error of a launch weighs that has this `speed` beside the call's fastest.
    fn weight(self, speed: f64) -> f64 {
        match self {
            Self::Serving | Self::Prefill => speed * speed * speed,
            // Only slow launches show what it costs if candidates overflow.
            Self::Plain | Self::Wide => speed,
        }
    }

    /// The weighted relative error of each estimate.
    fn errors(self, case: &Case, model: CostModel) -> Vec<f64> {
        let (_, least) = case.fastest();
        let all = Vec::from_iter(case.measured.iter().map(|&(variant, time)| {
            let estimate =
                case.estimate(variant, model).expect("costs do not decide which launches there are");
            (self.weight(least / time), estimate / time - 1.0)
        }));
        let squared_weights: f64 = all.iter().map(|(weight, _)| weight * weight).sum();
        let shared = all.iter().map(|(weight, error)| weight * weight * error).sum::<f64>() / squared_weights;
        all.iter().map(|(weight, error)| weight * (error - (1.0 - OF_SHARED_ERROR) * shared)).collect()
    }

    fn numbers(self, model: &mut CostModel) -> Vec<&mut u64> {
        match self {
            Self::Serving => numbers_of_serving(&mut model.serving),
            Self::Plain => numbers_of_plain_families(model),
            Self::Wide => numbers_of_wide_keys(model),
            Self::Prefill => numbers_of_prefill(&mut model.prefill),
        }
    }
}

fn numbers_of_serving(costs: &mut ServingCosts) -> Vec<&mut u64> {
    let ServingCosts {
        launch,
        division,
        division_kilo_thread,
        division_kilo_row,
        cluster,
        handover,
        ring,
        sampled_of_thread,
        candidate_of_thread,
        kilo_candidate,
        mixed_percent,
        divided_mixed_percent,
        later_mixed_percent,
        crowded_percent,
        short,
        long,
    } = costs;
    let mut numbers = vec![
        launch,
        division,
        division_kilo_thread,
        division_kilo_row,
        cluster,
        handover,
        ring,
        sampled_of_thread,
        candidate_of_thread,
        kilo_candidate,
        mixed_percent,
        divided_mixed_percent,
        later_mixed_percent,
        crowded_percent,
    ];
    for path in [short, long] {
        let PathCosts {
            wait,
            exchange,
            kilo_thread,
            peer,
            kilo_key,
            kilo_item,
            kilo_written_key,
            mebibyte,
            mebi_item,
            mebi_written_key,
            further_wave,
            hidden_percent,
        } = path;
        numbers.extend([
            wait,
            exchange,
            kilo_thread,
            peer,
            kilo_key,
            kilo_item,
            kilo_written_key,
            mebibyte,
            mebi_item,
            mebi_written_key,
            further_wave,
            hidden_percent,
        ]);
    }
    numbers
}

fn numbers_of_prefill(costs: &mut PrefillCosts) -> Vec<&mut u64> {
    let PrefillCosts {
        launch,
        warp,
        kilo_key,
        mebibyte,
        mebi_item,
        mebi_written_key,
        reread_mebibyte,
        row,
        key_in_flight,
        key,
        item,
        written_key,
        tail_percent,
    } = costs;
    vec![
        launch,
        warp,
        kilo_key,
        mebibyte,
        mebi_item,
        mebi_written_key,
        reread_mebibyte,
        row,
        key_in_flight,
        key,
        item,
        written_key,
        tail_percent,
    ]
}

fn numbers_of_plain_families(model: &mut CostModel) -> Vec<&mut u64> {
    let CostModel {
        wave,
        resident_chunk,
        streamed_chunk,
        every_pass_chunk,
        large_k_wave,
        large_k_chunk,
        wide_wave: _,
        unit: _,
        sampled_cluster,
        sampled_cooperative,
        wide_sampled_cluster: _,
        wide_sampled_cooperative: _,
        unlisted_kilo_item,
        overflow_kib,
        serving: _,
        prefill: _,
    } = model;
    let mut numbers = vec![unlisted_kilo_item, overflow_kib];
    let times = [wave, resident_chunk, streamed_chunk, every_pass_chunk, large_k_wave];
    for Time { alone, sharing } in times.into_iter().chain(large_k_chunk) {
        numbers.extend([alone, sharing]);
    }
    numbers.extend([sampled_cluster, sampled_cooperative].into_iter().flat_map(numbers_of_reading));
    numbers
}

fn numbers_of_wide_keys(model: &mut CostModel) -> Vec<&mut u64> {
    let CostModel { wide_wave, wide_sampled_cluster, wide_sampled_cooperative, .. } = model;
    let mut numbers = vec![wide_wave];
    numbers.extend([wide_sampled_cluster, wide_sampled_cooperative].into_iter().flat_map(numbers_of_reading));
    numbers
}

const fn numbers_of_reading(costs: &mut ReadCosts) -> [&mut u64; 7] {
    let ReadCosts { fixed, kilo_kept, neighbour, kilo_item, of_block, of_busiest, of_mean } = costs;
    [fixed, kilo_kept, neighbour, kilo_item, of_block, of_busiest, of_mean]
}
