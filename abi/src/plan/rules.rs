//! The rules that decide which variants the caller allows for a call, and which of those *compete* for it.
//! The planner picks the fastest competing variant, and turns to the others only if none of these can run.

use crate::arch::MAX_PORTABLE_CLUSTER_WIDTH;
use crate::plan::planner::Planner;
use crate::plan::problem::Problem;
use crate::plan::variant::{Family, LaunchStyle, Variant};
use crate::policy::{ClusterPolicy, ClusterSizing};
use crate::selector::{Backend, BackendOverride, UnsupportedRequest, select_backend};

/// What an estimate assumes about the lengths of the rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AssumedLengths {
    /// All rows are *full*: they have the length that the launch is sized for, which is usually the maximum
    /// length.
    Full,
    /// Either all rows are [full](Self::Full), or most rows are much shorter. The estimate is the geometric
    /// mean of the two cases.
    MayBeShort,
}

/// A rule that keeps a variant from competing for a call, although the variant supports the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PruningRule {
    /// The caller sets [cluster caps](Planner::policy) or forces a backend. These settings are meant for the
    /// kernels other than serving and prefill, which this rule calls *plain*. The serving kernel then
    /// competes only for calls with options or with rows that may be short. With cluster caps, the prefill
    /// kernel does not compete at all.
    PlainKernelsRequested,
    /// The prefill kernel competes only for calls that have many rows and select a large fraction of each.
    NotPrefillShaped,
    /// Only the tuner chooses [`LaunchStyle::LateLoads`].
    LateStyleNeedsTuning,
    /// The variant would apply the options with auxiliary launches, whereas the serving kernel needs none.
    PreferServingForOptions,
    /// The rows may be much shorter than their maximum length, and the serving kernel adapts to that.
    PreferServingForShortRows,
}

impl PruningRule {
    /// All rules, in the order in which they are checked.
    pub const ALL: [Self; 5] = [
        Self::PlainKernelsRequested,
        Self::NotPrefillShaped,
        Self::LateStyleNeedsTuning,
        Self::PreferServingForOptions,
        Self::PreferServingForShortRows,
    ];
}

impl Planner {
    /// Returns the first rule that excludes `variant` from the [feasible variants](Self::feasible_variants).
    /// The tool that fits the cost model uses it to report how much time is lost to each rule.
    pub fn pruning_rule(&self, variant: Variant, problem: &Problem) -> Option<PruningRule> {
        PlanContext::new(self, problem, BackendOverride::Automatic).ok()?.pruning_rule(variant)
    }

    /// Returns whether the caller's [`ClusterPolicy`] differs from the default, other than by allowing wider
    /// clusters.
    pub(super) fn has_cluster_caps(&self) -> bool {
        // By default, clusters are limited to the portable width of 8. A higher limit restricts nothing, so
        // it does not count as a cap.
        let max_cluster_width =
            self.policy.max_cluster_width.filter(|&cap| cap <= MAX_PORTABLE_CLUSTER_WIDTH);
        ClusterPolicy { max_cluster_width, ..self.policy } != ClusterPolicy::DEFAULT
    }
}

/// A call and a planner, together with the derived facts that the rules need for every variant.
#[derive(Clone, Copy)]
pub(super) struct PlanContext<'a> {
    pub(super) planner: &'a Planner,
    pub(super) problem: &'a Problem,
    /// The backend that the caller forces, or else the default backend for this segment length and device.
    pub(super) backend: Backend,
    pub(super) is_backend_forced: bool,
    /// The result of [`Planner::has_cluster_caps`].
    pub(super) has_cluster_caps: bool,
    /// Whether the caller asks for [`ClusterSizing::Portable`].
    pub(super) is_portable: bool,
    /// The rows are assumed to be possibly short if their lengths are in device memory, unless the caller
    /// forces a backend, a family or portable clusters.
    pub(super) lengths: AssumedLengths,
}

impl<'a> PlanContext<'a> {
    /// Returns an error if no backend supports the call, or if the forced backend does not.
    pub(super) fn new(
        planner: &'a Planner,
        problem: &'a Problem,
        requested: BackendOverride,
    ) -> Result<Self, UnsupportedRequest> {
        let backend = select_backend(planner.capability, problem.max_segment_size, requested)?;
        let is_backend_forced = requested != BackendOverride::Automatic;
        let is_portable = planner.policy.sizing == ClusterSizing::Portable;
        let is_anything_forced = is_backend_forced || is_portable || planner.forced_family.is_some();
        let may_be_short = problem.has_device_lengths && !is_anything_forced;
        let lengths = if may_be_short { AssumedLengths::MayBeShort } else { AssumedLengths::Full };
        let has_cluster_caps = planner.has_cluster_caps();
        Ok(Self { planner, problem, backend, is_backend_forced, has_cluster_caps, is_portable, lengths })
    }

