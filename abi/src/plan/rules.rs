//! Which variants the caller allows, by the backend, the caps and the options of a call.

use crate::arch::MAX_PORTABLE_CLUSTER_WIDTH;
use crate::plan::planner::Planner;
use crate::plan::problem::Problem;
use crate::plan::variant::{Family, LaunchStyle, Variant};
use crate::policy::{ClusterPolicy, ClusterSizing};
use crate::selector::{Backend, BackendOverride, UnsupportedRequest, select_backend};

/// What an estimate assumes of the rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AssumedLengths {
    /// All are as long as they may be.
    Full,
    /// They may be full, or most of them much shorter.
    MayBeShort,
}

/// A rule that keeps a variant which can serve a call from competing for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PruningRule {
    /// A caller who chooses a backend or shapes its clusters asks for the plain kernels.
    PlainKernelsRequested,
    /// The prefill kernel competes only for calls that are like a prefill.
    NotPrefillShaped,
    /// The late style is left to the tuner.
    LateStyleNeedsTuning,
    /// Options are left to the serving kernel, and not to further launches.
    PreferServingForOptions,
    /// So are rows that may be short.
    PreferServingForShortRows,
}

impl PruningRule {
    /// All of them.
    pub const ALL: [Self; 5] = [
        Self::PlainKernelsRequested,
        Self::NotPrefillShaped,
        Self::LateStyleNeedsTuning,
        Self::PreferServingForOptions,
        Self::PreferServingForShortRows,
    ];
}

impl Planner {
    /// The first rule that keeps a variant from being a [rival](Self::rivals). The fit tells what each costs.
    pub fn pruning_rule(&self, variant: Variant, demand: &Problem) -> Option<PruningRule> {
        PlanContext::new(self, demand, BackendOverride::Automatic).ok()?.pruning_rule(variant)
    }
}

/// A demand on a device, with the facts that the rules ask for of each variant.
#[derive(Clone, Copy)]
pub(super) struct PlanContext<'a> {
    pub(super) planner: &'a Planner,
    pub(super) problem: &'a Problem,
    /// The backend that the caller forces, or else the one for segments of this length on this device.
    pub(super) backend: Backend,
    pub(super) is_backend_forced: bool,
    pub(super) has_cluster_caps: bool,
    /// Whether the caller's caps ask for the portable launch of clusters.
    pub(super) is_portable: bool,
    pub(super) lengths: AssumedLengths,
}

impl<'a> PlanContext<'a> {
    /// An error if no backend serves the demand, or not the one that is forced.
    pub(super) fn new(
        planner: &'a Planner,
        problem: &'a Problem,
        wanted: BackendOverride,
    ) -> Result<Self, UnsupportedRequest> {
        let backend = select_backend(planner.capability, problem.max_segment_size, wanted)?;
        let is_backend_forced = wanted != BackendOverride::Automatic;
        let is_portable = planner.policy.sizing == ClusterSizing::Portable;
        let is_anything_forced = is_backend_forced || is_portable || planner.forced_family.is_some();
        let may_be_short = problem.has_device_lengths && !is_anything_forced;
        let lengths = if may_be_short { AssumedLengths::MayBeShort } else { AssumedLengths::Full };
        // To allow wider clusters than the default restricts nothing.
        let max_cluster_width =
            planner.policy.max_cluster_width.filter(|&cap| cap <= MAX_PORTABLE_CLUSTER_WIDTH);
        let has_cluster_caps =
            ClusterPolicy { max_cluster_width, ..planner.policy } != ClusterPolicy::DEFAULT;
        Ok(Self { planner, problem, backend, is_backend_forced, has_cluster_caps, is_portable, lengths })
    }

    /// Whether a test or a measurement forces this family.
    pub(super) fn is_family_forced(&self, family: Family) -> bool {
        self.planner.forced_family == Some(family)
    }

    /// Whether no rule bars the variant. Its family may still have no launch for the call.
    pub(super) fn allows(&self, variant: Variant) -> bool {
        // Only a call that has options can leave them to other launches.
        (self.problem.has_options || !variant.uses_auxiliary_launches)
            && self.allows_backend_of(variant.family)
            // A measurement may force the width of clusters.
            && (variant.family.backend() != Backend::Cluster || self.planner.policy.tries_width(variant.width))
            // A divided launch takes the whole device and a workspace, which a caller who forces a backend or
            // portable clusters has not asked for.
            && (variant.style != LaunchStyle::Divided || !(self.is_backend_forced || self.is_portable))
    }

    /// A forced backend bars the others, and so do portable clusters. A forced family overrules both.
    fn allows_backend_of(&self, family: Family) -> bool {
        let backend = family.backend();
        if self.is_family_forced(family) {
            return true;
        }
        if self.is_backend_forced {
            // The grid leaves most options to other launches, and these need a workspace. A block of the
            // serving kernel needs none.
            let stands_in = self.backend == Backend::Grid
                && matches!(family, Family::Serving(_))
                && self.problem.has_options
                && !self.problem.has_only_grid_options;
            return backend == self.backend || stands_in;
        }
        if self.is_portable && self.backend == Backend::Cluster {
            return match backend {
                Backend::Cluster => true,
                Backend::Grid => false,
                // No portable cluster serves options, and a block of the serving kernel does.
                Backend::Baseline => self.problem.has_options,
            };
        }
        true
    }

    /// Whether the variant competes. The others run only if none of these serves the call, or if a tuner
    /// names them.
    pub(super) fn passes_pruning_rules(&self, variant: Variant) -> bool {
        self.pruning_rule(variant).is_none()
    }

    fn pruning_rule(&self, variant: Variant) -> Option<PruningRule> {
        let Variant { family, style, uses_auxiliary_launches, .. } = variant;
        let is_plain = !self.problem.has_options && self.lengths == AssumedLengths::Full;
        if family.is_serving() && is_plain && (self.has_cluster_caps || self.is_backend_forced)
            || family.is_prefill() && self.has_cluster_caps
        {
            Some(PruningRule::PlainKernelsRequested)
        } else if family.is_prefill() && !self.problem.is_prefill_shaped() {
            Some(PruningRule::NotPrefillShaped)
        } else if style == LaunchStyle::LateLoads {
            Some(PruningRule::LateStyleNeedsTuning)
        } else if self.prefers_serving_kernel(variant) {
            Some(if uses_auxiliary_launches {
                PruningRule::PreferServingForOptions
            } else {
                PruningRule::PreferServingForShortRows
            })
        } else {
            None
        }
    }

    /// The serving kernel takes lengths and options in one launch, whose time follows each row's length.
    /// Short rows under a bound of 131,072 take it 4.5 µs in `benches/results/h200-lengths.csv`, so one
    /// more launch would nearly double their time. No other family has been timed with such lengths.
    fn prefers_serving_kernel(&self, variant: Variant) -> bool {
        /// From this length on, a row takes far longer than a launch.
        const MIN_LONG_ROW_LEN: u32 = 1 << 21;
        let is_around = variant.uses_auxiliary_launches;
        if !self.problem.supports_item_list() || !(is_around || self.lengths == AssumedLengths::MayBeShort) {
            return false;
        }
        match variant.family {
            Family::SampledCooperative => {
                self.problem.typical_len() < MIN_LONG_ROW_LEN && !self.is_backend_forced
            }
            // No warp orders by magnitude itself.
            Family::Subwarp | Family::Warp => is_around && !self.problem.is_by_magnitude,
            family => is_around || !(family.is_serving() || family.is_prefill()),
        }
    }
}
