//! The launches around the selection of a call whose items go through the workspace: they collect keys, find
//! the k-th ones and write items.

use super::map_indices;
use super::params::Params;
use crate::gpu::lower::compact::{WorkspaceLayout, writes_twice};
use crate::gpu::lower::{DeviceCall, DeviceShape, KthRegions, Lowered, PayloadRegions};
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::key_order::Magnitude;
use cluster_topk_abi::params::{
    CollectParams, Collected, Flags, KernelParams, KthParams, Options, ValueKind, WriteParams,
};
use cluster_topk_abi::plan::{KernelName, LaunchShape};
use cluster_topk_abi::policy::CollectMemory;

/// What such a launch does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Job {
    /// Counts the eligible keys of each part of a long segment.
    CountEligible,
    Collect,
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
    pub(super) const BEFORE: [Self; 2] = [Self::CountEligible, Self::Collect];
    pub(super) const AFTER: [Self; 5] =
        [Self::FindWorst, Self::FindKth, Self::CountKth, Self::Write, Self::WriteKeys];

    /// Its kernel and shape, if the call needs it.
    pub(super) fn launch(
        self,
        layout: &WorkspaceLayout,
        call: &DeviceCall,
        shape: &DeviceShape,
    ) -> Option<(KernelName, LaunchShape)> {
        let (is_needed, blocks) = match self {
            Self::CountEligible => (layout.counts_offset.is_some(), layout.blocks_per_segment),
            Self::Collect => (layout.collects, layout.blocks_per_segment),
            Self::FindWorst => (layout.find_kth_blocks > 1, layout.find_kth_blocks),
            Self::FindKth => (call.kth != KthRegions::NONE, 1),
            Self::CountKth => (call.kth.counts(), layout.blocks_per_segment),
            Self::Write => (
                call.keys_out.is_some()
                    || call.payload != PayloadRegions::None
                    || call.indexer.item_counts.is_some(),
                0,
            ),
            Self::WriteKeys => (writes_twice(call, shape), 0),
        };
        let threads = CollectMemory::threads(shape.max_size);
        let of_segments = |bytes| {
            LaunchShape::of((blocks as u32).saturating_mul(shape.num_segments as u32), threads, bytes)
        };
        is_needed.then(|| {
            let launch = match self {
                Self::CountEligible | Self::Collect => of_segments(CollectMemory::of(threads).bytes),
                Self::FindWorst | Self::FindKth | Self::CountKth => {
                    of_segments(CollectMemory::of_kth(threads))
                }
                Self::Write | Self::WriteKeys => {
                    map_indices::of_items(shape.num_segments, shape.output_len).0
                }
            };
            (self.kernel(call.key_type.width(), threads), launch)
        })
    }

    const fn kernel(self, width: cluster_topk_abi::key_order::KeyWidth, threads: u32) -> KernelName {
        match (self, threads) {
            (Self::CountEligible | Self::Collect, 32) => kernel_for!(width, "compact", "_collect_t32"),
            (Self::CountEligible | Self::Collect, _) => kernel_for!(width, "compact", "_collect"),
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
        let Lowered { params: call, workspace: at } = *lowered;
        let indices = if numbers.eligible.keeps_indices() { 0 } else { at + layout.indices_offset };
        let collected = Collected {
            keys: at + layout.keys_offset,
            indices,
            spans: at,
            ks: at + layout.ks_offset,
            pitch: layout.collected_pitch,
        };
        let from = if layout.collects { collected } else { Collected::NOTHING };
        let (axis, blocks_per_segment) = (shape.axis, layout.blocks_per_segment as u32);
        let (selected, selected_pitch) = (at + layout.selected_offset, layout.selected_pitch);
        match self {
            Self::CountEligible | Self::Collect => Params::Collect(CollectParams {
                call,
                axis,
                to: from,
                magnitude: if numbers.eligible.by_magnitude {
                    Magnitude::of(call.key_type)
                } else {
                    Magnitude::NONE
                },
                counts: layout.counts_offset.map_or(0, |offset| at + offset),
                blocks_per_segment,
                only_counts: (self == Self::CountEligible).into(),
            }),
            Self::FindWorst | Self::FindKth | Self::CountKth => {
                let (ordered, worst) = (at + layout.kth_keys_offset, at + layout.worst_items_offset);
                let all = KthParams {
                    call,
                    axis,
                    from,
                    selected,
                    selected_pitch,
                    ordered,
                    worst_of_blocks: 0,
                    blocks_per_segment,
                    find_blocks: 1,
                };
                Params::Kth(match self {
                    Self::FindWorst => KthParams {
                        worst_of_blocks: worst,
                        find_blocks: layout.find_kth_blocks as u32,
                        ..all
                    },
                    Self::FindKth if layout.find_kth_blocks > 1 => {
                        KthParams { selected: worst, selected_pitch: layout.find_kth_blocks, ..all }
                    }
                    _ => all,
                })
            }
            Self::Write | Self::WriteKeys => {
                let mut call = call;
                if self == Self::WriteKeys {
                    call =
                        KernelParams { output_pitch: shape.keys_pitch, value_kind: ValueKind::None, ..call };
                    let filled_len = if numbers.indexer.fills_to_pitch { shape.keys_pitch } else { 0 };
                    call.options = Options { eligible: call.options.eligible, filled_len, ..Options::NONE };
                } else if writes_twice(numbers, shape) {
                    call.flags.remove(Flags::WRITE_KEYS);
                }
                let by_index = numbers.contract.is_by_index();
                let selected = if by_index { at + layout.sorted_offset } else { selected };
                let (_, threads_log2) = map_indices::of_items(shape.num_segments, shape.output_len);
                Params::Write(WriteParams {
                    call,
                    axis,
                    from,
                    selected,
                    selected_pitch,
                    threads_log2,
                    reserved: 0,
                })
            }
        }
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
            .flat_map(|width| [1024, 1025].map(|longest| (width, CollectMemory::threads(longest))))
        {
            for job in Job::BEFORE.into_iter().chain(Job::AFTER) {
                let kernel = built(job.kernel(width, threads));
                let expected = if matches!(job, Job::Write | Job::WriteKeys) { 256 } else { threads };
                assert_eq!((kernel.max_threads, kernel.needs_cluster), (expected, false), "{job:?}");
            }
        }
    }
}
