//! How well the planner chooses, judged by measurements, and the search for a cost model by which it chooses
//! better.

use crate::results::{self, Row};
use crate::shape::Shape;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{
    Choice, CostModel, Demand, DeviceLimits, Family, PathCosts, Planner, ReadCosts, RowLengths, ServingCosts,
    Time, Variant,
};
use cluster_topk_abi::policy::ClusterPolicy;
use cluster_topk_abi::selector::BackendOverride;
use rayon::prelude::*;
use std::collections::HashMap;

/// The measurements that [`CostModel::H200`] is fitted to.
///
/// # Panics
///
/// If `fit/h200.csv` is not a table of rows.
#[must_use]
pub fn measurements() -> Vec<Row> {
    results::read(&include_bytes!("../fit/h200.csv")[..]).expect("the file holds rows")
}

/// Their shapes, each once.
#[must_use]
pub fn shapes() -> Vec<Shape> {
    let mut shapes = Vec::new();
    for Row { dtype, segments, length, k, .. } in measurements() {
        let shape = dtype.parse().ok().map(|dtype| Shape { dtype, segments, length, k });
        shapes.extend(shape.filter(|shape| !shapes.contains(shape)));
    }
    shapes
}

/// The policy that leaves only the grid and the clusters that stage chunks.
const STAGING: ClusterPolicy = ClusterPolicy { read_once_max_k: 0, ..ClusterPolicy::DEFAULT };

/// The variant in a row's name, such as `ours-pairs-nondet-warp` or
/// `ours-index-nondet-cluster-radix-w4-half+fill`.
#[must_use]
pub fn variant_of(name: &str) -> Option<Variant> {
    let rest = name
        .strip_prefix("ours-pairs-nondet-")
        .or(name.strip_prefix("ours-index-nondet-"))?
        .split('+')
        .next()?;
    let of_family = Family::ALL.iter().filter(|family| rest.starts_with(family.words().name));
    of_family.flat_map(|&family| Variant::of(family)).find(|variant| variant.to_string() == rest)
}

/// Whether it is the grid or the clusters that stage chunks, and so not a kernel that reads once.
#[must_use]
pub fn is_staging(variant: Variant) -> bool {
    is_radix(variant) || variant.family == Family::SampledCooperative
}

fn is_radix(variant: Variant) -> bool {
    variant.family == Family::ClusterRadix
}

/// A shape, and what was measured of it.
#[derive(Clone, Debug)]
pub struct Case {
    /// The shape.
    pub demand: Demand,
    /// Whether the lengths were mixed, and not all rows full.
    pub is_mixed: bool,
    /// The choices, and how long each took.
    pub measured: Vec<(Variant, f64)>,
}

impl Case {
    /// The shapes in a file. Rows without a choice, or with other options or lengths than the indexer's, are
    /// left out.
    #[must_use]
    pub fn all(rows: &[Row]) -> Vec<Self> {
        let mut cases: Vec<Self> = Vec::new();
        for row in rows {
            let (name, is_mixed) =
                (row.name.trim_end_matches("+fill").trim_end_matches("+pages"), row.lengths == "mixed");
            let lengths_vary = is_mixed || row.lengths == "full-on-device";
            let is_fitted = !name.contains('+') && (lengths_vary || row.lengths == "full");
            let Some(choice) = variant_of(name).filter(|_| is_fitted) else {
                continue;
            };
            let key_width = match &*row.dtype {
                "u8" => KeyWidth::W8,
                "f16" | "bf16" => KeyWidth::W16,
                "f32" | "i32" => KeyWidth::W32,
                _ => KeyWidth::W64,
            };
            let demand = Demand::rows(key_width, row.segments as u64, row.length as u64, row.k as u64);
            let demand = Demand {
                lengths_vary,
                is_known: !lengths_vary,
                // Plain calls were timed without the serving kernel, so they are judged without it.
                has_usual_rows: lengths_vary,
                has_options: row.name.contains("+pages"),
                ..demand
            };
            let measured = (choice, row.microseconds);
            match cases.iter_mut().find(|case| (case.demand, case.is_mixed) == (demand, is_mixed)) {
                Some(case) => case.measured.push(measured),
                None => cases.push(Self { demand, is_mixed, measured: vec![measured] }),
            }
        }
        cases
    }

