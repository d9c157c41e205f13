//! Applies a request's options to a typed call, on either engine.

use super::Extra;
use crate::request::{IndexType, Options, Request, Written};
use cluster_topk::args::Argument;
use cluster_topk::memory::{Memory, Output};
use cluster_topk::request::KeysAndIndices;
use cluster_topk::{Key, Mask};

/// The one call that gets options. An instance for each output would take long to compile.
type Call<'a, K, M, S> = cluster_topk::Request<'a, 'a, K, M, S, KeysAndIndices<u32>>;

/// Applies the request's NaN order to `call`, and `without_fill` if the request has no fill. If the request
/// has the defaults, neither method is called, just as in a user's code.
pub fn with_nan_order_and_fill<'i, 'o, K: Key, M: Memory, S, O>(
    mut call: cluster_topk::Request<'i, 'o, K, M, S, O>,
    request: &Request,
) -> cluster_topk::Request<'i, 'o, K, M, S, O> {
    if request.options.nans != Options::NONE.nans {
        call = call.nan_order(request.options.nans);
    }
    if request.fill.fills() { call } else { call.without_fill() }
}

/// Panics if the request has options that the runners would ignore for its kind of output.
pub(super) fn assert_options_are_supported(request: &Request) {
    let takes_options = request.written == Written::KeysAndIndices(IndexType::U32);
    let plain = Options { nans: request.options.nans, ..Options::NONE };
    assert!(takes_options || request.options == plain, "no instance has options: {request:?}");
}

/// Applies `options` to `call`. `mask` and `extra` are the mask and the optional outputs, in the engine's
/// memory.
pub(super) fn with_options<'a, K: Key, M: Memory, S: Argument<'a, M>>(
    mut call: Call<'a, K, M, S>,
    options: &Options,
    mask: Option<Mask<'a, M>>,
    extra: Extra<impl Output<'a, Elem = K, Memory = M>, impl Output<'a, Elem = u32, Memory = M>>,
) -> Call<'a, K, M, S> {
    call = call.always_first(options.always_first).always_last(options.always_last);
    if let Some(mask) = mask {
        call = call.mask(mask);
    }
    if options.skips_negative_infinity {
        call = call.skip_negative_infinity();
    }
    if options.by_magnitude {
        call = call.by_magnitude();
    }
    if let Some(pitch) = options.keys_pitch {
        call = call.keys_pitch(pitch);
    }
    if options.fills_to_pitch {
        call = call.fill_to_pitch();
    }
    if let Some(out) = extra.kth_keys {
        call = call.kth_keys(out);
    }
    if let Some(out) = extra.better_counts {
        call = call.better_counts(out);
    }
    if let Some(out) = extra.tie_counts {
        call = call.tie_counts(out);
    }
    if let Some(out) = extra.item_counts {
        call = call.item_counts(out);
    }
    if let Some(out) = extra.raw_indices {
        call = call.raw_indices(out);
    }
    call
}
