//! The one launch that serves a few short segments along an axis: the kernel that writes items sorts the
//! segments itself.

use crate::gpu::lower::compact::{CompactionLayout, writes_keys_separately};
use crate::gpu::lower::{DeviceCall, DeviceShape, KthRegions};
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::key_order::{KeyWidth, Magnitude};
use cluster_topk_abi::params::{CollectedKeys, Flags, KernelParams, WriteItemsParams};
use cluster_topk_abi::plan::{KernelName, LaunchShape};

/// With more blocks for a multiprocessor, to sort whole segments takes longer than the copy to rows and a
/// selection.
const fn max_blocks_per_sm(width: KeyWidth, places: u32) -> u64 {
    if matches!(width, KeyWidth::W64) && places > 128 { 1 } else { 2 }
}

/// That launch.
#[derive(Clone, Copy)]
pub(super) struct ShortColumnsLaunch {
    pub(super) kernel: KernelName,
    pub(super) shape: LaunchShape,
    /// The places of a segment in shared memory: a power of two, at least 2.
    pub(super) slots_per_segment: u32,
}

impl ShortColumnsLaunch {
    /// None if the call has options that the launch lacks, or if the copy that `layout` describes pays.
    pub(super) fn for_call(
        call: &DeviceCall,
        shape: &DeviceShape,
        layout: &CompactionLayout,
        multiprocessors: u32,
    ) -> Option<Self> {
        let is_along_axis = layout.transposes() && shape.axis.inner_size > 1;
        // The threads of a segment also fill its output row, so a long row needs as many.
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
        if blocks > max_blocks_per_sm(call.key_type.width(), slots_per_segment) * u64::from(multiprocessors) {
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
            threads_log2: (self.slots_per_segment / 2).ilog2(),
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
