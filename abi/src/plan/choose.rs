//! Which variant serves a call: of those whose estimates hold for such a call, the one of least time.

use super::family::{Trusted, serving, sorts_by_network};
use super::{Choice, Demand, DeviceLimits, Family, Form, NoPlan, ServingVariant, Variant};
use crate::arch::ComputeCapability;
use crate::params::ServingPlan;
use crate::policy::{ClusterPolicy, ClusterSizing};
use crate::selector::{Backend, BackendOverride as Override, select};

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
    pub serving_variant: ServingVariant,
}

impl Planner {
    /// That of an H200 without caps.
    pub const H200: Self = Self {
        capability: ComputeCapability::new(9, 0),
        limits: DeviceLimits::H200,
        policy: ClusterPolicy::DEFAULT,
        forced: None,
        serving_variant: ServingVariant::Usual,
    };

    /// Every variant that can serve a call within the caps and the backend. Of two with the same launch
    /// only the usual one is listed.
    pub fn variants(&self, demand: &Demand, backend: Override) -> impl Iterator<Item = Choice> {
        self.listed(demand, backend, |_, _| true)
    }

    /// One of them, even if its launch is the usual one's.
    pub fn variant(&self, wanted: Variant, demand: &Demand, backend: Override) -> Option<Choice> {
        self.listed(demand, backend, |one, _| one == wanted).next()
    }

    /// Those that are `wanted`, by their name and by whether they are trusted.
    fn listed(
        &self,
        demand: &Demand,
        backend: Override,
        wanted: impl Fn(Variant, bool) -> bool,
    ) -> impl Iterator<Item = Choice> {
        let selected = select(self.capability, demand.max_segment_size, backend).ok();
        let (is_forced, is_portable) =
            (backend != Override::Automatic, self.policy.sizing == ClusterSizing::Portable);
        let may_be_short = demand.lengths_vary && !is_forced && !is_portable && self.forced.is_none();
        let is_allowed = move |&Variant { family, width, form, is_around }: &Variant| {
            let own = family.words().backend;
            let is_other = own == Backend::Grid || own == Backend::Baseline && !demand.has_options;
            // Portable clusters are asked for in place of other backends.
            let is_barred = is_forced && selected != Some(own)
                || is_portable && selected == Some(Backend::Cluster) && is_other;
            (!is_barred || self.forced == Some(family))
                && (own != Backend::Cluster || self.policy.tries_width(width))
                && (demand.has_options || !is_around)
                && (form != Form::Divided || !is_forced && !is_portable)
        };
        let kind = self.kind_of(demand, backend, may_be_short);
        let trusts = trusts(demand, selected, kind);
        let mut usual = None;
        Variant::all().filter(is_allowed).filter_map(move |variant| {
            let trusts = trusts(variant);
            let offer = (selected.is_some() && wanted(variant, trusts))
                .then(|| self.offer(variant, demand, may_be_short))?;
            let launch = offer.map(|offer| (offer.launch.shape, offer.launch.params, offer.launch.serving));
            if variant.form == Form::Usual {
                usual = launch;
            }
            let offer = offer.filter(|_| variant.form == Form::Usual || launch != usual)?;
            let why = why(&offer, selected?, is_forced || self.forced == Some(variant.family));
            let is_unsuited = kind.contains(Trusted::USUAL_ROWS)
                && variant.family.is_serving()
                && !serving::suits_plain_call(&offer.launch, demand, selected == Some(Backend::Baseline));
            Some(Choice { is_trusted: trusts && offer.launch.is_trusted && !is_unsuited, why, ..offer })
        })
    }

    /// The columns of the table of families in which a call stands.
    fn kind_of(&self, demand: &Demand, backend: Override, may_be_short: bool) -> Trusted {
        // A caller who chooses a backend or shapes its clusters asks for the plain kernels of that backend.
        let is_left_to_planner = backend == Override::Automatic && self.policy == ClusterPolicy::DEFAULT;
        if !demand.can_be_listed() {
            Trusted::PLAIN
        } else if may_be_short {
            Trusted::LENGTHS
        } else if demand.has_options {
            Trusted::OPTIONS
        } else if demand.has_usual_rows && demand.is_known && is_left_to_planner {
            Trusted::PLAIN | Trusted::USUAL_ROWS
        } else {
            Trusted::PLAIN
        }
    }

