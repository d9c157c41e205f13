//! Lets tests and benchmarks override the planner's choice.

use super::Gpu;
use cluster_topk_abi::plan::{Family, ServingMode, Variant};

/// A variant, or one property of a variant, that the planner must use. The planner chooses everything else.
///
/// A *family* is a set of kernels that the planner treats alike, and a *variant* is one way to launch a
/// family, such as with a given cluster width.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlannerOverride {
    /// Use exactly this variant. It takes precedence over a tuning table's entry.
    Variant(Variant),
    /// Use the fastest variant of this family, also for the selections within a compaction. Variants that
    /// need no auxiliary launches are preferred. Tuning tables are ignored.
    Family(Family),
    /// If the launch has clusters, use this cluster width. A later [`Gpu::with_cluster_caps`] discards this
    /// override.
    Width(u32),
    /// If the serving kernel is chosen, use this mode.
    ServingMode(ServingMode),
}

impl From<Variant> for PlannerOverride {
    fn from(variant: Variant) -> Self {
        Self::Variant(variant)
    }
}

impl From<Family> for PlannerOverride {
    fn from(family: Family) -> Self {
        Self::Family(family)
    }
}

impl From<ServingMode> for PlannerOverride {
    fn from(mode: ServingMode) -> Self {
        Self::ServingMode(mode)
    }
}

impl Gpu {
    /// Makes the engine apply an override to every call that supports it. This is for tests and benchmarks.
    ///
    /// Overrides of different kinds combine. For example, with both a variant and a family, the family
    /// handles the calls that the variant does not support.
    #[doc(hidden)]
    #[must_use]
    pub fn with_variant(mut self, planner_override: impl Into<PlannerOverride>) -> Self {
        match planner_override.into() {
            PlannerOverride::Variant(variant) => self.pinned_variant = Some(variant),
            PlannerOverride::Family(family) => self.planner.forced_family = Some(family),
            PlannerOverride::Width(width) => self.planner.policy.forced_width = Some(width),
            PlannerOverride::ServingMode(mode) => self.planner.serving_mode = mode,
        }
        self
    }
}
