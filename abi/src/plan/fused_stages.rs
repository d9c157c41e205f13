//! Which parts of a call its selecting kernel serves, and which it leaves to other launches.

use crate::plan::device::DeviceLimits;
use crate::plan::exclusion::ServingExclusion;
use crate::plan::planner::Planner;
use crate::plan::problem::{AuxiliaryLaunches, Problem};
use crate::plan::sort::{self, SortLaunch};
use crate::plan::variant::{Family, Variant};
use crate::policy::{ClusterSizing, SortedBy};
use crate::selector::Backend;

/// What a variant's kernel does beside selecting.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FusedStages {
    /// It serves the options, and any order.
    OptionsAndSort,
    /// It gives the items their order, if they are sorted.
    Sort,
    /// Another launch sorts the items.
    None,
}

impl FusedStages {
    /// None if the variant would have to serve an option that its kernel lacks.
    pub(super) fn for_variant(variant: Variant, call: &Problem, planner: &Planner) -> Option<Self> {
        let sorts_apart = needs_separate_sort(variant.family, call, planner);
        if call.has_options && !variant.uses_auxiliary_launches {
            // The sort serves no options.
            return (supports_options(variant.family, call) && !sorts_apart).then_some(Self::OptionsAndSort);
        }
        Some(if sorts_apart { Self::None } else { Self::Sort })
    }

    /// What is left of the call for the kernel.
    pub(super) fn kernel_problem(self, call: &Problem) -> Problem {
        if self == Self::OptionsAndSort {
            return Problem { auxiliary_launches: AuxiliaryLaunches::None, ..*call };
        }
        let is_collected =
            matches!(call.auxiliary_launches, AuxiliaryLaunches::Compaction { collects_keys: true, .. });
        Problem {
            is_sorted: call.is_sorted && self == Self::Sort,
            are_sizes_known: call.are_sizes_known && !is_collected,
            has_options: false,
            is_sorted_by_index: false,
            has_absent_keys: false,
            is_by_magnitude: false,
            has_only_order_options: false,
            has_only_grid_options: false,
            ..*call
        }
    }

    /// The launch that sorts the items, if the kernel does not.
    pub(super) fn separate_sort(self, call: &Problem, limits: &DeviceLimits) -> Option<SortLaunch> {
        (self == Self::None).then(|| sort::launch(call, limits))
    }
}

/// Whether there are more items to sort than the family's kernel sorts.
fn needs_separate_sort(family: Family, call: &Problem, planner: &Planner) -> bool {
    let sizing = match family.backend() {
        _ if family.is_serving() => return false,
        Backend::Baseline => return false,
        Backend::Cluster => planner.policy.sizing,
        Backend::Grid => ClusterSizing::Searched,
    };
    matches!(SortedBy::for_items(call.is_sorted, call.max_items().into(), sizing), SortedBy::SortKernel)
}

/// Whether the family has a kernel with all options of the call.
fn supports_options(family: Family, call: &Problem) -> bool {
    match family {
        Family::Network => call.has_only_order_options,
        Family::SampledCooperative => {
            call.has_only_grid_options
                && call.serving_exclusion() != Some(ServingExclusion::UnsupportedKeyWidth)
        }
        _ if call.is_by_magnitude => family.is_serving() && call.supports_item_list(),
        _ => family.has_options_form() && call.supports_item_list(),
    }
}
