//! How well the planner chooses, judged by measurements, and the search for a cost model by which it chooses better.

use crate::results::{self, Row};
use crate::shape::Shape;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{
    ClusterKernel, ClusterLimits, Demand, GridMethod, Loads, choose_grid, choose_kernel, cluster_time,
    grid_prefilter_time, grid_time, plan_cluster, plan_cluster_filter, plan_grid_prefilter,
};
use cluster_topk_abi::policy::{ClusterPolicy, ClusterShape, CostModel};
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
pub enum Choice {
    /// The grid backend, by blocks that filter the keys.
    Grid,
    /// The grid backend, by blocks that hold all keys in registers.
    GridTile,
    /// The grid backend, by blocks that prefilter the keys.
    GridPrefilter,
    /// A cluster for each segment, whose blocks stage chunks.
    Cluster {
        /// Its blocks.
        width: u32,
        /// The chunks that each of them keeps in shared memory.
        stages: u32,
    },
    /// A cluster for each segment, whose blocks hold all keys in registers.
    Tile,
    /// A cluster for each segment, whose blocks read the keys once.
    Filter {
        /// Its blocks.
        width: u32,
    },
}

impl Choice {
    /// Reads the end of a row's name: `-grid`, `-grid-tile`, `-grid-prefilter`, `-cluster-tile`, `-filter-w2` for clusters of 2 blocks, or `-cluster-w4-s5` for
    /// clusters of 4 blocks with 5 stages each.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let named = [
            ("-grid", Self::Grid),
            ("-grid-tile", Self::GridTile),
            ("-grid-prefilter", Self::GridPrefilter),
            ("-cluster-tile", Self::Tile),
        ];
        if let Some((_, choice)) = named.into_iter().find(|(end, _)| name.ends_with(end)) {
            return Some(choice);
        }
        if let Some((_, width)) = name.split_once("-filter-w") {
            return Some(Self::Filter { width: width.parse().ok()? });
        }
        let (width, stages) = name.split_once("-cluster-w")?.1.split_once("-s")?;
        Some(Self::Cluster { width: width.parse().ok()?, stages: stages.parse().ok()? })
    }
}

impl From<GridMethod> for Choice {
    fn from(method: GridMethod) -> Self {
        match method {
            GridMethod::Sample => Self::Grid,
            GridMethod::Registers => Self::GridTile,
            GridMethod::Prefilter => Self::GridPrefilter,
        }
    }
}

impl fmt::Display for Choice {
    /// The end of a row's name, without the hyphen in front.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Grid => f.write_str("grid"),
            Self::GridTile => f.write_str("grid-tile"),
            Self::GridPrefilter => f.write_str("grid-prefilter"),
            Self::Cluster { width, stages } => write!(f, "cluster-w{width}-s{stages}"),
            Self::Tile => f.write_str("cluster-tile"),
            Self::Filter { width } => write!(f, "filter-w{width}"),
        }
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
    /// The shapes in a file. Rows without a choice are left out.
    #[must_use]
    pub fn all(rows: &[Row]) -> Vec<Self> {
        let mut cases: Vec<Self> = Vec::new();
        for row in rows {
            let Some(choice) = Choice::parse(&row.name) else { continue };
            let key_width = match &*row.dtype {
                "u8" => KeyWidth::W8,
                "f16" | "bf16" => KeyWidth::W16,
                "f32" | "i32" => KeyWidth::W32,
                _ => KeyWidth::W64,
            };
            let demand = Demand {
                key_width,
                max_segment_size: row.length as u64,
                num_segments: row.segments as u64,
                loads: Loads::Bulk,
                max_k: row.k as u64,
                sorts: false,
            };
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
        self.choice_under(&ClusterPolicy::DEFAULT, &h200(costs))
    }

    fn choice_under(&self, policy: &ClusterPolicy, limits: &ClusterLimits) -> Choice {
        let chosen = choose_kernel(policy, &self.demand, limits);
        if chosen.is_grid_faster {
            return choose_grid(policy, &self.demand, limits).0.method.into();
        }
        match chosen.cluster {
            ClusterKernel::Tile(_) => Choice::Tile,
            ClusterKernel::Filter(plan) => Choice::Filter { width: plan.width },
            ClusterKernel::Staging => self.cluster(limits),
        }
    }

    /// How much longer the planner's choice takes than the fastest: 0.03 is 3 %. Nothing if that choice was not measured.
    #[must_use]
    pub fn regret(&self, costs: CostModel) -> Option<f64> {
        self.regret_of(self.choice(costs), |_| true)
    }

    /// The same if the policy leaves only the grid and the clusters that stage chunks.
    #[must_use]
    pub fn regret_of_staging(&self, costs: CostModel) -> Option<f64> {
        let is_left = |choice| matches!(choice, Choice::Grid | Choice::Cluster { .. });
        self.regret_of(self.choice_under(&STAGING, &h200(costs)), is_left)
    }

    /// Those of [`regret`](Self::regret) and [`regret_of_staging`](Self::regret_of_staging) that were measured.
    pub fn regrets(&self, costs: CostModel) -> impl Iterator<Item = f64> {
        [self.regret(costs), self.regret_of_staging(costs)].into_iter().flatten()
    }

    /// [`regret`](Self::regret) for the cluster that the planner chooses, among those that stage chunks.
    fn regret_of_cluster(&self, costs: CostModel) -> Option<f64> {
        self.regret_of(self.cluster(&h200(costs)), |choice| matches!(choice, Choice::Cluster { .. }))
    }

    fn regret_of(&self, chosen: Choice, counts: impl Fn(Choice) -> bool) -> Option<f64> {
        let (_, time) = self.measured.iter().find(|(choice, _)| *choice == chosen)?;
        let others = self.measured.iter().filter(|(choice, _)| counts(*choice)).map(|(_, time)| time);
        Some(time / others.min_by(|one, other| one.total_cmp(other))? - 1.0)
    }

    /// The estimated time over the measured one, for each kernel that has an estimate, and was measured as the planner would launch it.
    #[must_use]
    pub fn ratios(&self, costs: CostModel) -> Vec<f64> {
        let (policy, limits) = (&STAGING, &h200(costs));
        let planned = self.cluster(limits);
        let estimate = |choice| match choice {
            Choice::Grid => Some(grid_time(&self.demand, limits)),
            Choice::GridTile => Some(costs.grid_tile),
            Choice::GridPrefilter => {
                let plan = plan_grid_prefilter(&ClusterPolicy::DEFAULT, &self.demand, limits)?;
                Some(grid_prefilter_time(&plan, &self.demand, limits))
            }
            Choice::Filter { width } => {
                let plan = plan_cluster_filter(&ClusterPolicy::DEFAULT, &self.demand, limits)?;
                (plan.width == width).then_some(plan.time)
            }
            choice if choice == planned => cluster_time(policy, &self.demand, limits),
            Choice::Cluster { .. } | Choice::Tile => None,
        };
        let measured = self.measured.iter();
        measured.filter_map(|(choice, time)| Some(estimate(*choice)? as f64 / 1000.0 / time)).collect()
    }

    /// The cluster that the planner chooses, whether or not the grid backend is faster.
    fn cluster(&self, limits: &ClusterLimits) -> Choice {
        let plan = plan_cluster(&STAGING, &self.demand, limits, clusters_of_an_h200);
        let plan = plan.expect("an H200 has a launch for every demand");
        Choice::Cluster { width: plan.shape.cluster_width, stages: plan.stages }
    }
}

