//! The launches beside the ordinary calls: they collect keys, find the k-th ones and write items.

use super::{WorkspaceLayout, writes_twice};
use crate::gpu::driver::LaunchShape;
use crate::gpu::index_map;
use crate::gpu::kernel_names::{KernelName, kernel_for};
use crate::gpu::lowering::{DeviceCall, DeviceShape, KthRegions, Lowered};
use arrayvec::ArrayVec;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::{
    CollectParams, Collected, Flags, IndexMap, KernelParams, KthParams, ValueKind, WriteParams,
};
use cluster_topk_abi::policy::CollectMemory;

/// The kernels that collect keys and write items, for segments of up to `longest` keys.
pub(in crate::gpu) const fn kernels(width: KeyWidth, longest: u64) -> [KernelName; 2] {
    let collect = match CollectMemory::threads(longest) {
        32 => kernel_for!(width, "collect", "collect", "_by_warps"),
        _ => kernel_for!(width, "collect", "collect"),
    };
    [collect, kernel_for!(width, "collect", "write_items")]
}

/// The kernels that find the k-th keys and count better and equal ones.
pub(in crate::gpu) const fn kth_kernels(width: KeyWidth, longest: u64) -> [KernelName; 2] {
    match CollectMemory::threads(longest) {
        32 => [
            kernel_for!(width, "kth", "find_kth", "_by_warps"),
            kernel_for!(width, "kth", "count_kth", "_by_warps"),
        ],
        _ => [kernel_for!(width, "kth", "find_kth"), kernel_for!(width, "kth", "count_kth")],
    }
}

impl WorkspaceLayout {
    const fn collected(&self, call: &DeviceCall, at: u64) -> Collected {
        if !self.collects {
            return Collected::NOTHING;
        }
        let indices = if call.eligible.keeps_indices() { 0 } else { at + self.indices_offset };
        let (keys, ks) = (at + self.keys_offset, at + self.ks_offset);
        Collected { keys, indices, spans: at, ks, pitch: self.collected_pitch }
    }

    /// The launch that collects the eligible keys of the call: with each of the parameters, of which there are two if another launch counts them first.
    pub(in crate::gpu) fn collecting(
        &self,
        call: &DeviceCall,
        shape: &DeviceShape,
        lowered: &Lowered,
    ) -> (LaunchShape, ArrayVec<CollectParams, 2>) {
        let threads = CollectMemory::threads(shape.max_size);
        let blocks_per_segment = self.blocks_per_segment as u32;
        let launch = LaunchShape {
            blocks: blocks_per_segment.saturating_mul(lowered.params.num_segments),
            threads,
            shared_bytes: CollectMemory::of(threads).bytes,
            cluster_width: 1,
        };
        let (eligible, to) = (lowered.eligible, self.collected(call, lowered.workspace));
        let shift = call.eligible.nans.shift(call.key_type, call.direction);
        let counts = self.counts_offset.map_or(0, |offset| lowered.workspace + offset);
        let params = CollectParams {
            call: lowered.params,
            axis: shape.axis,
            eligible,
            to,
            shift,
            counts,
            blocks_per_segment,
            only_counts: 0,
        };
        let first = self.counts_offset.map(|_| CollectParams { only_counts: 1, ..params });
        (launch, first.into_iter().chain([params]).collect())
    }

    /// The launches of the kernel that finds the k-th keys, and those of the one that counts the others, as far as they are asked for.
    pub(in crate::gpu) fn telling_kth(
        &self,
        call: &DeviceCall,
        shape: &DeviceShape,
        lowered: &Lowered,
    ) -> ArrayVec<ArrayVec<(LaunchShape, KthParams), 2>, 2> {
        if call.kth == KthRegions::NONE {
            return ArrayVec::new();
        }
        let [keys, better, ties] = lowered.kth;
        let blocks_per_segment = self.blocks_per_segment as u32;
        let threads = CollectMemory::threads(shape.max_size);
        let launch = |blocks: u32, params| {
            let blocks = blocks.saturating_mul(lowered.params.num_segments);
            let shared_bytes = CollectMemory::of_kth(threads);
            (LaunchShape { blocks, threads, shared_bytes, cluster_width: 1 }, params)
        };
        let params = KthParams {
            call: lowered.params,
            axis: shape.axis,
            eligible: lowered.eligible,
            from: self.collected(call, lowered.workspace),
            selected: lowered.workspace + self.selected_offset,
            selected_pitch: self.selected_pitch,
            ordered: lowered.workspace + self.kth_keys_offset,
            keys,
            better,
            ties,
            worst_of_blocks: 0,
            blocks_per_segment,
            find_blocks: 1,
        };
        let mut find = ArrayVec::new();
        if self.find_kth_blocks > 1 {
            let worst_of_blocks = lowered.workspace + self.worst_items_offset;
            let find_blocks = self.find_kth_blocks as u32;
            find.push(launch(find_blocks, KthParams { worst_of_blocks, find_blocks, ..params }));
            let among_these =
                KthParams { selected: worst_of_blocks, selected_pitch: self.find_kth_blocks, ..params };
            find.push(launch(1, among_these));
        } else {
            find.push(launch(1, params));
        }
        let mut all = ArrayVec::from_iter([find]);
        if call.kth.counts() {
            all.push(ArrayVec::from_iter([launch(blocks_per_segment, params)]));
        }
        all
    }

    /// The launch that writes the items of the call: with each of the parameters, of which there are two if keys have a pitch of their own.
    pub(in crate::gpu) fn writing(
        &self,
        call: &DeviceCall,
        shape: &DeviceShape,
        lowered: &Lowered,
    ) -> (LaunchShape, ArrayVec<WriteParams, 2>) {
        let (launch, threads_log2) = index_map::of_items(lowered.params.num_segments, shape.output_len);
        let params = WriteParams {
            call: lowered.params,
            axis: shape.axis,
            eligible: lowered.eligible,
            from: self.collected(call, lowered.workspace),
            map: lowered.mapped.unwrap_or(IndexMap::NONE),
            selected: lowered.workspace
                + if call.contract.is_by_index() { self.sorted_offset } else { self.selected_offset },
            selected_pitch: self.selected_pitch,
            threads_log2,
            by_index: call.contract.is_by_index().into(),
        };
        let mut all = ArrayVec::from_iter([params]);
        if writes_twice(call, shape) {
            let keys = KernelParams {
                output_pitch: shape.keys_pitch,
                value_kind: ValueKind::None,
                values_in: 0,
                values_out: 0,
                payload_bytes: 0,
                ..params.call
            };
            all.push(WriteParams { call: keys, map: IndexMap::NONE, ..params });
            all[0].call.keys_out = 0;
            all[0].call.flags.remove(Flags::WRITE_KEYS);
        }
        (launch, all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn launches_name_kernels_that_are_built() {
        for (width, longest) in KeyWidth::ALL.into_iter().flat_map(|width| [(width, 1024), (width, 1025)]) {
            let threads = if longest == 1024 { 32 } else { 256 };
            for name in kernels(width, longest).into_iter().chain(kth_kernels(width, longest)) {
                let kernel = name.built();
                let expected = if kernel.entry.starts_with("write") { 256 } else { threads };
                assert_eq!(kernel.max_threads, expected, "{}", kernel.entry);
                assert!(!kernel.needs_cluster);
            }
        }
    }
}
