//! Which family serves a call. "Faster" means measured on an H200.

use super::Tile;
use super::{
    Demand, DeviceLimits, Family, Launch, NoPlan, ServingVariant, SortLaunch, block, serving, sort, warp,
};
use crate::arch::ComputeCapability;
use crate::params::ServingPlan;
use crate::policy::{ClusterPolicy, ClusterSizing, GridPolicy, SortedBy, Subwarps};
use crate::selector::{Backend, BackendOverride, select};
use core::cell::LazyCell;

/// The largest k that a warp selects fast. For more it searches for the k-th key bit by bit.
const WARP_MAX_K: u32 = 128;
/// Up to this mean length each segment is offered to a warp first. With a greater mean many segments are too long for a warp.
const MEAN_OF_WARPS: u64 = ServingPlan::WARP_LEN as u64 / 2;

/// The clusters that hold all keys, in the order in which they are tried.
const HELD: [Family; 2] = [Family::HeldCluster, Family::HeldClusterLong];
/// The families that serve options and lengths on the device, beside the warps.
const SERVING: [Family; 8] = [
    Family::ServingSmall,
    Family::Serving,
    Family::ServingLarge,
    Family::ServingClusterSmall,
    Family::ServingCluster,
    Family::ServingClusterLarge,
    Family::DelegatesWorkspace,
    Family::SampledCooperative,
];

/// What the choice depends on, beside the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Planner {
    /// The device's architecture.
    pub capability: ComputeCapability,
    /// What it allows.
    pub limits: DeviceLimits,
    /// The caller's caps.
    pub policy: ClusterPolicy,
    /// A family that serves every call that it can: for measurements and tests.
    pub forced: Option<Family>,
    /// For measurements, too.
    pub variant: ServingVariant,
}

/// The kernels that select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choice {
    /// What the selecting kernel serves: it does not sort if another one does.
    pub demand: Demand,
    /// Its launch.
    pub launch: Launch,
    /// Launches for rows that it leaves: those that are too long for a warp, and those that are too long for a block.
    pub further: [Option<Launch>; 2],
    /// The launch that sorts its items.
    pub sort: Option<SortLaunch>,
    /// Why its backend was chosen.
    pub why: &'static str,
    /// Bytes of a workspace with which a faster family would serve the call.
    pub wanted_workspace: Option<u64>,
}

impl Choice {
    /// Where the selecting kernel's part of the workspace starts: behind that of the sort.
    pub fn selecting_workspace(&self) -> u64 {
        self.sort.map_or(0, |sort| sort.workspace_bytes).saturating_add(15) & !15
    }

    /// Bytes of workspace that both need.
    pub fn workspace_bytes(&self) -> u64 {
        match self.launch.family.words().1 {
            Backend::Grid => self.selecting_workspace().saturating_add(self.launch.workspace_bytes),
            Backend::Baseline | Backend::Cluster => self.sort.map_or(0, |sort| sort.workspace_bytes),
        }
    }

    /// `faster` if `workspace` bytes are enough for it. Otherwise this choice, which then notes how many are wanted.
    fn or_faster(self, faster: Self, workspace: u64) -> Self {
        let needed = faster.workspace_bytes();
        if workspace < needed { Self { wanted_workspace: Some(needed), ..self } } else { faster }
    }
}

impl Planner {
    /// That of an H200 without caps.
    pub const H200: Self = Self {
        capability: ComputeCapability::new(9, 0),
        limits: DeviceLimits::H200,
        policy: ClusterPolicy::DEFAULT,
        forced: None,
        variant: ServingVariant::Usual,
    };

