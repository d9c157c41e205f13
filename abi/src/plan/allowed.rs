//! Which variants the caller allows, by the backend, the caps and the options of a call.

use crate::arch::MAX_PORTABLE_CLUSTER_WIDTH;
use crate::plan::demand::Demand;
use crate::plan::planner::Planner;
use crate::plan::variant::{Family, Style, Variant};
use crate::policy::{ClusterPolicy, ClusterSizing};
use crate::selector::{Backend, BackendOverride, Unsupported, select};

/// What an estimate assumes of the rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowLengths {
    /// All are as long as they may be.
    Full,
    /// They may be full, or most of them much shorter.
    MayBeShort,
}

/// A rule that keeps a variant which can serve a call from competing for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A caller who chooses a backend or shapes its clusters asks for the plain kernels.
    PlainKernels,
    /// The prefill kernel competes only for calls that are like a prefill.
    OnlyPrefills,
    /// The late style is left to the tuner.
    NoLateStyle,
    /// Options are left to the serving kernel, and not to further launches.
    OptionsToServing,
    /// So are rows that may be short.
    LengthsToServing,
}

impl Rule {
    /// All of them.
    pub const ALL: [Self; 5] = [
        Self::PlainKernels,
        Self::OnlyPrefills,
        Self::NoLateStyle,
        Self::OptionsToServing,
        Self::LengthsToServing,
    ];
}

impl Planner {
    /// The first rule that keeps a variant from being a [rival](Self::rivals). The fit tells what each costs.
    pub fn rule_against(&self, variant: Variant, demand: &Demand) -> Option<Rule> {
        Call::of(self, demand, BackendOverride::Automatic).ok()?.rule_against(variant)
    }
}

/// A demand on a device, with the facts that the rules ask for of each variant.
#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) planner: &'a Planner,
    pub(super) demand: &'a Demand,
    /// The backend that the caller forces, or else the one for segments of this length on this device.
    pub(super) backend: Backend,
    pub(super) is_backend_forced: bool,
    pub(super) has_caps: bool,
    /// Whether the caller's caps ask for the portable launch of clusters.
    pub(super) is_portable: bool,
    pub(super) lengths: RowLengths,
}

impl<'a> Call<'a> {
    /// An error if no backend serves the demand, or not the one that is forced.
    pub(super) fn of(
        planner: &'a Planner,
        demand: &'a Demand,
        wanted: BackendOverride,
    ) -> Result<Self, Unsupported> {
        let backend = select(planner.capability, demand.max_segment_size, wanted)?;
        let is_backend_forced = wanted != BackendOverride::Automatic;
        let is_portable = planner.policy.sizing == ClusterSizing::Portable;
        let is_anything_forced = is_backend_forced || is_portable || planner.forced.is_some();
        let may_be_short = demand.lengths_vary && !is_anything_forced;
        let lengths = if may_be_short { RowLengths::MayBeShort } else { RowLengths::Full };
        // To allow wider clusters than the default restricts nothing.
        let max_cluster_width =
            planner.policy.max_cluster_width.filter(|&cap| cap <= MAX_PORTABLE_CLUSTER_WIDTH);
        let has_caps = ClusterPolicy { max_cluster_width, ..planner.policy } != ClusterPolicy::DEFAULT;
        Ok(Self { planner, demand, backend, is_backend_forced, has_caps, is_portable, lengths })
    }

    /// Whether a test or a measurement forces this family.
    pub(super) fn forces(&self, family: Family) -> bool {
        self.planner.forced == Some(family)
    }

    /// Whether no rule bars the variant. Its family may still have no launch for the call.
    pub(super) fn allows(&self, variant: Variant) -> bool {
        // Only a call that has options can leave them to other launches.
        (self.demand.has_options || !variant.options_in_other_launches)
            && self.allows_backend_of(variant.family)
            // A measurement may force the width of clusters.
            && (variant.family.backend() != Backend::Cluster || self.planner.policy.tries_width(variant.width))
            // A divided launch takes the whole device and a workspace, which a caller who forces a backend or
            // portable clusters has not asked for.
            && (variant.style != Style::Divided || !(self.is_backend_forced || self.is_portable))
    }

    /// A forced backend bars the others, and so do portable clusters. A forced family overrules both.
    fn allows_backend_of(&self, family: Family) -> bool {
        let backend = family.backend();
        if self.forces(family) {
            return true;
        }
        if self.is_backend_forced {
            // The grid leaves most options to other launches, and these need a workspace. A block of the
            // serving kernel needs none.
            let stands_in = self.backend == Backend::Grid
                && matches!(family, Family::Serving(_))
                && self.demand.has_options
                && !self.demand.has_only_grid_options;
            return backend == self.backend || stands_in;
        }
        if self.is_portable && self.backend == Backend::Cluster {
            return match backend {
                Backend::Cluster => true,
                Backend::Grid => false,
                // No portable cluster serves options, and a block of the serving kernel does.
                Backend::Baseline => self.demand.has_options,
            };
        }
        true
    }

    /// Whether the variant competes. The others run only if none of these serves the call, or if a tuner
    /// names them.
    pub(super) fn wants(&self, variant: Variant) -> bool {
        self.rule_against(variant).is_none()
    }

    fn rule_against(&self, variant: Variant) -> Option<Rule> {
        let Variant { family, style, options_in_other_launches, .. } = variant;
        let is_plain = !self.demand.has_options && self.lengths == RowLengths::Full;
        if family.is_serving() && is_plain && (self.has_caps || self.is_backend_forced)
            || family.is_prefill() && self.has_caps
        {
            Some(Rule::PlainKernels)
        } else if family.is_prefill() && !self.demand.is_like_a_prefill() {
            Some(Rule::OnlyPrefills)
        } else if style == Style::Late {
            Some(Rule::NoLateStyle)
        } else if self.leaves_to_serving(variant) {
            Some(if options_in_other_launches { Rule::OptionsToServing } else { Rule::LengthsToServing })
        } else {
            None
        }
    }

    /// The serving kernel takes lengths and options in one launch, whose time follows each row's length.
    /// Short rows under a bound of 131,072 take it 4.5 µs in `benches/results/h200-lengths.csv`, so one
    /// more launch would nearly double their time. No other family has been timed with such lengths.
    fn leaves_to_serving(&self, variant: Variant) -> bool {
        /// From this length on, a row takes far longer than a launch.
        const LONG: u32 = 1 << 21;
        let is_around = variant.options_in_other_launches;
        if !self.demand.can_be_listed() || !(is_around || self.lengths == RowLengths::MayBeShort) {
            return false;
        }
        match variant.family {
            Family::SampledCooperative => self.demand.usual_len() < LONG && !self.is_backend_forced,
            // No warp orders by magnitude itself.
            Family::Subwarp | Family::Warp => is_around && !self.demand.by_magnitude,
            family => is_around || !(family.is_serving() || family.is_prefill()),
        }
    }
}
