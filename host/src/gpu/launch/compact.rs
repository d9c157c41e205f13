//! The launches that run before and after the inner calls of a [compaction](crate::gpu::lower::compact). They
//! copy the keys, find the k-th keys and write the items.

use super::map_indices;
use super::params::AnyKernelParams;
use crate::gpu::lower::compact::{CompactionLayout, KeyCopy, writes_keys_separately};
use crate::gpu::lower::{DeviceCall, DeviceShape, KthRegions, LoweredParams, PayloadRegions};
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::key_order::Magnitude;
use cluster_topk_abi::params::{
    AxisStrides, CollectParams, CollectedKeys, Flags, KernelParams, KthParams, Options, TransposeParams,
    ValueKind, WriteItemsParams,
};
use cluster_topk_abi::plan::{KernelName, LaunchShape};
use cluster_topk_abi::policy::{CollectMemory, TransposeTile};

/// A launch that is part of a compaction. The variants are listed in launch order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CompactionKernel {
    /// Counts the eligible keys in the part of a segment that each block of `Collect` will copy.
    CountEligible,
    /// Copies the eligible keys to the workspace, without gaps.
    Collect,
    /// Copies columns to rows in the workspace.
    Transpose,
    /// Divides a segment's selected items among several blocks, each of which finds its worst item.
    FindWorst,
    /// Finds the k-th key, which is the worst selected item.
    FindKth,
    /// Counts the keys that are better than the k-th key, and the keys that tie with it.
    CountKth,
    /// Writes the output rows, and the number of items per segment if the call asks for it.
    WriteItems,
    /// Writes the key output separately, if it has a pitch of its own.
    WriteKeys,
}

impl CompactionKernel {
    pub(super) const BEFORE_SELECTION: [Self; 3] = [Self::CountEligible, Self::Collect, Self::Transpose];
    pub(super) const AFTER_SELECTION: [Self; 5] =
        [Self::FindWorst, Self::FindKth, Self::CountKth, Self::WriteItems, Self::WriteKeys];

    /// Returns the kernel and the shape of this launch, or `None` if the call does not need it.
    pub(super) fn launch_if_needed(
        self,
        layout: &CompactionLayout,
        call: &DeviceCall,
        shape: &DeviceShape,
    ) -> Option<(KernelName, LaunchShape)> {
        if !self.is_needed(layout, call, shape) {
            return None;
        }
        let threads = CollectMemory::block_threads(shape.max_segment_size);
        let with_blocks_per_segment = |blocks: u64, shared_bytes| {
            LaunchShape::new((blocks as u32).saturating_mul(shape.num_segments as u32), threads, shared_bytes)
        };
        let launch = match self {
            Self::CountEligible | Self::Collect => {
                with_blocks_per_segment(layout.blocks_per_segment, CollectMemory::new(threads).bytes)
            }
            Self::Transpose => {
                let (tile, width) = (transpose_tile(layout, shape), call.key_type.width());
                let blocks = shape.num_segments.div_ceil(tile.width().into())
                    * shape.max_segment_size.div_ceil(tile.height.into());
                // Each tile gets a block. No device has enough memory for 2^32 tiles, so the conversion
                // cannot fail.
                LaunchShape::new(
                    blocks.try_into().unwrap_or(u32::MAX),
                    TransposeTile::THREADS,
                    tile.shared_bytes(width),
                )
            }
            Self::FindWorst => {
                with_blocks_per_segment(layout.find_kth_blocks, CollectMemory::kth_shared_bytes(threads))
            }
            Self::FindKth => with_blocks_per_segment(1, CollectMemory::kth_shared_bytes(threads)),
            Self::CountKth => {
                with_blocks_per_segment(layout.blocks_per_segment, CollectMemory::kth_shared_bytes(threads))
            }
            Self::WriteItems | Self::WriteKeys => {
                // Adjacent threads work on adjacent segments, in sets whose size is a power of two. The last
                // set needs all of its threads too, even if it has fewer segments.
                let padded_segments =
                    shape.num_segments.next_multiple_of(1 << interleaved_segments_log2(shape));
                map_indices::per_item_launch(padded_segments, write_threads_per_segment(shape)).shape
            }
        };
        Some((self.kernel_name(call.key_type.width(), threads), launch))
    }

