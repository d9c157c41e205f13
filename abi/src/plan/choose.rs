//! Which family serves a call: of those whose estimates hold for such a call, the one of least time.

use super::{Around, Choice, Demand, DeviceLimits, Family, NoPlan, ServingVariant, block, subwarp};
use crate::arch::ComputeCapability;
use crate::policy::{ClusterPolicy, ClusterSizing};
use crate::selector::{Backend, BackendOverride, select};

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

/// Whose offers are compared. Those of a later round count only if nobody of an earlier one serves the call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Round {
    Forced,
    /// The families that are made for such calls, so that their estimates hold.
    Suited,
    Others,
}

/// What decides the rounds of a call.
#[derive(Clone, Copy)]
struct Call<'a> {
    planner: &'a Planner,
    demand: &'a Demand,
    /// The backend for its length, or the one that is forced.
    selected: Backend,
    is_backend_forced: bool,
    /// Whether only the device knows the lengths, and the caller leaves the kernel to the planner.
    may_be_short: bool,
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
    /// # Errors
    ///
    /// If no kernel serves the call, or none of the backend that is forced.
    pub fn choose(
        &self,
        demand: &Demand,
        backend: BackendOverride,
        workspace: u64,
    ) -> Result<Choice, NoPlan> {
        let selected =
            select(self.capability, demand.max_segment_size, backend).map_err(NoPlan::Unsupported)?;
        let is_backend_forced = backend != BackendOverride::Automatic;
        let is_free =
            !is_backend_forced && self.forced.is_none() && self.policy.sizing != ClusterSizing::Portable;
        let call = Call {
            planner: self,
            demand,
            selected,
            is_backend_forced,
            may_be_short: is_free && demand.lengths_vary,
        };
        let chosen = [Round::Forced, Round::Suited, Round::Others]
            .into_iter()
            .find_map(|round| call.best(round, workspace));
        // Cluster radix serves all that clusters can, so it knows what is in the way.
        let why_not = || (selected == Backend::Cluster).then(|| self.cluster_radix(demand).err()).flatten();
        chosen.ok_or_else(|| why_not().unwrap_or(NoPlan::NothingLaunchable))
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

impl Call<'_> {
    /// The fastest offer of a round for which the workspace suffices. If there is none, the fastest of all.
    fn best(&self, round: Round, workspace: u64) -> Option<Choice> {
        let (mut fastest, mut affordable) = (None::<Choice>, None::<Choice>);
        // A forced family serves the options itself if it can.
        for serves_options in [true, false].into_iter().skip(usize::from(!self.demand.has_options)) {
            if round == Round::Forced && fastest.is_some() {
                break;
            }
            let families =
                Family::ALL.iter().filter(|&&family| self.round(family, serves_options) == Some(round));
            for offer in families.filter_map(|&family| {
                self.planner.offer(family, self.demand, serves_options, self.may_be_short)
            }) {
                for (best, may_win) in
                    [(&mut fastest, true), (&mut affordable, offer.whole_workspace() <= workspace)]
                {
                    if may_win && best.is_none_or(|best| offer.time < best.time) {
                        *best = Some(offer);
                    }
                }
            }
        }
        let fastest = fastest?;
        let chosen = affordable.or_else(|| self.lone_block(&fastest, round, workspace)).unwrap_or(fastest);
        let wanted_workspace = (chosen != fastest).then(|| fastest.whole_workspace());
        Some(Choice { why: self.why(&chosen, round), wanted_workspace, ..chosen })
    }

    /// Where [`Family::SampledBlock`] would be the fastest, programs rely on needing no workspace. A large block for each segment takes its place.
    fn lone_block(&self, fastest: &Choice, round: Round, workspace: u64) -> Option<Choice> {
        (round != Round::Forced && fastest.launch.family.words().backend == Backend::Grid).then_some(())?;
        let alone = |family| self.planner.offer(family, self.demand, false, true);
        alone(Family::SampledBlock).filter(|small| small.time <= fastest.time)?;
        alone(Family::SampledCooperative).filter(|large| large.whole_workspace() <= workspace)
    }

    /// The round of a family's form with options, or of its plain one. None if it must not serve the call.
    fn round(&self, family: Family, serves_options: bool) -> Option<Round> {
        let (Self { planner, demand, selected, .. }, backend) = (*self, family.words().backend);
        if planner.forced == Some(family) {
            return Some(Round::Forced);
        }
        // Portable clusters are asked for in place of the grid.
        let is_portable = selected == Backend::Cluster && planner.policy.sizing == ClusterSizing::Portable;
        let is_barred =
            self.is_backend_forced && backend != selected || is_portable && backend == Backend::Grid;
        // `SampledBlock` has left slots of the output unwritten on an H200, and the cause is not known.
        if is_barred || family == Family::SampledBlock {
            return None;
        }
        let is_of_server = demand.can_be_listed() && (demand.has_options || self.may_be_short);
        let lacks_options = demand.can_be_listed() && demand.has_options && !serves_options;
        // The families for long rows have not been timed on short ones.
        let is_for_length =
            || selected != Backend::Baseline || demand.is_known && block::sorts_by_network(demand);
        let is_suited = match family {
            Family::Subwarp => !lacks_options && subwarp::pays(planner, demand),
            Family::Warp => !lacks_options,
            Family::HeldWorkspace | Family::DelegatesWorkspace => {
                // Without clusters only the grid gives a long row more than one block. That is worth more launches.
                let is_compacted_row = self.may_be_short && matches!(demand.around, Around::Compaction(_));
                let is_only_way = || {
                    (!lacks_options || demand.around == Around::MapIndices || is_compacted_row)
                        && planner.gathering_width(demand).is_none()
                };
                let is_made_for_it = family == Family::DelegatesWorkspace && !lacks_options;
                is_for_length() && (!is_of_server || is_made_for_it || is_only_way())
            }
            Family::SampledCooperative => {
                is_for_length() && !lacks_options && !(is_of_server && self.may_be_short)
            }
            // They are sized for the longest row, and take as long for any other.
            Family::Block | Family::BlockOfMoreThreads | Family::BlockPipelined => !is_of_server,
            Family::HeldCluster | Family::HeldClusterLong => {
                is_for_length() && !is_of_server && planner.policy.forced_width.is_none()
            }
            Family::SampledBlock | Family::SampledCluster | Family::ClusterRadix => {
                is_for_length() && !is_of_server
            }
            // No GPU has shown yet whether they are faster for plain calls.
            Family::ServingSmall
            | Family::Serving
            | Family::ServingLarge
            | Family::ServingClusterSmall
            | Family::ServingCluster
            | Family::ServingClusterLarge => {
                return (is_of_server && !lacks_options).then_some(Round::Suited);
            }
        };
        Some(if is_suited { Round::Suited } else { Round::Others })
    }

    fn why(&self, choice: &Choice, round: Round) -> &'static str {
        let Choice { launch, demand, .. } = choice;
        match (self.selected, launch.family.words().backend) {
            _ if round == Round::Forced || self.is_backend_forced => "forced",
            _ if launch.family != Family::Warp && (demand.has_options || launch.serving.is_some()) => {
                "the least time by estimate, with options or with lengths on the device"
            }
            (_, Backend::Baseline) => "the baseline covers the longest segment",
            (Backend::Baseline, _) => "more items than the baseline sorts by buckets",
            (Backend::Cluster, Backend::Grid) => "expected to be faster than clusters",
            _ => "longer segments than the baseline covers",
        }
    }
}