    /// Chooses the kernels of a call that has `workspace` bytes of workspace. If it needs more in any case,
    /// it is planned as if it had them.
    ///
    /// # Errors
    ///
    /// If no kernel serves the call, or none of the backend that is forced.
    pub fn choose(&self, demand: &Demand, backend: Override, workspace: u64) -> Result<Choice, NoPlan> {
        let selected =
            select(self.capability, demand.max_segment_size, backend).map_err(NoPlan::Unsupported)?;
        // A forced family comes first, and serves the options itself if it can.
        let standing = |choice: &Choice| match choice.variant {
            Variant { family, is_around, .. } if self.forced == Some(family) => {
                (0, is_around, !choice.launch.is_trusted)
            }
            _ => (1, !choice.is_trusted, !choice.launch.is_trusted),
        };
        // The fastest of some variants, and the fastest for which the workspace suffices.
        let best_of = |wanted: &dyn Fn(Variant, bool) -> bool| {
            let (mut fastest, mut affordable) = (None::<Choice>, None::<Choice>);
            for offer in self.listed(demand, backend, wanted) {
                let beats = |best: Choice| (standing(&offer), offer.time) < (standing(&best), best.time);
                if fastest.is_none_or(beats) {
                    fastest = Some(offer);
                }
                if offer.whole_workspace() <= workspace && affordable.is_none_or(beats) {
                    affordable = Some(offer);
                }
            }
            fastest.map(|fastest| (fastest, affordable))
        };
        // Pricing takes the host's time, so the others are priced only if they can win.
        let best = (self.forced.and_then(|family| best_of(&|one, _| one.family == family)))
            .or_else(|| best_of(&|_, trusts| trusts).filter(|(fastest, _)| fastest.is_trusted))
            .or_else(|| best_of(&|_, _| true));
        // Cluster radix serves all that clusters can, so it knows what is in the way.
        let why_not = || (selected == Backend::Cluster).then(|| self.cluster_radix(demand).err()).flatten();
        let (fastest, affordable) = best.ok_or_else(|| why_not().unwrap_or(NoPlan::NothingLaunchable))?;
        let affordable = affordable.filter(|offer| standing(offer) == standing(&fastest));
        let chosen = affordable.or_else(|| self.lone_block(&fastest, demand, workspace)).unwrap_or(fastest);
        Ok(Choice { wanted_workspace: (chosen != fastest).then(|| fastest.whole_workspace()), ..chosen })
    }

    /// A block for each segment, in place of a launch of the grid backend that needs more workspace than the
    /// call has. Programs rely on needing none for many segments. For few, such blocks leave most of the
    /// GPU idle, and the call asks for its workspace instead.
    fn lone_block(&self, fastest: &Choice, demand: &Demand, workspace: u64) -> Option<Choice> {
        const MOST_SLOWDOWN: u64 = 2;
        let family = fastest.variant.family;
        if self.forced == Some(family) || family.words().backend != Backend::Grid {
            return None;
        }
        let variant =
            Variant { family: Family::SampledCooperative, is_around: demand.has_options, ..fastest.variant };
        let lone = self.offer(variant, demand, true)?;
        let is_fast_enough = lone.time <= fastest.time.saturating_mul(MOST_SLOWDOWN);
        (is_fast_enough && lone.whole_workspace() <= workspace).then_some(Choice { why: fastest.why, ..lone })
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

/// Whether the table of families says that a variant's estimate holds for a call of a `kind`, whose length
/// has `selected` a backend.
fn trusts(demand: &Demand, selected: Option<Backend>, kind: Trusted) -> impl Fn(Variant) -> bool {
    let is_long = selected != Some(Backend::Baseline) || demand.is_known && sorts_by_network(demand);
    let needs_block = demand.by_magnitude && demand.len() <= ServingPlan::WARP_LEN;
    move |variant| {
        let (.., trusted) = variant.family.row();
        // Options that the serving kernel has are not worth further launches, unless these let a warp replace
        // a block.
        let lacks_options = variant.is_around && demand.can_be_listed() && !needs_block;
        (is_long || !trusted.contains(Trusted::IF_LONG)) && trusted.intersects(kind) && !lacks_options
    }
}

fn why(Choice { launch, demand, .. }: &Choice, selected: Backend, is_forced: bool) -> &'static str {
    match (selected, launch.family.words().backend) {
        _ if is_forced => "forced",
        _ if launch.serving.is_some() && demand.is_known && !demand.has_options => {
            "the least time by estimate"
        }
        _ if launch.family != Family::Warp && (demand.has_options || launch.serving.is_some()) => {
            "the least time by estimate, with options or with lengths on the device"
        }
        (_, Backend::Baseline) => "the baseline covers the longest segment",
        (Backend::Baseline, _) => "more items than the baseline sorts by buckets",
        (Backend::Cluster, Backend::Grid) => "expected to be faster than clusters",
        _ => "longer segments than the baseline covers",
    }
}