const fn h200(costs: CostModel) -> ClusterLimits {
    ClusterLimits {
        smem_per_block_optin_bytes: 227 << 10,
        max_cluster_width: 16,
        multiprocessors: 132,
        cooperative: true,
        costs,
    }
}

/// How many clusters an H200 runs at once, as its driver says.
fn clusters_of_an_h200(shape: ClusterShape) -> u32 {
    let [one_block, two_blocks] = match shape.cluster_width {
        1 => [132, 264],
        2 => [66, 132],
        4 => [30, 62],
        8 => [15, 30],
        _ => [7, 14],
    };
    if 2 * (shape.dynamic_smem_bytes + 1024) <= 228 << 10 { two_blocks } else { one_block }
}

/// How much times differ from run to run: 3 %.
const NOISE: f64 = 0.03;

/// Changes one number of the model after another, as long as the planner's choices and estimates get better.
#[must_use]
pub fn fit(cases: &[Case], start: CostModel) -> CostModel {
    // Within the noise clusters are to win, since they need no workspace.
    let mut biased = cases.to_vec();
    let measured = biased.iter_mut().flat_map(|case| &mut case.measured);
    measured.filter(|(choice, _)| *choice == Choice::Grid).for_each(|(_, time)| *time *= 1.0 + NOISE);
    let loss = |costs| {
        let of_case = |case: &Case| {
            // Where a choice was not measured although others of its kind were, it counts as 10 % slower. Of backends, only measured ones count.
            let unmeasured = |is_of_kind: fn(&Choice) -> bool| {
                if case.measured.iter().any(|(choice, _)| is_of_kind(choice)) { 0.1 } else { 0.0 }
            };
            let regrets = [
                case.regret_of_cluster(costs)
                    .unwrap_or_else(|| unmeasured(|choice| matches!(choice, Choice::Cluster { .. }))),
                case.regret(costs).unwrap_or_else(|| {
                    unmeasured(|choice| !matches!(choice, Choice::Cluster { .. } | Choice::Grid))
                }),
                case.regret_of_staging(costs).unwrap_or(0.0),
            ];
            // An estimate that is wrong by a third counts as much as a choice that takes 1 % longer.
            let errors = case.ratios(costs).into_iter().map(|ratio| (ratio.ln() / 30.0).powi(2));
            regrets.map(|regret| regret.powi(2)).into_iter().chain(errors).sum::<f64>()
        };
        // The bias must not excuse a choice that is slower by more than the noise.
        let regrets = cases.iter().flat_map(|case| case.regrets(costs));
        let excess = regrets.filter(|&regret| regret > NOISE).map(|regret| regret.powi(2));
        biased.iter().map(of_case).chain(excess).sum::<f64>()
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