    fn is_needed(self, layout: &CompactionLayout, call: &DeviceCall, shape: &DeviceShape) -> bool {
        match self {
            Self::CountEligible => layout.counts_offset.is_some(),
            Self::Collect => layout.key_copy == KeyCopy::Collected,
            Self::Transpose => layout.transposes() && shape.max_segment_size > 0,
            Self::FindWorst => layout.find_kth_blocks > 1,
            Self::FindKth => call.kth != KthRegions::NONE,
            Self::CountKth => call.kth.has_counts(),
            Self::WriteItems => {
                let writes_items = call.keys_out.is_some() || call.payload != PayloadRegions::None;
                writes_items || call.indexer.item_counts.is_some()
            }
            Self::WriteKeys => writes_keys_separately(call, shape),
        }
    }

    /// Returns the kernel for blocks of `threads` threads. A kernel that ends in `_t32` is compiled for a
    /// single warp.
    const fn kernel_name(self, width: cluster_topk_abi::key_order::KeyWidth, threads: u32) -> KernelName {
        match (self, threads) {
            (Self::CountEligible | Self::Collect, 32) => kernel_for!(width, "compact", "_collect_t32"),
            (Self::CountEligible | Self::Collect, _) => kernel_for!(width, "compact", "_collect"),
            (Self::Transpose, _) => kernel_for!(width, "compact", "_transpose"),
            (Self::FindWorst | Self::FindKth, 32) => kernel_for!(width, "compact", "_find_kth_t32"),
            (Self::FindWorst | Self::FindKth, _) => kernel_for!(width, "compact", "_find_kth"),
            (Self::CountKth, 32) => kernel_for!(width, "compact", "_count_kth_t32"),
            (Self::CountKth, _) => kernel_for!(width, "compact", "_count_kth"),
            (Self::WriteItems | Self::WriteKeys, _) => kernel_for!(width, "compact", "_write"),
        }
    }

    pub(super) fn params(
        self,
        layout: &CompactionLayout,
        call: &DeviceCall,
        shape: &DeviceShape,
        lowered: &LoweredParams,
    ) -> AnyKernelParams {
        let builder = CompactionParamsBuilder { layout, call, shape, lowered };
        match self {
            Self::CountEligible => {
                AnyKernelParams::Collect(CollectParams { is_count_only: 1, ..builder.collect_params() })
            }
            Self::Collect => AnyKernelParams::Collect(builder.collect_params()),
            Self::Transpose => AnyKernelParams::Transpose(builder.transpose_params()),
            Self::FindWorst => AnyKernelParams::Kth(builder.find_worst_params()),
            Self::FindKth => AnyKernelParams::Kth(builder.find_kth_params()),
            Self::CountKth => AnyKernelParams::Kth(builder.base_kth_params()),
            Self::WriteItems => AnyKernelParams::WriteItems(builder.write_items_params()),
            Self::WriteKeys => AnyKernelParams::WriteItems(builder.write_keys_params()),
        }
    }
}

/// Returns the strides of the original segments if they are transposed, and [`AxisStrides::NONE`] otherwise.
const fn transposed_axis(layout: &CompactionLayout) -> AxisStrides {
    if let KeyCopy::Transposed(axis) = layout.key_copy { axis } else { AxisStrides::NONE }
}

fn transpose_tile(layout: &CompactionLayout, shape: &DeviceShape) -> TransposeTile {
    TransposeTile::new(shape.max_segment_size as u32, transposed_axis(layout).inner_size)
}

/// Returns the log2 of the number of segments whose items are written by alternating threads.
///
/// Segments along an axis have adjacent outputs, so adjacent threads take adjacent segments. Up to 32
/// segments are interleaved in this way, so that a warp writes a whole 32-byte sector even if an element has
/// only one byte.
fn interleaved_segments_log2(shape: &DeviceShape) -> u32 {
    shape.axis.inner_size.clamp(1, 32).next_power_of_two().ilog2()
}