    /// Returns whether a test or a measurement forces `family`.
    pub(super) fn is_family_forced(&self, family: Family) -> bool {
        self.planner.forced_family == Some(family)
    }

    /// Returns whether the caller's settings allow `variant`. The variant may still not support the call.
    pub(super) fn allows(&self, variant: Variant) -> bool {
        // Only a call with options can use auxiliary launches.
        (self.problem.has_options || !variant.uses_auxiliary_launches)
            && self.allows_backend_of(variant.family)
            // A measurement may force the cluster width.
            && (variant.family.backend() != Backend::Cluster || self.planner.policy.tries_width(variant.width))
            // A divided launch uses the whole device and needs a workspace. A caller who forces a backend or
            // portable clusters does not expect that.
            && (variant.style != LaunchStyle::Divided || !(self.is_backend_forced || self.is_portable))
    }

    /// Returns whether the family's backend is allowed. Forcing a backend excludes the other backends. Asking
    /// for portable clusters does so only if the cluster backend is the default for the call. Both rules have
    /// an exception for calls with options, which the body explains. A forced family is always allowed.
    fn allows_backend_of(&self, family: Family) -> bool {
        let backend = family.backend();
        if self.is_family_forced(family) {
            return true;
        }
        if self.is_backend_forced {
            // The grid kernel leaves most options to auxiliary launches, which need a workspace. The serving
            // kernel without clusters needs no workspace, so it may substitute for the grid kernel.
            let is_serving_substitute = self.backend == Backend::Grid
                && matches!(family, Family::Serving(_))
                && self.problem.has_options
                && !self.problem.has_only_grid_options;
            return backend == self.backend || is_serving_substitute;
        }
        if self.is_portable && self.backend == Backend::Cluster {
            return match backend {
                Backend::Cluster => true,
                Backend::Grid => false,
                // No portable cluster kernel supports options, but the serving kernel without clusters does.
                Backend::Baseline => self.problem.has_options,
            };
        }
        true
    }

    /// Returns whether `variant` competes for the call. A pruned variant runs only if no competing variant
    /// can, or if a tuner selects it.
    pub(super) fn passes_pruning_rules(&self, variant: Variant) -> bool {
        self.pruning_rule(variant).is_none()
    }

    fn pruning_rule(&self, variant: Variant) -> Option<PruningRule> {
        let Variant { family, style, uses_auxiliary_launches, .. } = variant;
        let has_full_rows_and_no_options = !self.problem.has_options && self.lengths == AssumedLengths::Full;
        if family.is_serving()
            && has_full_rows_and_no_options
            && (self.has_cluster_caps || self.is_backend_forced)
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

    /// Returns whether `variant` is pruned in favour of the serving kernel, because the call has options or
    /// its rows may be short.
    ///
    /// The serving kernel handles options and short rows in one launch, whose time depends on each row's
    /// actual length. In `benches/results/h200-lengths.csv`, it takes 4.5 µs for short rows with a maximum
    /// length of 131,072, so an additional launch would nearly double the time. No other family has been
    /// timed with such lengths.
    fn prefers_serving_kernel(&self, variant: Variant) -> bool {
        /// From this length on, a row takes far longer than an additional launch.
        const MIN_LONG_ROW_LEN: u32 = 1 << 21;
        let uses_auxiliary_launches = variant.uses_auxiliary_launches;
        if !self.problem.is_within_serving_limits()
            || !(uses_auxiliary_launches || self.lengths == AssumedLengths::MayBeShort)
        {
            return false;
        }
        match variant.family {
            // The grid kernel still competes for very long rows, and if the caller forces its backend.
            Family::SampledCooperative => {
                self.problem.typical_len() < MIN_LONG_ROW_LEN && !self.is_backend_forced
            }
            // The subwarp and warp kernels still compete for rows that may be short. With auxiliary launches
            // they compete only to select by magnitude, which they cannot do in any other way.
            Family::Subwarp | Family::Warp => uses_auxiliary_launches && !self.problem.is_by_magnitude,
            family => uses_auxiliary_launches || !(family.is_serving() || family.is_prefill()),
        }
    }
}
