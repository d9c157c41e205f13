//! Which variants the caller allows, by the backend, the caps and the options of a call.

use super::call::Call;
use super::{Family, Form, Variant};
use crate::selector::Backend;

/// Whether no rule bars the variant. Its family may still have no launch for the call.
pub(super) fn is_allowed(call: &Call, variant: Variant) -> bool {
    is_backend_allowed(call, variant.family)
        && is_width_allowed(call, variant)
        && is_form_allowed(call, variant.form)
        && are_other_launches_allowed(call, variant)
}

/// A forced backend bars the others, and so do portable clusters. A forced family overrules both.
fn is_backend_allowed(call: &Call, family: Family) -> bool {
    let backend = family.backend();
    if call.forces(family) {
        return true;
    }
    if call.is_backend_forced {
        // The grid leaves most options to other launches, and these need a workspace. A block of the serving
        // kernel needs none.
        let stands_in = call.backend == Backend::Grid
            && matches!(family, Family::Serving(_))
            && call.demand.has_options
            && !call.demand.has_only_grid_options;
        return backend == call.backend || stands_in;
    }
    if call.is_portable && call.backend == Backend::Cluster {
        return match backend {
            Backend::Cluster => true,
            Backend::Grid => false,
            // No portable cluster serves options, and a block of the serving kernel does.
            Backend::Baseline => call.demand.has_options,
        };
    }
    true
}

/// A measurement may force the width of clusters.
fn is_width_allowed(call: &Call, variant: Variant) -> bool {
    variant.family.backend() != Backend::Cluster || call.planner.policy.tries_width(variant.width)
}

/// A divided launch takes the whole device and a workspace, which a caller who forces a backend or portable
/// clusters has not asked for.
fn is_form_allowed(call: &Call, form: Form) -> bool {
    form != Form::Divided || !(call.is_backend_forced || call.is_portable)
}

/// Only a call that has options can leave them to other launches.
fn are_other_launches_allowed(call: &Call, variant: Variant) -> bool {
    call.demand.has_options || !variant.options_in_other_launches
}
