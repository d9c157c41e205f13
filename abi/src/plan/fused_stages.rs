//! Divides the work of a call between the selection kernel and the other launches.

use crate::plan::device::DeviceLimits;
use crate::plan::exclusion::ServingExclusion;
use crate::plan::planner::Planner;
use crate::plan::problem::{AuxiliaryLaunches, Problem};
use crate::plan::sort::{self, SortLaunch};
use crate::plan::variant::{Family, Variant};
use crate::policy::{ClusterSizing, SortedBy};
use crate::selector::Backend;

/// Besides selecting, a call may have two *stages*: applying the options, and sorting the items. This type
/// says which of them the selection kernel performs itself.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FusedStages {
    /// The kernel applies the options, and sorts the items if the call asks for that.
    OptionsAndSort,
    /// The kernel sorts the items if the call asks for that. Any options are left to auxiliary launches.
    Sort,
    /// The kernel only selects. A separate launch sorts the items, and auxiliary launches apply any options.
    None,
}

impl FusedStages {
    /// Returns the stages that the variant's kernel performs for `call`, or `None` if the kernel would have
    /// to apply an option that it does not support.
    pub(super) fn for_variant(variant: Variant, call: &Problem, planner: &Planner) -> Option<Self> {
        let has_separate_sort = needs_separate_sort(variant.family, call, planner);
        if call.has_options && !variant.uses_auxiliary_launches {
            // The sort kernel cannot apply options, so a call that needs it must use auxiliary launches.
            return (supports_options(variant.family, call) && !has_separate_sort)
                .then_some(Self::OptionsAndSort);
        }
        Some(if has_separate_sort { Self::None } else { Self::Sort })
    }

    /// Returns the part of `call` that the selection kernel handles.
    pub(super) fn kernel_problem(self, call: &Problem) -> Problem {
        if self == Self::OptionsAndSort {
            return Problem { auxiliary_launches: AuxiliaryLaunches::None, ..*call };
        }
        let collects_keys =
            matches!(call.auxiliary_launches, AuxiliaryLaunches::Compaction { collects_keys: true, .. });
        Problem {
            is_sorted: call.is_sorted && self == Self::Sort,
            // If a first launch filters the keys, the host does not know how many remain.
            are_sizes_known: call.are_sizes_known && !collects_keys,
            has_options: false,
            is_sorted_by_index: false,
            excludes_keys: false,
            is_by_magnitude: false,
            has_only_network_options: false,
            has_only_grid_options: false,
            ..*call
        }
    }

    /// Returns the launch that sorts the items, if the selection kernel does not sort them.
    pub(super) fn separate_sort(self, call: &Problem, limits: &DeviceLimits) -> Option<SortLaunch> {
        (self == Self::None).then(|| sort::launch(call, limits))
    }
}

/// Returns whether the family's kernel leaves the sorting of the items to a separate launch.
fn needs_separate_sort(family: Family, call: &Problem, planner: &Planner) -> bool {
    let sizing = match family.backend() {
        // The serving kernel and the kernels of the baseline backend never leave the sort to another launch.
        // If one of them cannot sort the items, it does not support the call.
        _ if family.is_serving() => return false,
        Backend::Baseline => return false,
        Backend::Cluster => planner.policy.sizing,
        // A request for portable clusters does not affect the grid kernel.
        Backend::Grid => ClusterSizing::Searched,
    };
    matches!(SortedBy::for_items(call.is_sorted, call.max_items().into(), sizing), SortedBy::SortKernel)
}

/// Returns whether the family has a kernel that supports all of the call's options.
fn supports_options(family: Family, call: &Problem) -> bool {
    match family {
        Family::Network => call.has_only_network_options,
        // The grid kernel's form with options is compiled for the same key widths as the serving kernel.
        Family::SampledCooperative => {
            call.has_only_grid_options
                && call.serving_exclusion() != Some(ServingExclusion::UnsupportedKeyWidth)
        }
        _ if call.is_by_magnitude => family.is_serving() && call.is_within_serving_limits(),
        _ => family.has_options_form() && call.is_within_serving_limits(),
    }
}