    /// What the planner chooses on an H200.
    #[must_use]
    pub fn choice(&self, costs: CostModel) -> Variant {
        self.choice_under(ClusterPolicy::DEFAULT, costs)
    }

    fn choice_under(&self, policy: ClusterPolicy, costs: CostModel) -> Variant {
        let chosen = h200(policy, costs).choose(&self.demand, BackendOverride::Automatic, u64::MAX);
        chosen.expect("an H200 has a launch for every demand").variant
    }

    /// How much longer the planner's choice takes than the fastest: 0.03 is 3 %. Nothing if that choice was
    /// not measured.
    #[must_use]
    pub fn regret(&self, costs: CostModel) -> Option<f64> {
        self.regret_of(self.choice(costs), |_| true)
    }

    /// The same if the policy leaves only the grid and the clusters that stage chunks.
    #[must_use]
    pub fn regret_of_staging(&self, costs: CostModel) -> Option<f64> {
        self.regret_of(self.choice_under(STAGING, costs), is_staging)
    }

    /// Those of [`regret`](Self::regret) and [`regret_of_staging`](Self::regret_of_staging) that were
    /// measured.
    pub fn regrets(&self, costs: CostModel) -> impl Iterator<Item = f64> {
        [self.regret(costs), self.regret_of_staging(costs)].into_iter().flatten()
    }

    fn regret_of(&self, chosen: Variant, counts: impl Fn(Variant) -> bool) -> Option<f64> {
        let (_, time) = self.measured.iter().find(|(choice, _)| *choice == chosen)?;
        let others = self.measured.iter().filter(|(choice, _)| counts(*choice)).map(|(_, time)| time);
        Some(time / others.min_by(|one, other| one.total_cmp(other))? - 1.0)
    }

    /// The estimated time over the measured one: for each launch of the serving kernel, and for the launch
    /// that each other family would be chosen with.
    #[must_use]
    pub fn ratios(&self, costs: CostModel) -> Vec<f64> {
        self.ratios_by_choice(costs).map(|(_, ratio)| ratio).collect()
    }

    fn ratios_by_choice(&self, costs: CostModel) -> impl Iterator<Item = (Variant, f64)> {
        let (planner, mut of_families) = (h200(ClusterPolicy::DEFAULT, costs), HashMap::new());
        self.measured.iter().filter_map(move |&(variant, time)| {
            let estimate = |offer: Choice| {
                (offer.variant, if self.is_mixed { offer.launch.mixed_time } else { offer.time })
            };
            let (own, estimate) = match variant.family {
                family if family.is_serving() => self.offer(&planner, variant).map(estimate),
                family => {
                    *of_families.entry(family).or_insert_with(|| self.best(&planner, family).map(estimate))
                }
            }?;
            (own == variant).then_some((variant, estimate as f64 / 1000.0 / time))
        })
    }

    fn offer(&self, planner: &Planner, variant: Variant) -> Option<Choice> {
        planner.offer(variant, &self.demand, RowLengths::Full)
    }

    fn best(&self, planner: &Planner, family: Family) -> Option<Choice> {
        let offers = Variant::of(family).filter_map(|variant| self.offer(planner, variant));
        offers.min_by_key(|offer| (!offer.launch.has_sound_estimate, offer.time))
    }

    /// Of the measured launches, the one with the least estimate for rows that may be short, and its time.
    #[must_use]
    pub fn preferred(&self, costs: CostModel) -> Option<(Variant, f64)> {
        let planner = h200(ClusterPolicy::DEFAULT, costs);
        let estimate = |variant| Some(planner.offer(variant, &self.demand, RowLengths::MayBeShort)?.time);
        self.measured.iter().copied().min_by_key(|&(variant, _)| estimate(variant).unwrap_or(u64::MAX))
    }

