//! How well the planner chooses, judged by measurements, and the search for a cost model by which it chooses better.

use crate::results::{self, Row};
use crate::shape::Shape;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{CostModel, Demand, DeviceLimits, Family, Launch, Planner};
use cluster_topk_abi::policy::ClusterPolicy;
use cluster_topk_abi::selector::{Backend, BackendOverride};
use rayon::prelude::*;
use std::fmt;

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

/// What the planner chooses between.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The family of kernels.
    pub family: Family,
    /// The blocks of a cluster, if it has clusters.
    pub width: Option<u32>,
    /// For cluster radix: the chunks that a block keeps in shared memory.
    pub stages: Option<u32>,
}

impl Choice {
    /// Reads a row's name, such as `ours-pairs-nondet-warp` or `ours-pairs-nondet-cluster-radix-w4-s5`.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let mut rest = name.strip_prefix("ours-pairs-nondet-").or(name.strip_prefix("ours-index-nondet-"))?;
        let mut number = |mark| {
            let (front, number) = rest.rsplit_once(mark)?;
            number.parse().ok().inspect(|_| rest = front)
        };
        let (stages, width) = (number("-s"), number("-w"));
        Some(Self { family: *Family::ALL.iter().find(|family| family.words().name == rest)?, width, stages })
    }

    /// Whether it is the grid or the clusters that stage chunks, and so not a kernel that reads once.
    #[must_use]
    pub fn is_staging(self) -> bool {
        self.is_radix() || matches!(self.family, Family::SampledCooperative | Family::SampledBlock)
    }

    fn is_radix(self) -> bool {
        self.family == Family::ClusterRadix
    }

    fn of(launch: &Launch) -> Self {
        let width = (launch.family.words().backend == Backend::Cluster).then_some(launch.params.members);
        Self { family: launch.family, width, stages: launch.radix.map(|radix| radix.stages) }
    }
}

impl fmt::Display for Choice {
    /// The end of a row's name, without the hyphen in front.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.family.words().name)?;
        self.width.map_or(Ok(()), |width| write!(f, "-w{width}"))?;
        self.stages.map_or(Ok(()), |stages| write!(f, "-s{stages}"))
    }
}

/// A shape, and what was measured of it.
#[derive(Clone, Debug)]
pub struct Case {
    /// The shape.
    pub demand: Demand,
    /// The choices, and how long each took.
    pub measured: Vec<(Choice, f64)>,
}

impl Case {
    /// The shapes in a file. Rows without a choice, with other options than the indexer's, or with mixed lengths are left out.
    #[must_use]
    pub fn all(rows: &[Row]) -> Vec<Self> {
        let mut cases: Vec<Self> = Vec::new();
        for row in rows {
            // The estimates are for full rows.
            let (name, lengths_vary) =
                (row.name.trim_end_matches("+pages+fill"), row.lengths == "full-on-device");
            let Some(choice) = Choice::parse(name).filter(|_| lengths_vary || row.lengths == "full") else {
                continue;
            };
            let key_width = match &*row.dtype {
                "u8" => KeyWidth::W8,
                "f16" | "bf16" => KeyWidth::W16,
                "f32" | "i32" => KeyWidth::W32,
                _ => KeyWidth::W64,
            };
            let demand = Demand::rows(key_width, row.segments as u64, row.length as u64, row.k as u64);
            let demand =
                Demand { lengths_vary, is_known: !lengths_vary, has_options: name != row.name, ..demand };
            let measured = (choice, row.microseconds);
            match cases.iter_mut().find(|case| case.demand == demand) {
                Some(case) => case.measured.push(measured),
                None => cases.push(Self { demand, measured: vec![measured] }),
            }
        }
        cases
    }

    /// What the planner chooses on an H200.
    #[must_use]
    pub fn choice(&self, costs: CostModel) -> Choice {
        self.choice_under(ClusterPolicy::DEFAULT, costs)
    }

    fn choice_under(&self, policy: ClusterPolicy, costs: CostModel) -> Choice {
        let chosen = h200(policy, costs).choose(&self.demand, BackendOverride::Automatic, u64::MAX);
        Choice::of(&chosen.expect("an H200 has a launch for every demand").launch)
    }

    /// How much longer the planner's choice takes than the fastest: 0.03 is 3 %. Nothing if that choice was not measured.
    #[must_use]
    pub fn regret(&self, costs: CostModel) -> Option<f64> {
        self.regret_of(self.choice(costs), |_| true)
    }

    /// The same if the policy leaves only the grid and the clusters that stage chunks.
    #[must_use]
    pub fn regret_of_staging(&self, costs: CostModel) -> Option<f64> {
        self.regret_of(self.choice_under(STAGING, costs), Choice::is_staging)
    }

