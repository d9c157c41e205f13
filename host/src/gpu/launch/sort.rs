//! The parameters of the launches that sort the selected items.

use cluster_topk_abi::params::{
    GridSortParams, KernelParams, LaunchParams, ScalarForm, ScalarSource, SegmentForm, SortParams, ValueKind,
};
use cluster_topk_abi::plan::SortLaunch;

/// Those of the first launch, whose workspace starts at `address`. The kernel of one block reads only the
/// first field, `order`.
pub(super) const fn first_launch_params(
    call: KernelParams,
    sort: &SortLaunch,
    address: u64,
) -> GridSortParams {
    let order = SortParams::new(KernelParams { launch: sort.params(), ..call }, sort.index_rows, address);
    GridSortParams { sort: order, exchange: address + sort.exchange_offset }
}

/// Those of the launch for the [rest](SortLaunch::rest), to which the segments look like a call of their own.
pub(super) fn tail_launch_params(
    call: KernelParams,
    sort: &SortLaunch,
    address: u64,
) -> Option<GridSortParams> {
    let rest = sort.tail_launch?;
    let launch = LaunchParams { members: rest.members, ..sort.params() };
    let call = KernelParams { launch, ..skip_segments(call, rest.first_segment) };
    let order =
        SortParams::new(call, sort.index_rows, address + sort.index_rows.bytes(rest.first_segment.into()));
    Some(GridSortParams { sort: order, exchange: address + rest.exchange_offset })
}

/// A plain call without its first `count` segments. It reaches no memory that the whole call does not.
fn skip_segments(call: KernelParams, count: u32) -> KernelParams {
    let segments = u64::from(count);
    let numbers = |source: ScalarSource| match source.form {
        ScalarForm::Immediate | ScalarForm::Deferred => source,
        ScalarForm::DeferredSequence => ScalarSource {
            address: source.address + segments * u64::from(source.element_type.bytes()),
            len: source.len.saturating_sub(segments),
            ..source
        },
    };
    let keys = match call.segment_form {
        // Rows whose lengths are on the device may begin behind the buffer, and are then empty.
        SegmentForm::Strided => segments.saturating_mul(call.segment_stride).min(call.keys_len),
        SegmentForm::Offsets | SegmentForm::Windows => 0,
    };
    let (items, key_bytes) = (segments * call.output_pitch, u64::from(call.key_type.width().bytes()));
    let value_bytes = match call.value_kind {
        ValueKind::None | ValueKind::Payload => call.payload_bytes.into(),
        ValueKind::IndexU32 | ValueKind::IndexI32 => 4,
        ValueKind::IndexI64 => 8,
    };
    KernelParams {
        keys_in: call.keys_in + keys * key_bytes,
        values_in: call.values_in + keys * u64::from(call.payload_bytes),
        keys_len: call.keys_len - keys,
        keys_out: call.keys_out + items * key_bytes,
        values_out: call.values_out + items * value_bytes,
        size: numbers(call.size),
        k: numbers(call.k),
        offsets: numbers(call.offsets),
        num_segments: call.num_segments - count,
        ..call
    }
}
