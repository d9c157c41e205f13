//! The launches around the selection of a call whose items go through the workspace: they copy keys, find
//! the k-th ones and write items.

use super::map_indices;
use super::params::Params;
use crate::gpu::lower::compact::{KeyCopy, WorkspaceLayout, writes_twice};
use crate::gpu::lower::{DeviceCall, DeviceShape, KthRegions, Lowered, PayloadRegions};
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::key_order::Magnitude;
use cluster_topk_abi::params::{
    AxisStrides, CollectParams, CollectedKeys, Flags, KernelParams, KthParams, Options, TransposeParams,
    ValueKind, WriteItemsParams,
};
use cluster_topk_abi::plan::{KernelName, LaunchShape};
use cluster_topk_abi::policy::{CollectMemory, TransposeTile};

/// What such a launch does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Job {
    /// Counts the eligible keys of each part of a long segment.
    CountEligible,
    Collect,
    /// Copies segments that lie side by side to rows.
    Transpose,
    /// Finds the worst of each part of many items.
    FindWorst,
    FindKth,
    /// Counts the keys that are better than the k-th, and its ties.
    CountKth,
    Write,
    /// Writes the keys, if they have a pitch of their own.
    WriteKeys,
}

impl Job {
    pub(super) const BEFORE: [Self; 3] = [Self::CountEligible, Self::Collect, Self::Transpose];
    pub(super) const AFTER: [Self; 5] =
        [Self::FindWorst, Self::FindKth, Self::CountKth, Self::Write, Self::WriteKeys];

    /// Its kernel and shape, if the call needs it.
    pub(super) fn launch(
        self,
        layout: &WorkspaceLayout,
        call: &DeviceCall,
        shape: &DeviceShape,
    ) -> Option<(KernelName, LaunchShape)> {
        if !self.is_needed(layout, call, shape) {
            return None;
        }
        let threads = CollectMemory::block_threads(shape.max_size);
        let for_each_segment = |blocks: u64, shared_bytes| {
            LaunchShape::new((blocks as u32).saturating_mul(shape.num_segments as u32), threads, shared_bytes)
        };
        let launch = match self {
            Self::CountEligible | Self::Collect => {
                for_each_segment(layout.blocks_per_segment, CollectMemory::new(threads).bytes)
            }
            Self::Transpose => {
                let (tile, width) = (tile_of(layout, shape), call.key_type.width());
                let blocks = shape.num_segments.div_ceil(tile.width().into())
                    * shape.max_size.div_ceil(tile.height.into());
                // No device has the memory for more tiles than a grid has blocks.
                LaunchShape::new(
                    blocks.try_into().unwrap_or(u32::MAX),
                    TransposeTile::THREADS,
                    tile.shared_bytes(width),
                )
            }
            Self::FindWorst => {
                for_each_segment(layout.find_kth_blocks, CollectMemory::kth_shared_bytes(threads))
            }
            Self::FindKth => for_each_segment(1, CollectMemory::kth_shared_bytes(threads)),
            Self::CountKth => {
                for_each_segment(layout.blocks_per_segment, CollectMemory::kth_shared_bytes(threads))
            }
            Self::Write | Self::WriteKeys => {
                let in_whole_groups = shape.num_segments.next_multiple_of(1 << side_by_side_log2(shape));
                map_indices::of_items(in_whole_groups, items_at_once(shape)).shape
            }
        };
        Some((self.kernel(call.key_type.width(), threads), launch))
    }

    fn is_needed(self, layout: &WorkspaceLayout, call: &DeviceCall, shape: &DeviceShape) -> bool {
        match self {
            Self::CountEligible => layout.counts_offset.is_some(),
            Self::Collect => layout.copy == KeyCopy::Collected,
            Self::Transpose => layout.transposes() && shape.max_size > 0,
            Self::FindWorst => layout.find_kth_blocks > 1,
            Self::FindKth => call.kth != KthRegions::NONE,
            Self::CountKth => call.kth.counts(),
            Self::Write => {
                let writes_items = call.keys_out.is_some() || call.payload != PayloadRegions::None;
                writes_items || call.indexer.item_counts.is_some()
            }
            Self::WriteKeys => writes_twice(call, shape),
        }
    }

