//! The single launch that handles a few short *columns*, which are segments along an axis other than the
//! last.
//!
//! It uses the kernel that normally only writes the items of a compaction. Here that kernel sorts each whole
//! column in shared memory, so no transposition and no selection kernel are needed.

use crate::gpu::lower::compact::{CompactionLayout, writes_keys_separately};
use crate::gpu::lower::{DeviceCall, DeviceShape, KthRegions};
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::key_order::{KeyWidth, Magnitude};
use cluster_topk_abi::params::{CollectedKeys, Flags, KernelParams, WriteItemsParams};
use cluster_topk_abi::plan::{KernelName, LaunchShape};

/// Returns the maximum number of blocks per SM that the launch may have. With more columns than those blocks
/// can sort, it is faster to transpose the columns and select from the rows.
const fn max_blocks_per_sm(width: KeyWidth, slots_per_segment: u32) -> u64 {
    if matches!(width, KeyWidth::W64) && slots_per_segment > 128 { 1 } else { 2 }
}

/// A launch that sorts short columns, and writes their best items.
#[derive(Clone, Copy)]
pub(super) struct ShortColumnsLaunch {
    pub(super) kernel: KernelName,
    pub(super) shape: LaunchShape,
    /// The number of shared-memory slots for one segment's keys. It is a power of two, and at least 2.
    pub(super) slots_per_segment: u32,
}

impl ShortColumnsLaunch {
    /// Returns the launch for `call`. Returns `None` if the launch does not support the call, or if the
    /// transposition in `layout` is expected to be faster.
    pub(super) fn for_call(
        call: &DeviceCall,
        shape: &DeviceShape,
        layout: &CompactionLayout,
        sm_count: u32,
    ) -> Option<Self> {
        let is_along_axis = layout.transposes() && shape.axis.inner_size > 1;
        // A segment's threads also pad its output row, so a long output row needs as many slots as a long
        // segment.
        let longest = shape.max_segment_size.max(shape.output_len);
        if !is_along_axis
            || call.kth != KthRegions::NONE
            || writes_keys_separately(call, shape)
            || longest > WriteItemsParams::SORT_SLOTS.into()
        {
            return None;
        }
        let slots_per_segment = (longest as u32).max(2).next_power_of_two();
        let blocks = shape.num_segments.div_ceil((WriteItemsParams::SORT_SLOTS / slots_per_segment).into());
        if blocks > max_blocks_per_sm(call.key_type.width(), slots_per_segment) * u64::from(sm_count) {
            return None;
        }
        Some(Self {
            kernel: kernel_for!(call.key_type.width(), "compact", "_write"),
            shape: LaunchShape::new(
                blocks as u32,
                WriteItemsParams::THREADS,
                WriteItemsParams::SORT_SHARED_BYTES,
            ),
            slots_per_segment,
        })
    }

    pub(super) const fn params(self, shape: &DeviceShape, call: KernelParams) -> WriteItemsParams {
        WriteItemsParams {
            call,
            axis: shape.axis,
            collected: CollectedKeys::NONE,
            selected: 0,
            selected_pitch: 0,
            // Each thread takes two slots.
            threads_log2: (self.slots_per_segment / 2).ilog2(),
            // All segments of a block are interleaved.
            interleaved_segments_log2: (WriteItemsParams::SORT_SLOTS / self.slots_per_segment).ilog2(),
            magnitude: if call.flags.contains(Flags::BY_MAGNITUDE) {
                Magnitude::of(call.key_type)
            } else {
                Magnitude::NONE
            },
            sorts_in_block: 1,
            reserved: 0,
        }
    }
}
