//! The launch that copies what one of several GPUs sends to the others.
#![allow(unsafe_code, reason = "a launch is unsafe; see the argument there")]

use crate::call::Call;
use crate::error::Error;
use crate::gpu::driver::stream_order::{LaunchMode, StreamOrder};
use crate::gpu::lower::acquire;
use crate::gpu::lower::{DeviceCall, DeviceShape, lower};
use crate::gpu::{DeviceMemory, Gpu};
use crate::key::Key;
use crate::requirement::Contract;
use cluster_topk_abi::kernel_for;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::{RegularSamples, ShardCandidateParams};
use cluster_topk_abi::plan::{KernelName, LaunchShape};

/// The samples by which candidates are found.
#[derive(Clone, Copy)]
pub(crate) struct ShardSamples {
    pub(crate) samples: RegularSamples,
    pub(crate) rank: usize,
    /// Device address of the samples' keys.
    pub(crate) sample_keys: u64,
    /// Device address of the number of items in each rank's lists.
    pub(crate) list_lengths: u64,
    /// Device address for the number of candidates of each segment.
    pub(crate) candidate_counts: u64,
}

const fn kernel_name(width: KeyWidth) -> KernelName {
    kernel_for!(width, "shard_candidates")
}

const THREADS: u32 = 256;

/// Blocks for each of `segments` segments with lists of `items` items: several only if there are few
/// segments.
fn blocks_per_segment(segments: u32, items: u64) -> u32 {
    /// Each thread copies at least this many items.
    const MIN_ITEMS_PER_BLOCK: u64 = 4 * THREADS as u64;
    const TARGET_TOTAL_BLOCKS: u32 = 1024;
    let most = (TARGET_TOTAL_BLOCKS / segments.max(1)).max(1);
    items.div_ceil(MIN_ITEMS_PER_BLOCK).clamp(1, most.into()) as u32
}

impl Gpu {
    /// Loads the kernel, so that calls can be captured.
    pub(crate) fn prepare_shard_candidates<K: Key>(&self) -> Result<(), Error> {
        self.load_function(kernel_name(K::TYPE.width())).map(drop)
    }

    /// Enqueues the copying of sorted lists, the segments of `call`, to its outputs: of all items, or of
    /// those that can be among the best of all ranks.
    ///
    /// # Safety
    ///
    /// That of [`Self::capture`], where the lifetimes say so. The addresses are those of live memory of this
    /// device, which nobody else uses until the stream has done it. The outputs have room for the
    /// candidates of all ranks.
    pub(crate) unsafe fn copy_shard_candidates<K: Key>(
        &self,
        mut call: Call<'_, '_, K, DeviceMemory>,
        sampled: Option<ShardSamples>,
        lifetimes: LaunchMode,
    ) -> Result<(), Error> {
        let function = self.load_function(kernel_name(K::TYPE.width()))?;
        let mut numbers = DeviceCall::from_call(&call, Contract::WEAKEST);
        let shape = DeviceShape::from_call(&numbers)?;
        let mut streams = StreamOrder::new(&self.stream, lifetimes);
        acquire::acquire_buffers(&mut call, &mut numbers, &mut streams)?;
        let call = lower(&numbers, &shape, 0)?.params;
        let blocks_per_segment = blocks_per_segment(call.num_segments, shape.max_segment_size);
        let all = ShardSamples {
            samples: RegularSamples::new(1, 1),
            rank: 0,
            sample_keys: 0,
            list_lengths: 0,
            candidate_counts: 0,
        };
        let ShardSamples {
            samples,
            rank,
            sample_keys: sample_keys,
            list_lengths: list_lengths,
            candidate_counts: candidate_counts,
        } = sampled.unwrap_or(all);
        let rank = rank as u32;
        let params = ShardCandidateParams {
            call,
            samples,
            sample_keys,
            list_lengths,
            candidate_counts,
            rank,
            blocks_per_segment,
        };
        let launch = LaunchShape {
            blocks: blocks_per_segment * call.num_segments,
            threads: THREADS,
            shared_bytes: ShardCandidateParams::SHARED_BYTES,
            cluster_width: 1,
        };
        streams.wait_for_owners()?;
        // SAFETY: the launch has the shape that the kernel was compiled for, and the memory it asks for.
        // `DeviceShape::from_call` and `lower` checked the buffers; the rest is the caller's promise.
        unsafe { function.launch(self.stream.cu_stream(), launch, &params) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn launches_name_kernels_that_are_built() {
        for width in KeyWidth::ALL {
            assert_eq!(
                crate::gpu::driver::kernel_catalog::kernel_info(kernel_name(width)).max_threads,
                THREADS
            );
        }
        assert_eq!(
            [(1, 0), (1, 100_000), (1000, 100_000), (1 << 20, 1)].map(|(s, i)| blocks_per_segment(s, i)),
            [1, 98, 1, 1]
        );
    }
}