    /// Chooses the kernels of a call that has `workspace` bytes of workspace. If it needs more in any case, it is planned as if it had them.
    ///
    /// If no kernel serves its options, the choice is that of the plain call, and its [`demand`](Choice::demand) has none.
    ///
    /// # Errors
    ///
    /// If no kernel serves the call, or none of the backend that is forced.
    pub fn choose(
        &self,
        demand: &Demand,
        backend: BackendOverride,
        workspace: u64,
    ) -> Result<Choice, NoPlan> {
        let plain = self.plain(
            &Demand { has_options: false, by_index: false, has_absent_keys: false, ..*demand },
            backend,
            workspace,
        )?;
        let is_free = backend == BackendOverride::Automatic
            && self.forced.is_none()
            && self.policy.sizing != ClusterSizing::Portable;
        let can_list = demand.has_all_forms() && demand.items() <= GridPolicy::MAX_LISTED;
        if !(can_list && (demand.has_options || demand.lengths_vary && is_free)) {
            return Ok(plain);
        }
        let family = plain.launch.family;
        if matches!(family, Family::Subwarp | Family::Warp) {
            let listing = demand.has_options.then(|| self.serving(Family::Warp, demand)).flatten();
            return Ok(listing.map_or(plain, |choice| Choice { why: plain.why, ..choice }));
        }
        let is_allowed = |other: &Family| match backend {
            _ if self.forced == Some(family) && SERVING.contains(&family) => *other == family,
            BackendOverride::Automatic => is_free || other.words().1 != Backend::Grid,
            _ => other.words().1 == family.words().1,
        };
        let all = SERVING.into_iter().filter(is_allowed).filter_map(|family| self.serving(family, demand));
        let all = all.map(|choice| if is_free { choice } else { Choice { why: plain.why, ..choice } });
        // Without clusters only the grid gives a long row more than one block.
        let has_clusters = self.gathering_width(demand).is_some();
        let is_plain_enough = family == Family::HeldWorkspace || family == Family::DelegatesWorkspace;
        let is_plain_enough =
            is_plain_enough && !has_clusters && is_free && (!demand.has_options || demand.only_maps);
        let mapping = if demand.has_options { self.limits.costs.serving.launch } else { 0 };
        let launch = Launch { time: plain.launch.time.map(|time| time + mapping), ..plain.launch };
        let all = all.chain(is_plain_enough.then_some(Choice { launch, ..plain }));
        // Short rows are not to pay for a fill and a cooperative launch, or for a second launch unless that is much faster for full rows.
        let all = all.filter(|choice| {
            !(is_free && demand.lengths_vary && choice.workspace_bytes() > 0)
                || !choice.launch.is_cooperative && (choice.launch.params.members >= 8 || !has_clusters)
        });
        let all = all.filter(|choice| {
            !is_free || choice.launch.family != Family::SampledCooperative || choice.launch.is_cooperative
        });
        let time = |choice: &Choice| {
            choice.launch.time.map(|time| {
                if demand.lengths_vary && has_clusters && choice.workspace_bytes() > 0 {
                    2 * time
                } else {
                    time
                }
            })
        };
        let fastest = |has_workspace| {
            all.clone().filter(|choice| has_workspace || choice.workspace_bytes() == 0).min_by_key(time)
        };
        Ok(match (fastest(false), fastest(true)) {
            (Some(without), Some(with)) if is_free => without.or_faster(with, workspace),
            (_, with) => with.unwrap_or(plain),
        })
    }

    /// How a family serves options and lengths on the device.
    pub fn serving(&self, family: Family, demand: &Demand) -> Option<Choice> {
        let why = "the least time by estimate, with options or with lengths on the device";
        if family.words().1 == Backend::Grid {
            // With options a block lists its items behind all else in its shared memory, and the sort cannot follow it.
            let list = if demand.has_options { (4 * demand.items()).next_multiple_of(16) } else { 0 };
            let smem_per_block_optin_bytes = self.limits.smem_per_block_optin_bytes.checked_sub(list)?;
            let planner =
                Self { limits: DeviceLimits { smem_per_block_optin_bytes, ..self.limits }, ..*self };
            let mut choice = self
                .by(Backend::Grid, demand, why, |demand| family.launch(&planner, demand).ok_or(()))
                .ok()?;
            // The estimates are those of plain kernels. Their forms with options take 1.4 times as long in the mean.
            choice.launch.time =
                choice.launch.time.map(|time| if demand.has_options { time + time * 2 / 5 } else { time });
            choice.launch.params.list = choice.launch.shape.shared_bytes.next_multiple_of(16);
            choice.launch.shape.shared_bytes = choice.launch.params.list + list;
            return (!demand.has_options || choice.sort.is_none()).then_some(choice);
        }
        let mut launch = family.launch(self, demand)?;
        let long = serving::of_long_rows(&mut launch, self, demand);
        let are_many = demand.num_segments / 8 >= self.limits.multiprocessors.into();
        let (launch, further) = match demand.mean_length {
            Some(..=MEAN_OF_WARPS)
                if are_many && launch.serving.is_some() && launch.shape.cluster_width == 1 =>
            {
                let warps =
                    Launch { time: launch.time.map(|time| time / 2), ..warp::by_length(self, demand)? };
                (warps, [serving::behind_warps(launch, &self.limits), long])
            }
            _ => (launch, [None, long]),
        };
        Some(Choice { demand: *demand, launch, further, sort: None, why, wanted_workspace: None })
    }