/// Returns the number of threads that write the items of one segment.
///
/// Each item normally gets its own thread. However, starting a thread takes longer than writing an item, so
/// very long output rows get only about as many threads as fill a GPU.
fn write_threads_per_segment(shape: &DeviceShape) -> u64 {
    const THREADS_TO_FILL_GPU: u64 = 1 << 17;
    /// An output row of up to this many items gets one thread per item, however many segments there are.
    const MIN_THREAD_LIMIT: u64 = 1 << 15;
    let thread_limit = (THREADS_TO_FILL_GPU / shape.num_segments.max(1)).max(MIN_THREAD_LIMIT);
    shape.output_len.min(thread_limit)
}

/// Computes the parameters of each [`CompactionKernel`] for one call.
struct CompactionParamsBuilder<'a> {
    layout: &'a CompactionLayout,
    call: &'a DeviceCall,
    shape: &'a DeviceShape,
    lowered: &'a LoweredParams,
}

impl CompactionParamsBuilder<'_> {
    /// Returns the device address of byte `offset` of the workspace.
    const fn workspace_address(&self, offset: u64) -> u64 {
        self.lowered.workspace_address + offset
    }

    /// Describes the copy of the keys in the workspace. Returns [`CollectedKeys::NONE`] if there is no copy.
    const fn collected_keys(&self) -> CollectedKeys {
        let layout = self.layout;
        let full_copy = CollectedKeys {
            keys: self.workspace_address(layout.keys_offset),
            pitch: layout.collected_pitch,
            ..CollectedKeys::NONE
        };
        let keeps_all_keys = self.call.eligible.is_unfiltered();
        match layout.key_copy {
            KeyCopy::None => CollectedKeys::NONE,
            KeyCopy::Transposed(_) => full_copy,
            KeyCopy::Collected => CollectedKeys {
                indices: if keeps_all_keys { 0 } else { self.workspace_address(layout.indices_offset) },
                spans: self.workspace_address(0),
                ks: self.workspace_address(layout.ks_offset),
                ..full_copy
            },
        }
    }

    /// Returns the conversion to absolute values that is applied to the copied keys, if the call needs one.
    const fn magnitude(&self) -> Magnitude {
        if self.call.eligible.by_magnitude { Magnitude::of(self.call.key_type) } else { Magnitude::NONE }
    }

    fn collect_params(&self) -> CollectParams {
        CollectParams {
            call: self.lowered.params,
            axis: self.shape.axis,
            destination: self.collected_keys(),
            magnitude: self.magnitude(),
            counts: self.layout.counts_offset.map_or(0, |offset| self.workspace_address(offset)),
            blocks_per_segment: self.layout.blocks_per_segment as u32,
            is_count_only: 0,
        }
    }

    fn transpose_params(&self) -> TransposeParams {
        let (Self { layout, shape, .. }, call) = (self, &self.lowered.params);
        TransposeParams {
            keys: call.keys_in,
            key_stride: call.key_element_stride,
            axis: transposed_axis(layout),
            magnitude: self.magnitude(),
            rows_out: self.workspace_address(layout.keys_offset),
            segments: call.num_segments,
            length: shape.max_segment_size as u32,
            tile: transpose_tile(layout, shape),
        }
    }

    /// Returns the parameters with which a single block searches all selected items of a segment for the k-th
    /// key. `CountKth` uses them too.
    const fn base_kth_params(&self) -> KthParams {
        let layout = self.layout;
        KthParams {
            call: self.lowered.params,
            axis: self.shape.axis,
            collected: self.collected_keys(),
            selected: self.workspace_address(layout.selected_offset),
            selected_pitch: layout.selected_pitch,
            kth_ordered_keys: self.workspace_address(layout.kth_keys_offset),
            block_worst_positions: 0,
            count_blocks_per_segment: layout.blocks_per_segment as u32,
            find_blocks_per_segment: 1,
        }
    }

    const fn find_worst_params(&self) -> KthParams {
        KthParams {
            block_worst_positions: self.workspace_address(self.layout.worst_items_offset),
            find_blocks_per_segment: self.layout.find_kth_blocks as u32,
            ..self.base_kth_params()
        }
    }

    /// Returns the parameters of `FindKth`. If `FindWorst` has run, only the items that it found are
    /// searched.
    const fn find_kth_params(&self) -> KthParams {
        if self.layout.find_kth_blocks <= 1 {
            return self.base_kth_params();
        }
        KthParams {
            selected: self.workspace_address(self.layout.worst_items_offset),
            selected_pitch: self.layout.find_kth_blocks,
            ..self.base_kth_params()
        }
    }

    fn write_items_params(&self) -> WriteItemsParams {
        let mut call = self.lowered.params;
        if writes_keys_separately(self.call, self.shape) {
            call.flags.remove(Flags::WRITE_KEYS);
        }
        self.write_params(call)
    }

    /// Returns the parameters of `WriteKeys`, which writes only the key output, with that output's own pitch.
    fn write_keys_params(&self) -> WriteItemsParams {
        let mut call = self.lowered.params;
        let fill_len = if self.call.indexer.fills_to_pitch { self.shape.keys_pitch } else { 0 };
        call.output_pitch = self.shape.keys_pitch;
        call.value_kind = ValueKind::None;
        call.options = Options { eligibility: call.options.eligibility, fill_len, ..Options::NONE };
        self.write_params(call)
    }

    /// Returns the parameters of a launch that writes the outputs that `call` describes.
    fn write_params(&self, call: KernelParams) -> WriteItemsParams {
        let Self { layout, shape, .. } = self;
        let positions_offset =
            if self.call.contract.is_by_index() { layout.sorted_offset } else { layout.selected_offset };
        let (call, axis) = if self.can_read_transposed_keys() {
            self.with_transposed_keys(call)
        } else {
            (call, shape.axis)
        };
        WriteItemsParams {
            call,
            axis,
            collected: self.collected_keys(),
            selected: self.workspace_address(positions_offset),
            selected_pitch: layout.selected_pitch,
            threads_log2: map_indices::per_item_launch(shape.num_segments, write_threads_per_segment(shape))
                .threads_log2,
            interleaved_segments_log2: interleaved_segments_log2(shape),
            magnitude: Magnitude::NONE,
            sorts_in_block: 0,
            reserved: 0,
        }
    }

    /// Returns whether the items can be written from the transposed copy instead of the original keys. That
    /// is not possible with magnitudes, whose copies have lost their signs, or with values, which are read at
    /// the offsets of the original keys.
    const fn can_read_transposed_keys(&self) -> bool {
        let has_values = matches!(self.call.payload, PayloadRegions::Values { .. });
        self.layout.transposes() && !self.call.eligible.by_magnitude && !has_values
    }

    /// Returns `call` and its axis strides, changed to read the keys from the transposed copy. The selection
    /// has just read that copy, so it may still be in the cache.
    fn with_transposed_keys(&self, call: KernelParams) -> (KernelParams, AxisStrides) {
        let Self { layout, shape, .. } = self;
        let pitch = layout.collected_pitch;
        let call = KernelParams {
            keys_in: self.workspace_address(layout.keys_offset),
            keys_len: layout.max_collected_keys,
            segment_stride: pitch,
            key_element_stride: 1,
            ..call
        };
        (
            call,
            AxisStrides {
                outer_stride: pitch * u64::from(shape.axis.inner_size),
                inner_stride: pitch,
                ..shape.axis
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gpu::driver::kernel_catalog::kernel_info;
    use cluster_topk_abi::key_order::KeyWidth;

    #[test]
    fn kernels_exist_with_the_expected_block_size() {
        // Segments of up to 1,024 keys get blocks of one warp, and longer ones get larger blocks.
        for (width, threads) in KeyWidth::ALL
            .into_iter()
            .flat_map(|width| [1024, 1025].map(|max_len| (width, CollectMemory::block_threads(max_len))))
        {
            for launch in
                CompactionKernel::BEFORE_SELECTION.into_iter().chain(CompactionKernel::AFTER_SELECTION)
            {
                let kernel = kernel_info(launch.kernel_name(width, threads));
                let expected = if matches!(
                    launch,
                    CompactionKernel::Transpose | CompactionKernel::WriteItems | CompactionKernel::WriteKeys
                ) {
                    256
                } else {
                    threads
                };
                assert_eq!((kernel.max_threads, kernel.needs_cluster), (expected, false), "{launch:?}");
            }
        }
    }
}