    /// Those of [`regret`](Self::regret) and [`regret_of_staging`](Self::regret_of_staging) that were measured.
    pub fn regrets(&self, costs: CostModel) -> impl Iterator<Item = f64> {
        [self.regret(costs), self.regret_of_staging(costs)].into_iter().flatten()
    }

    fn regret_of(&self, chosen: Choice, counts: impl Fn(Choice) -> bool) -> Option<f64> {
        let (_, time) = self.measured.iter().find(|(choice, _)| *choice == chosen)?;
        // The planner must not choose that family.
        let counts = |choice: Choice| counts(choice) && choice.family != Family::SampledBlock;
        let others = self.measured.iter().filter(|(choice, _)| counts(*choice)).map(|(_, time)| time);
        Some(time / others.min_by(|one, other| one.total_cmp(other))? - 1.0)
    }

    /// The estimated time over the measured one, for each kernel that has an estimate, and was measured as the planner would launch it.
    #[must_use]
    pub fn ratios(&self, costs: CostModel) -> Vec<f64> {
        self.ratios_by_choice(costs).map(|(_, ratio)| ratio).collect()
    }

    fn ratios_by_choice(&self, costs: CostModel) -> impl Iterator<Item = (Choice, f64)> {
        let is_measured =
            |family: &&Family| self.measured.iter().any(|(choice, _)| choice.family == **family);
        let launch = move |family: &Family| family.launch(&h200(ClusterPolicy::DEFAULT, costs), &self.demand);
        Family::ALL.iter().filter(is_measured).filter_map(launch).flat_map(|launch| {
            let same = self.measured.iter().filter(move |(choice, _)| *choice == Choice::of(&launch));
            same.map(move |&(choice, time)| (choice, launch.time as f64 / 1000.0 / time))
        })
    }

    /// How badly a model serves this case, which is also given with a bias against the grid.
    fn loss(&self, biased: &Self, costs: CostModel) -> f64 {
        let (chosen, staging) = (self.choice(costs), self.choice_under(STAGING, costs));
        let cluster = h200(STAGING, costs).cluster_radix(&self.demand);
        let cluster = Choice::of(&cluster.expect("an H200 has a launch for every demand"));
        // Where a choice was not measured although others of its kind were, it counts as 10 % slower. Of backends, only measured ones count.
        let unmeasured = |is_of_kind: fn(Choice) -> bool| {
            if self.measured.iter().any(|&(choice, _)| is_of_kind(choice)) { 0.1 } else { 0.0 }
        };
        let regrets = [
            // Counted twice, so that it is not traded for a better estimate against other families.
            2.0 * biased.regret_of(cluster, Choice::is_radix).unwrap_or(unmeasured(Choice::is_radix)),
            biased.regret_of(chosen, |_| true).unwrap_or(unmeasured(|choice| !choice.is_staging())),
            biased.regret_of(staging, Choice::is_staging).unwrap_or(0.0),
        ];
        // The bias must not excuse a choice that is slower by more than the noise.
        let unbiased = [self.regret_of(chosen, |_| true), self.regret_of(staging, Choice::is_staging)];
        let excess = unbiased.into_iter().flatten().filter(|&regret| regret > NOISE);
        let errors = biased.ratios_by_choice(costs).map(|(choice, ratio)| {
            // An estimate that is wrong by a third counts as much as a choice that takes 1 % longer. That of the chosen launch must not be wrong by more.
            let gross = if choice == chosen { ((ratio - 1.0).abs() - 0.3).clamp(0.0, 0.1) } else { 0.0 };
            (ratio.ln() / 30.0).powi(2) + gross.powi(2) * 10.0
        });
        regrets.into_iter().chain(excess).map(|regret| regret.powi(2)).chain(errors).sum()
    }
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
        .filter(|(choice, _)| choice.is_staging() && !choice.is_radix())
        .for_each(|(_, time)| *time *= 1.0 + NOISE);
    // Added in order, so that the result does not depend on the threads.
    let loss = |costs| -> f64 {
        let losses = cases.par_iter().zip(&biased).map(|(case, biased)| case.loss(biased, costs));
        losses.collect::<Vec<_>>().iter().sum()
    };
    let (mut best, mut least) = (start, loss(start));
    loop {
        let before = least;
        for at in 0..best.coefficients().count() {
            for percent in [50, 70, 80, 90, 95, 98, 102, 105, 110, 125, 140, 200] {
                let mut changed = best;
                if let Some(number) = changed.coefficients().nth(at) {
                    *number = (*number * percent).div_ceil(100);
                }
                let loss = loss(changed);
                if loss < least {
                    (best, least) = (changed, loss);
                }
            }
        }
        if least == before {
            return best;
        }
    }
}