    /// How much longer that one takes than the fastest.
    #[must_use]
    pub fn regret_with_lengths(&self, costs: CostModel) -> Option<f64> {
        self.regret_of(self.preferred(costs)?.0, |_| true)
    }

    /// With lengths on the device a launch for long rows may be the fastest, and none of these was measured.
    /// So the estimates count, too: those of slow launches less, and that of the preferred one must not be
    /// wrong by a fifth.
    fn loss_with_lengths(&self, costs: CostModel) -> f64 {
        let Some((preferred, _)) = self.preferred(costs) else { return 0.0 };
        let fastest =
            self.measured.iter().map(|(_, time)| *time).min_by(f64::total_cmp).unwrap_or(f64::INFINITY);
        let loss = |(variant, ratio): (Variant, f64)| {
            let time =
                self.measured.iter().find(|(one, _)| *one == variant).map_or(fastest, |(_, time)| *time);
            let gross = if variant == preferred { ((ratio - 1.0).abs() - 0.17).clamp(0.0, 0.1) } else { 0.0 };
            (ratio.ln() / 6.0 * (fastest / time).powi(2)).powi(2) + gross.powi(2) * 10.0
        };
        let regret = self.regret_of(preferred, |_| true).unwrap_or(0.0);
        (2.0 * regret).powi(2) + self.ratios_by_choice(costs).map(loss).sum::<f64>()
    }

    /// How badly a model serves this case, which is also given with a bias against the grid.
    fn loss(&self, biased: &Self, costs: CostModel) -> f64 {
        if self.demand.lengths_vary {
            return self.loss_with_lengths(costs);
        }
        let (chosen, staging) = (self.choice(costs), self.choice_under(STAGING, costs));
        let cluster =
            self.best(&h200(STAGING, costs), Family::ClusterRadix).map_or(staging, |offer| offer.variant);
        // Where a choice was not measured although others of its kind were, it counts as 10 % slower. Of
        // backends, only measured ones count.
        let unmeasured = |is_of_kind: fn(Variant) -> bool| {
            if self.measured.iter().any(|&(choice, _)| is_of_kind(choice)) { 0.1 } else { 0.0 }
        };
        let regrets = [
            // Counted twice, so that it is not traded for a better estimate against other families.
            2.0 * biased.regret_of(cluster, is_radix).unwrap_or(unmeasured(is_radix)),
            biased.regret_of(chosen, |_| true).unwrap_or(unmeasured(|choice| !is_staging(choice))),
            biased.regret_of(staging, is_staging).unwrap_or(0.0),
        ];
        // The bias must not excuse a choice that is slower by more than the noise.
        let unbiased = [self.regret_of(chosen, |_| true), self.regret_of(staging, is_staging)];
        let excess = unbiased.into_iter().flatten().filter(|&regret| regret > NOISE);
        let errors = biased.ratios_by_choice(costs).map(|(choice, ratio)| {
            // An estimate that is wrong by a third counts as much as a choice that takes 1 % longer. That of
            // the chosen launch must not be wrong by more.
            let gross = if choice == chosen { ((ratio - 1.0).abs() - 0.3).clamp(0.0, 0.1) } else { 0.0 };
            (ratio.ln() / 30.0).powi(2) + gross.powi(2) * 10.0
        });
        regrets.into_iter().chain(excess).map(|regret| regret.powi(2)).chain(errors).sum()
    }
}

