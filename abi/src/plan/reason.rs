//! The words in which a plan says why it has its backend.

use crate::plan::allowed::Call;
use crate::plan::choice::Choice;
use crate::plan::variant::Family;
use crate::selector::Backend;

/// The [`why`](Choice::why) of a choice, should it be taken.
pub(super) fn reason(call: &Call, choice: &Choice) -> &'static str {
    let family = choice.variant.family;
    let has_options = choice.demand.has_options;
    let is_for_servers = family.is_serving() || family.is_prefill();
    if call.is_backend_forced || call.forces(family) {
        "forced"
    } else if is_for_servers && choice.demand.is_known && !has_options {
        "the least time by estimate"
    } else if is_for_servers || (has_options && !matches!(family, Family::Network | Family::Warp)) {
        "the least time by estimate, with options or with lengths on the device"
    } else {
        reason_of_plain_call(call.backend, family.backend())
    }
}

/// `by_length` is the backend for segments of the call's length.
const fn reason_of_plain_call(by_length: Backend, chosen: Backend) -> &'static str {
    match (by_length, chosen) {
        (_, Backend::Baseline) => "the baseline covers the longest segment",
        (Backend::Baseline, _) => "expected to be faster than the baseline",
        (Backend::Cluster, Backend::Grid) => "expected to be faster than clusters",
        _ => "longer segments than the baseline covers",
    }
}
