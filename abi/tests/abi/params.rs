//! Tests the parameters of the two launches of a sorted call: the selection, and the separate sort.

use cluster_topk_abi::key_order::{Direction, KeyType};
use cluster_topk_abi::params::{Flags, KernelParams, ScalarSource, SortParams, ValueKind};
use cluster_topk_abi::policy::SortWorkspace;
use cluster_topk_abi::requirement::Contract;

/// Returns a call that sets every field that the selection launch overrides.
fn call() -> KernelParams {
    let mut call = KernelParams {
        keys_in: 0x1000,
        values_in: 0x2000,
        keys_out: 0x3000,
        values_out: 0x4000,
        output_pitch: 3000,
        keys_len: 900_000,
        segment_stride: 300_000,
        size: ScalarSource::immediate(300_000),
        k: ScalarSource::immediate(3000),
        num_segments: 3,
        payload_bytes: 12,
        value_kind: ValueKind::Payload,
        ..KernelParams::empty(KeyType::F32, Direction::Largest, Contract::DEFAULT)
    };
    call.flags.insert(Flags::WRITE_KEYS | Flags::FILL | Flags::HOST_CHECKED);
    call
}

/// The selection launch writes the indices of the selected items to the workspace, in any order. The rest of
/// the call is unchanged.
#[test]
fn the_first_launch_selects_into_the_workspace() {
    let call = call();
    let order = SortParams::new(call, SortWorkspace { row_capacity: 3000, row_bytes: 12_032 }, 0x9000);
    let expected = KernelParams {
        values_in: 0,
        keys_out: 0,
        values_out: 0x9000,
        output_pitch: 3008,
        payload_bytes: 0,
        value_kind: ValueKind::IndexU32,
        // The flags that decide which items are selected are kept: the direction, and breaking ties by index.
        flags: Flags::LARGEST | Flags::DETERMINISTIC | Flags::HOST_CHECKED,
        ..call
    };
    assert_eq!(order.selection_params(), expected);
}

#[test]
fn the_second_launch_gets_the_call_as_it_is() {
    let call = call();
    let order = SortParams::new(call, SortWorkspace { row_capacity: 3000, row_bytes: 12_032 }, 0x9000);
    let expected = SortParams { call, workspace: 0x9000, row_bytes: 12_032, row_capacity: 3000, reserved: 0 };
    assert_eq!(order, expected);
}