    /// [`choose`](Self::choose) among the plain kernels.
    fn plain(&self, demand: &Demand, backend: BackendOverride, workspace: u64) -> Result<Choice, NoPlan> {
        // Rows that may be short are not to pay for a fill and a cooperative launch.
        let may_be_short = demand.lengths_vary
            && backend == BackendOverride::Automatic
            && self.forced.is_none()
            && self.policy.sizing != ClusterSizing::Portable;
        let selected =
            select(self.capability, demand.max_segment_size, backend).map_err(NoPlan::Unsupported)?;
        let forced = |family: Family| {
            self.by(family.words().1, demand, "forced", |demand| family.launch(self, demand).ok_or(())).ok()
        };
        if let Some(choice) = self.forced.and_then(forced) {
            return Ok(choice);
        }
        let is_free = backend == BackendOverride::Automatic;
        let why = |why| if is_free { why } else { "forced" };
        let longer = why("longer segments than the baseline covers");
        let by_clusters = |why| self.by(Backend::Cluster, demand, why, |demand| self.of_clusters(demand));
        let by_grid = |why| self.by(Backend::Grid, demand, why, |demand| self.of_grid(demand, may_be_short));
        Ok(match selected {
            Backend::Baseline => {
                let short =
                    self.by(selected, demand, why("the baseline covers the longest segment"), |demand| {
                        self.of_short(demand)
                    })?;
                // The network takes 1.5 to 2.8 times the instructions of the others, all in one block. If the host knows only upper bounds, the
                // items may be few.
                if !(is_free
                    && demand.is_known
                    && demand.len() > 1024
                    && block::sorts_by_network(&short.launch, demand))
                {
                    return Ok(short);
                }
                let why = "more items than the baseline sorts by buckets";
                short.or_faster(
                    if self.capability.cluster_capable() { by_clusters(why)? } else { by_grid(why)? },
                    workspace,
                )
            }
            Backend::Grid => by_grid(longer)?,
            Backend::Cluster => {
                let clusters = by_clusters(longer)?;
                // No kernel was faster than clusters that hold all keys, and a portable launch is one of clusters.
                let is_settled = HELD.contains(&clusters.launch.family);
                if !is_free || is_settled || self.policy.sizing == ClusterSizing::Portable {
                    return Ok(clusters);
                }
                let grid = by_grid("expected to be faster than clusters")?;
                if self.is_faster(&grid, may_be_short) {
                    clusters.or_faster(grid, workspace)
                } else {
                    clusters
                }
            }
        })
    }

    /// The same planner, whose blocks that sample have a segment each, and need no workspace.
    fn without_cooperation(&self) -> Self {
        Self { limits: DeviceLimits { cooperative: false, ..self.limits }, ..*self }
    }

    /// The `launch` of a backend, with one that sorts if its kernels do not sort so many items.
    fn by<E>(
        &self,
        backend: Backend,
        demand: &Demand,
        why: &'static str,
        launch: impl FnOnce(&Demand) -> Result<Launch, E>,
    ) -> Result<Choice, E> {
        let by = match backend {
            Backend::Baseline if demand.sorts => SortedBy::SelectingKernel,
            Backend::Cluster => SortedBy::of(demand.sorts, demand.items().into(), self.policy.sizing),
            Backend::Baseline | Backend::Grid => {
                SortedBy::of(demand.sorts, demand.items().into(), ClusterSizing::Searched)
            }
        };
        let sort = (by == SortedBy::OrderKernel).then(|| sort::launch(demand, &self.limits));
        let demand = Demand { sorts: by == SortedBy::SelectingKernel, ..*demand };
        Ok(Choice { demand, launch: launch(&demand)?, further: [None; 2], sort, why, wanted_workspace: None })
    }