    const fn kernel(self, width: cluster_topk_abi::key_order::KeyWidth, threads: u32) -> KernelName {
        match (self, threads) {
            (Self::CountEligible | Self::Collect, 32) => kernel_for!(width, "compact", "_collect_t32"),
            (Self::CountEligible | Self::Collect, _) => kernel_for!(width, "compact", "_collect"),
            (Self::Transpose, _) => kernel_for!(width, "compact", "_transpose"),
            (Self::FindWorst | Self::FindKth, 32) => kernel_for!(width, "compact", "_find_kth_t32"),
            (Self::FindWorst | Self::FindKth, _) => kernel_for!(width, "compact", "_find_kth"),
            (Self::CountKth, 32) => kernel_for!(width, "compact", "_count_kth_t32"),
            (Self::CountKth, _) => kernel_for!(width, "compact", "_count_kth"),
            (Self::Write | Self::WriteKeys, _) => kernel_for!(width, "compact", "_write"),
        }
    }

    pub(super) fn params(
        self,
        layout: &WorkspaceLayout,
        numbers: &DeviceCall,
        shape: &DeviceShape,
        lowered: &Lowered,
    ) -> Params {
        let compaction = Compaction { layout, numbers, shape, lowered };
        match self {
            Self::CountEligible => {
                Params::Collect(CollectParams { is_count_only: 1, ..compaction.collect() })
            }
            Self::Collect => Params::Collect(compaction.collect()),
            Self::Transpose => Params::Transpose(compaction.transpose()),
            Self::FindWorst => Params::Kth(compaction.find_worst()),
            Self::FindKth => Params::Kth(compaction.find_kth()),
            Self::CountKth => Params::Kth(compaction.among_all_items()),
            Self::Write => Params::Write(compaction.write_items()),
            Self::WriteKeys => Params::Write(compaction.write_keys()),
        }
    }
}

/// How the segments lie that are transposed.
const fn axis_of_keys(layout: &WorkspaceLayout) -> AxisStrides {
    if let KeyCopy::Transposed(axis) = layout.copy { axis } else { AxisStrides::NONE }
}

fn tile_of(layout: &WorkspaceLayout, shape: &DeviceShape) -> TransposeTile {
    TransposeTile::new(shape.max_size as u32, axis_of_keys(layout).inner_size)
}

/// See [`WriteItemsParams::side_by_side_log2`]. The items of a warp fill whole sectors even if they have one byte.
fn side_by_side_log2(shape: &DeviceShape) -> u32 {
    shape.axis.inner_size.clamp(1, 32).next_power_of_two().ilog2()
}

/// The items of a segment that are written at a time, each by a thread. To start a thread takes longer than
/// to write an item, so very many items get only as many threads as about fill a GPU.
fn items_at_once(shape: &DeviceShape) -> u64 {
    let share_of_gpu = (1 << 17) / shape.num_segments.max(1);
    shape.output_len.min(share_of_gpu.max(1 << 15))
}

/// What the parameters of all jobs are made of.
struct Compaction<'a> {
    layout: &'a WorkspaceLayout,
    numbers: &'a DeviceCall,
    shape: &'a DeviceShape,
    lowered: &'a Lowered,
}

