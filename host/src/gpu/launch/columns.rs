//! Decides whether a call runs on the column kernel, which selects a few items from each of many strided or
//! short segments, and reads each key only once.
//!
//! The kernel calls each segment a *column*, because it is made for segments whose keys are far apart while
//! the keys of neighbouring segments are adjacent, as in the columns of a row-major matrix.

use crate::gpu::lower::compact::writes_keys_separately;
use crate::gpu::lower::{DeviceCall, DeviceShape, EligibleKeys, IndexerOptions, KthRegions};
use cluster_topk_abi::params::ColumnParams;
use cluster_topk_abi::plan::{ColumnPlan, Columns};

/// Returns the launches of the column kernel, if it supports the call and is faster than the other kernels.
pub(super) fn plan_columns(call: &DeviceCall, shape: &DeviceShape, sm_count: u32) -> Option<ColumnPlan> {
    if !is_supported(call, shape) {
        return None;
    }
    let count = shape.num_segments as u32;
    let columns = Columns {
        key_width: call.key_type.width(),
        count,
        adjacent: if shape.has_interleaved_rows(call) { count } else { shape.axis.inner_size },
        len: shape.max_segment_size as u32,
        items: shape.max_k.min(shape.max_segment_size) as u32,
    };
    let has_mask = call.eligible.mask.is_some();
    // If the segments are ordinary rows, and all of their keys are selected in any order, the other kernels
    // only have to copy them.
    let only_copies_rows =
        columns.adjacent == 1 && columns.items == columns.len && !has_mask && !call.contract.is_sorted();
    if only_copies_rows || !columns.is_faster(has_mask, sm_count) {
        return None;
    }
    columns.plan(sm_count)
}

/// Returns whether the column kernel supports the call's options, strides and sizes.
fn is_supported(call: &DeviceCall, shape: &DeviceShape) -> bool {
    let EligibleKeys { always_first, always_last, skipped_key, booleans, .. } = call.eligible;
    let has_other_options = always_first != 0
        || always_last != 0
        || skipped_key != 0
        || call.kth != KthRegions::NONE
        || call.maps_indices()
        || IndexerOptions { mask_row_map: None, ..call.indexer } != IndexerOptions::NONE
        // A *row map* gives the mask row of each segment. The kernel applies one only to a bitmask.
        || (booleans.is_some() && call.indexer.mask_row_map.is_some())
        || writes_keys_separately(call, shape);
    let key_stride_bytes = call.element_stride.saturating_mul(call.key_type.width().bytes() as usize);
    // The third stride is the distance between the booleans of one segment.
    let mask_stride_bytes = booleans.map_or(0, |rows| rows.strides[2]);
    !has_other_options
        && key_stride_bytes.max(mask_stride_bytes) as u64 <= Columns::MAX_STRIDE_BYTES
        && shape.output_elements > 0
        && (1..=i32::MAX as u64).contains(&shape.max_segment_size)
        && shape.output_len <= ColumnParams::MAX_K.into()
}
