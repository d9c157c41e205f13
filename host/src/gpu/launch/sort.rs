//! Computes the parameters of the launches that sort the selected items.

use cluster_topk_abi::params::{
    GridSortParams, KernelParams, LaunchParams, ScalarForm, ScalarSource, SegmentForm, SortParams, ValueKind,
};
use cluster_topk_abi::plan::SortLaunch;

/// Returns the parameters of the first sort launch, whose workspace starts at the device address `address`.
///
/// They also suit the single-block sort kernel, which reads only their first field, `sort`.
pub(super) const fn first_launch_params(
    call: KernelParams,
    sort: &SortLaunch,
    address: u64,
) -> GridSortParams {
    let sort_params =
        SortParams::new(KernelParams { launch: sort.params(), ..call }, sort.index_rows, address);
    GridSortParams { sort: sort_params, exchange: address + sort.exchange_offset }
}

/// Returns the parameters of the sort's [tail launch](SortLaunch::tail_launch), which sorts the segments that
/// the first launch leaves. Returns `None` if there is no such launch. The kernel sees the remaining segments
/// as a complete call.
pub(super) fn tail_launch_params(
    call: KernelParams,
    sort: &SortLaunch,
    address: u64,
) -> Option<GridSortParams> {
    let tail = sort.tail_launch?;
    let launch = LaunchParams { members: tail.members, ..sort.params() };
    let call = KernelParams { launch, ..skip_segments(call, tail.first_segment) };
    let sort_params =
        SortParams::new(call, sort.index_rows, address + sort.index_rows.bytes(tail.first_segment.into()));
    Some(GridSortParams { sort: sort_params, exchange: address + tail.exchange_offset })
}

/// Returns `call` without its first `count` segments. The per-segment arrays in `call.options` are not
/// advanced, so the kernel must not use them. The result accesses only memory that the whole call may access.
fn skip_segments(call: KernelParams, count: u32) -> KernelParams {
    let segments = u64::from(count);
    let skip_scalars = |source: ScalarSource| match source.form {
        ScalarForm::Immediate | ScalarForm::Deferred => source,
        ScalarForm::DeferredSequence => ScalarSource {
            address: source.address + segments * u64::from(source.element_type.bytes()),
            len: source.len.saturating_sub(segments),
            ..source
        },
    };
    let skipped_keys = match call.segment_form {
        // If the lengths are in device memory, a row may start past the end of the buffer. Such a row is
        // empty.
        SegmentForm::Strided => segments.saturating_mul(call.segment_stride).min(call.keys_len),
        // These segments are located by offsets from the start of the key buffer, which therefore stays the
        // same.
        SegmentForm::Offsets | SegmentForm::Windows => 0,
    };
    let (skipped_slots, key_bytes) = (segments * call.output_pitch, u64::from(call.key_type.width().bytes()));
    let value_bytes = match call.value_kind {
        ValueKind::None | ValueKind::Payload => call.payload_bytes.into(),
        ValueKind::IndexU32 | ValueKind::IndexI32 => 4,
        ValueKind::IndexI64 => 8,
    };
    KernelParams {
        keys_in: call.keys_in + skipped_keys * key_bytes,
        values_in: call.values_in + skipped_keys * u64::from(call.payload_bytes),
        keys_len: call.keys_len - skipped_keys,
        keys_out: call.keys_out + skipped_slots * key_bytes,
        values_out: call.values_out + skipped_slots * value_bytes,
        size: skip_scalars(call.size),
        k: skip_scalars(call.k),
        offsets: skip_scalars(call.offsets),
        num_segments: call.num_segments - count,
        ..call
    }
}