/// All numbers of a model.
fn coefficients(model: &mut CostModel) -> impl Iterator<Item = &mut u64> {
    let CostModel {
        wave,
        resident_chunk,
        streamed_chunk,
        every_pass_chunk,
        large_k_wave,
        large_k_chunk,
        unit,
        held_workspace,
        held_cluster,
        held_cluster_long,
        sampled_cluster,
        sampled_cooperative,
        delegates,
        unlisted_kilo_item,
        overflow_kib,
        serving,
    } = model;
    let ServingCosts { division, short, long, held, streamed } = serving;
    let paths = [short, long, held, streamed].into_iter().flat_map(coefficients_of_path);
    let times = [wave, resident_chunk, streamed_chunk, every_pass_chunk, large_k_wave]
        .into_iter()
        .chain(large_k_chunk);
    let reads = [held_cluster, held_cluster_long, sampled_cluster, sampled_cooperative, delegates]
        .into_iter()
        .flat_map(|ReadCosts { fixed, kilo_kept, neighbour, kilo_item, of_block, of_busiest, of_mean }| {
            [fixed, kilo_kept, neighbour, kilo_item, of_block, of_busiest, of_mean]
        });
    times.flat_map(|Time { alone, sharing }| [alone, sharing]).chain(reads).chain(paths).chain([
        unit,
        held_workspace,
        unlisted_kilo_item,
        overflow_kib,
        division,
    ])
}

fn coefficients_of_path(path: &mut PathCosts) -> [&mut u64; 14] {
    let PathCosts {
        launch,
        wait,
        cluster,
        doubling,
        handover,
        batch,
        mebibyte,
        kilo_thread,
        pair,
        kilo_key,
        kilo_sampled,
        kilo_candidate,
        kilo_item,
        idle_percent,
    } = path;
    [
        launch,
        wait,
        cluster,
        doubling,
        handover,
        batch,
        mebibyte,
        kilo_thread,
        pair,
        kilo_key,
        kilo_sampled,
        kilo_candidate,
        kilo_item,
        idle_percent,
    ]
}

const fn h200(policy: ClusterPolicy, costs: CostModel) -> Planner {
    Planner { policy, limits: DeviceLimits { costs, ..DeviceLimits::H200 }, ..Planner::H200 }
}

/// How much times differ from run to run: 3 %.
const NOISE: f64 = 0.03;

/// Changes one number of the model after another, as long as the planner's choices and estimates get better.
#[must_use]
pub fn fit(cases: &[Case], start: CostModel) -> CostModel {
    // Within the noise clusters are to win, since they need no workspace.
    let mut biased = cases.to_vec();
    let measured = biased.iter_mut().flat_map(|case| &mut case.measured);
    measured
        .filter(|(choice, _)| is_staging(*choice) && !is_radix(*choice))
        .for_each(|(_, time)| *time *= 1.0 + NOISE);
    let all = Vec::from_iter(0..cases.len());
    let losses = |of: &[usize], costs| {
        Vec::from_par_iter(of.par_iter().map(|&nth| cases[nth].loss(&biased[nth], costs)))
    };
    // Added in order, so that the result does not depend on the threads.
    let loss = |of: &[usize], costs| losses(of, costs).iter().sum::<f64>();
    let scaled = |mut model, at, percent: u64| {
        coefficients(&mut model)
            .skip(at)
            .take(1)
            .for_each(|number| *number = (*number * percent).div_ceil(100));
        model
    };
    let mut best = start;
    loop {
        let (before, unchanged) = (best, losses(&all, best));
        // Smaller gains are not worth another round.
        let gain = unchanged.iter().sum::<f64>() / 1000.0;
        for at in 0..coefficients(&mut best).count() {
            // Most numbers bear on few cases. The others only confirm a change.
            let doubled = losses(&all, scaled(before, at, 200));
            let few = Vec::from_iter(
                (0..cases.len()).filter(|&nth| doubled[nth].to_bits() != unchanged[nth].to_bits()),
            );
            let (mut changed, mut least) = (best, loss(&few, best));
            loop {
                let tried =
                    [50, 80, 90, 95, 98, 102, 105, 110, 125, 200].map(|percent| scaled(changed, at, percent));
                match tried
                    .into_iter()
                    .map(|model| (model, loss(&few, model)))
                    .find(|&(_, loss)| loss < least - gain)
                {
                    Some(better) => (changed, least) = better,
                    None => break,
                }
            }
            if changed != best && loss(&all, changed) < loss(&all, best) {
                best = changed;
            }
        }
        if best == before {
            return best;
        }
    }
}