    /// Among the families for segments that one block holds: the first that can serve, and is within its thresholds.
    fn of_short(&self, demand: &Demand) -> Result<Launch, NoPlan> {
        let (segments, multiprocessors) =
            (u32::try_from(demand.num_segments).unwrap_or(u32::MAX), self.limits.multiprocessors);
        let shares_warps = segments / Subwarps::MIN_SEGMENTS_PER_MULTIPROCESSOR >= multiprocessors
            && (demand.max_segment_size <= 128 || demand.max_k >= Subwarps::MIN_K_OF_LONG);
        // A multiprocessor runs 1,024 threads of 64 registers.
        let run_at_once = |family| {
            Tile::of(family, &Demand { has_options: false, ..*demand }, demand.max_segment_size)
                .is_some_and(|(tile, ..)| segments <= (1024 / tile.threads).saturating_mul(multiprocessors))
        };
        let selects_many =
            demand.items() > WARP_MAX_K && (demand.max_k < demand.max_segment_size || demand.sorts);
        let of = |family: Family, is_wanted: bool| is_wanted.then(|| family.launch(self, demand)).flatten();
        of(Family::Subwarp, shares_warps)
            .or_else(|| of(Family::Warp, !(selects_many && run_at_once(Family::Block))))
            .or_else(|| of(Family::BlockOfMoreThreads, run_at_once(Family::BlockOfMoreThreads)))
            .or_else(|| of(Family::BlockPipelined, true).filter(|launch| segments > launch.shape.blocks))
            .or_else(|| of(Family::Block, true))
            .ok_or(NoPlan::NothingLaunchable)
    }

    /// Among the families of clusters: those that hold all keys if they can, otherwise the faster of the others.
    fn of_clusters(&self, demand: &Demand) -> Result<Launch, NoPlan> {
        // This takes a search, and is not always needed.
        let radix = LazyCell::new(|| self.cluster_radix(demand, |shape| self.limits.clusters_at_once(shape)));
        let beats_radix = |sampled: &Launch| {
            // For few segments the radix kernels use clusters that are twice as wide.
            let are_few = 3 * u64::from(sampled.shape.blocks) < self.limits.multiprocessors.into();
            !are_few
                || self.policy.forced_width.is_some()
                || radix.ok().and_then(|radix| radix.time).is_none_or(|time| sampled.time <= Some(time))
        };
        let gathering = HELD
            .iter()
            .filter(|_| self.policy.forced_width.is_none())
            .find_map(|family| family.launch(self, demand));
        gathering
            .or_else(|| Family::SampledCluster.launch(self, demand).filter(beats_radix))
            .map_or_else(|| *radix, Ok)
    }

    /// Among the families without clusters: blocks that hold all keys if they can, otherwise those that sample.
    fn of_grid(&self, demand: &Demand, may_be_short: bool) -> Result<Launch, NoPlan> {
        let of = |family: Family| family.launch(self, demand);
        let sampled = match of(Family::SampledCooperative) {
            Some(launch) if may_be_short && launch.is_cooperative => {
                Family::SampledCooperative.launch(&self.without_cooperation(), demand)
            }
            launch => launch,
        };
        // `SampledBlock` serves only if it is forced: it has left slots of the output unwritten on an H200, and the cause is not known.
        let reading =
            [sampled, of(Family::DelegatesWorkspace)].into_iter().flatten().min_by_key(|launch| launch.time);
        of(Family::HeldWorkspace).or(reading).ok_or(NoPlan::NothingLaunchable)
    }

    /// Whether the grid's launch is faster than that of clusters. If both are about equal, clusters win, since they need no workspace. If rows
    /// `may_be_short`, one launch wins against two unless it takes half as long again for full rows.
    fn is_faster(&self, Choice { launch: grid, demand, .. }: &Choice, may_be_short: bool) -> bool {
        let time = |family: Family| family.launch(self, demand).and_then(|launch| launch.time);
        let sampled = time(Family::SampledCluster);
        let takes_two = may_be_short && grid.workspace_bytes > 0;
        let of_grid = grid.time.map(|time| if takes_two { time + time / 2 } else { time });
        sampled.is_none_or(|sampled| of_grid < Some(sampled))
            && of_grid.is_some_and(|grid| Some(grid + grid / 20) < time(Family::ClusterRadix))
    }

    /// The widest cluster that gathers candidates; `None` if the device, the caps or k allow none.
    pub(super) fn gathering_width(&self, demand: &Demand) -> Option<u32> {
        let width = self
            .policy
            .read_once_width(demand.items().into())
            .filter(|_| self.capability.cluster_capable())?;
        Some(width.min(self.limits.max_cluster_width))
    }
}