impl Compaction<'_> {
    /// The device address of a part of the workspace.
    const fn address(&self, offset: u64) -> u64 {
        self.lowered.workspace + offset
    }

    /// Where the eligible keys are collected, if they are.
    const fn collected(&self) -> CollectedKeys {
        let layout = self.layout;
        let all = CollectedKeys {
            keys: self.address(layout.keys_offset),
            pitch: layout.collected_pitch,
            ..CollectedKeys::NONE
        };
        let keeps_indices = self.numbers.eligible.keeps_indices();
        match layout.copy {
            KeyCopy::None => CollectedKeys::NONE,
            KeyCopy::Transposed(_) => all,
            KeyCopy::Collected => CollectedKeys {
                indices: if keeps_indices { 0 } else { self.address(layout.indices_offset) },
                spans: self.address(0),
                ks: self.address(layout.ks_offset),
                ..all
            },
        }
    }

    /// What becomes of the keys that are copied.
    const fn magnitude(&self) -> Magnitude {
        if self.numbers.eligible.by_magnitude {
            Magnitude::of(self.numbers.key_type)
        } else {
            Magnitude::NONE
        }
    }

    fn collect(&self) -> CollectParams {
        CollectParams {
            call: self.lowered.params,
            axis: self.shape.axis,
            destination: self.collected(),
            magnitude: self.magnitude(),
            counts: self.layout.counts_offset.map_or(0, |offset| self.address(offset)),
            blocks_per_segment: self.layout.blocks_per_segment as u32,
            is_count_only: 0,
        }
    }

    fn transpose(&self) -> TransposeParams {
        let (Self { layout, shape, .. }, call) = (self, &self.lowered.params);
        TransposeParams {
            keys: call.keys_in,
            key_stride: call.key_element_stride,
            axis: axis_of_keys(layout),
            magnitude: self.magnitude(),
            rows_out: self.address(layout.keys_offset),
            segments: call.num_segments,
            length: shape.max_size as u32,
            tile: tile_of(layout, shape),
        }
    }

    /// Those with which one block looks at all selected items of a segment.
    const fn among_all_items(&self) -> KthParams {
        let layout = self.layout;
        KthParams {
            call: self.lowered.params,
            axis: self.shape.axis,
            collected: self.collected(),
            selected: self.address(layout.selected_offset),
            selected_pitch: layout.selected_pitch,
            kth_ordered_keys: self.address(layout.kth_keys_offset),
            block_worst_slots: 0,
            count_blocks_per_segment: layout.blocks_per_segment as u32,
            find_blocks_per_segment: 1,
        }
    }

    const fn find_worst(&self) -> KthParams {
        KthParams {
            block_worst_slots: self.address(self.layout.worst_items_offset),
            find_blocks_per_segment: self.layout.find_kth_blocks as u32,
            ..self.among_all_items()
        }
    }

    /// If several blocks have found their worst items, the k-th is the worst of these.
    const fn find_kth(&self) -> KthParams {
        if self.layout.find_kth_blocks <= 1 {
            return self.among_all_items();
        }
        KthParams {
            selected: self.address(self.layout.worst_items_offset),
            selected_pitch: self.layout.find_kth_blocks,
            ..self.among_all_items()
        }
    }

    fn write_items(&self) -> WriteItemsParams {
        let mut call = self.lowered.params;
        if writes_twice(self.numbers, self.shape) {
            call.flags.remove(Flags::WRITE_KEYS);
        }
        self.write(call)
    }

    fn write_keys(&self) -> WriteItemsParams {
        let mut call = self.lowered.params;
        let fill_len = if self.numbers.indexer.fills_to_pitch { self.shape.keys_pitch } else { 0 };
        call.output_pitch = self.shape.keys_pitch;
        call.value_kind = ValueKind::None;
        call.options = Options { eligibility: call.options.eligibility, fill_len, ..Options::NONE };
        self.write(call)
    }

    /// Those with which the outputs of `call` are written.
    fn write(&self, call: KernelParams) -> WriteItemsParams {
        let Self { layout, numbers, shape, .. } = self;
        let places =
            if numbers.contract.is_by_index() { layout.sorted_offset } else { layout.selected_offset };
        let (call, axis) = if self.has_keys_in_rows() { self.of_rows(call) } else { (call, shape.axis) };
        WriteItemsParams {
            call,
            axis,
            collected: self.collected(),
            selected: self.address(places),
            selected_pitch: layout.selected_pitch,
            threads_log2: map_indices::of_items(shape.num_segments, items_at_once(shape)).threads_log2,
            interleaved_segments_log2: side_by_side_log2(shape),
            magnitude: Magnitude::NONE,
            sorts_in_block: 0,
            reserved: 0,
        }
    }

    /// Whether the transposed rows have all that the items need. Magnitudes have lost their signs, and the
    /// value of a pair lies where its key did.
    const fn has_keys_in_rows(&self) -> bool {
        let has_pairs = matches!(self.numbers.payload, PayloadRegions::Values { .. });
        self.layout.transposes() && !self.numbers.eligible.by_magnitude && !has_pairs
    }

    /// The same call and outputs, with the transposed rows as its keys. These are what was selected from, and
    /// may still be in the cache.
    fn of_rows(&self, call: KernelParams) -> (KernelParams, AxisStrides) {
        let Self { layout, shape, .. } = self;
        let pitch = layout.collected_pitch;
        let call = KernelParams {
            keys_in: self.address(layout.keys_offset),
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
    use crate::gpu::driver::built::built;
    use cluster_topk_abi::key_order::KeyWidth;

    #[test]
    fn launches_name_kernels_that_are_built() {
        for (width, threads) in KeyWidth::ALL
            .into_iter()
            .flat_map(|width| [1024, 1025].map(|longest| (width, CollectMemory::block_threads(longest))))
        {
            for job in Job::BEFORE.into_iter().chain(Job::AFTER) {
                let kernel = built(job.kernel(width, threads));
                let expected =
                    if matches!(job, Job::Transpose | Job::Write | Job::WriteKeys) { 256 } else { threads };
                assert_eq!((kernel.max_threads, kernel.needs_cluster), (expected, false), "{job:?}");
            }
        }
    }
}
