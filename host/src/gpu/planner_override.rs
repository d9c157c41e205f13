//! How a test or a measurement overrules the planner.

use super::Gpu;
use cluster_topk_abi::plan::{Family, ServingMode, Variant};

/// A variant, named wholly or in part. The planner chooses what the name leaves open.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlannerOverride {
    /// Exactly this one. It takes the place of a tuning table's entry.
    Variant(Variant),
    /// The best of this family, also in the selections within a compaction. Tuning tables are ignored.
    Family(Family),
    /// Clusters of this width, if there are clusters.
    Width(u32),
    /// This mode, if the serving kernel runs.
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
    /// The same engine, on which the named variant serves every call that it can. For measurements and tests.
    ///
    /// Names of different kinds add up: with a whole variant and a family, the family serves the calls that
    /// the variant cannot.
    #[doc(hidden)]
    #[must_use]
    pub fn with_variant(mut self, name: impl Into<PlannerOverride>) -> Self {
        match name.into() {
            PlannerOverride::Variant(variant) => self.pinned_variant = Some(variant),
            PlannerOverride::Family(family) => self.planner.forced_family = Some(family),
            PlannerOverride::Width(width) => self.planner.policy.forced_width = Some(width),
            PlannerOverride::ServingMode(mode) => self.planner.serving_mode = mode,
        }
        self
    }
}
