//! Launches the kernel that copies one GPU's items into the buffer that it exchanges with the other GPUs, in
//! a selection that is [sharded](crate::sharded) across several GPUs (*ranks*).
#![allow(unsafe_code, reason = "launches a kernel")]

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

/// The keys that were sampled from the *lists* of all ranks. A list is the sorted items that one rank has
/// selected from its shard of a segment. The kernel uses the samples to decide which of this rank's items may
/// be among the best of all ranks.
#[derive(Clone, Copy)]
pub(crate) struct ShardSamples {
    /// Which items of each list were sampled.
    pub(crate) samples: RegularSamples,
    /// The index of this rank.
    pub(crate) rank: usize,
    /// The device address of the sampled keys: `samples.max_per_list` slots for each rank, for each segment.
    pub(crate) sample_keys: u64,
    /// The device address of one `u32` per rank: the number of items in that rank's lists.
    pub(crate) list_lengths: u64,
    /// The device address of one `u32` per segment, which receives the number of candidates of all ranks.
    pub(crate) candidate_counts: u64,
}

const fn kernel_name(width: KeyWidth) -> KernelName {
    kernel_for!(width, "shard_candidates")
}

const THREADS: u32 = 256;

/// Returns the number of blocks per segment, for lists of `items` items. A segment gets several blocks only
/// if there are few segments.
fn blocks_per_segment(segments: u32, items: u64) -> u32 {
    /// A segment gets another block only when each block has this many items, which is four per thread.
    const TARGET_ITEMS_PER_BLOCK: u64 = 4 * THREADS as u64;
    /// Segments get extra blocks only while the whole launch has at most this many.
    const TARGET_TOTAL_BLOCKS: u32 = 1024;
    let max_blocks = (TARGET_TOTAL_BLOCKS / segments.max(1)).max(1);
    items.div_ceil(TARGET_ITEMS_PER_BLOCK).clamp(1, max_blocks.into()) as u32
}

impl Gpu {
    /// Loads the kernel, so that calls can be captured.
    pub(crate) fn prepare_shard_candidates<K: Key>(&self) -> Result<(), Error> {
        self.load_function(kernel_name(K::TYPE.width())).map(drop)
    }

    /// Enqueues a copy of the segments of `call`, which are sorted lists, to its outputs.
    ///
    /// Without `shard_samples`, all items are copied. A rank copies its samples in this way, with a call
    /// whose stride skips the other items. With `shard_samples`, only the candidates are copied, which are
    /// the items that may be among the best of all ranks.
    ///
    /// # Safety
    ///
    /// * If `mode` is [`LaunchMode::Captured`], the conditions of [`Self::capture`] apply.
    /// * The addresses in `shard_samples` must point to aligned, live arrays on this device, with the lengths
    ///   that [`ShardSamples`] documents. Nothing else may use them until the copy has completed.
    /// * Each output row must have space for everything that is copied to it. With `shard_samples`, that
    ///   means [`RegularSamples::max_candidates`] slots, for the candidates of all ranks.
    pub(crate) unsafe fn copy_shard_candidates<K: Key>(
        &self,
        mut call: Call<'_, '_, K, DeviceMemory>,
        shard_samples: Option<ShardSamples>,
        mode: LaunchMode,
    ) -> Result<(), Error> {
        // An exchange between the ranks may have just run, and made another context current.
        self.make_current()?;
        let function = self.load_function(kernel_name(K::TYPE.width()))?;
        let mut device_call = DeviceCall::from_call(&call, Contract::WEAKEST);
        let shape = DeviceShape::from_call(&device_call)?;
        let mut streams = StreamOrder::new(&self.stream, mode);
        acquire::acquire_buffers(&mut call, &mut device_call, &mut streams)?;
        let workspace_bytes = 0;
        let call = lower(&device_call, &shape, workspace_bytes)?.params;
        let blocks_per_segment = blocks_per_segment(call.num_segments, shape.max_segment_size);
        // If the address of the sampled keys is 0, the kernel copies whole lists and ignores the other
        // fields, so their values are placeholders.
        let no_samples = ShardSamples {
            samples: RegularSamples::new(1, 1),
            rank: 0,
            sample_keys: 0,
            list_lengths: 0,
            candidate_counts: 0,
        };
        let ShardSamples { samples, rank, sample_keys, list_lengths, candidate_counts } =
            shard_samples.unwrap_or(no_samples);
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
        // SAFETY: the launch has the block size and the shared memory that the kernel requires.
        // `DeviceShape::from_call` and `lower` checked the call's buffers. The caller guarantees that the
        // other addresses are valid, and that the output rows are long enough.
        unsafe { function.launch(self.stream.cu_stream(), launch, &params) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernels_exist_and_only_few_segments_get_several_blocks() {
        for width in KeyWidth::ALL {
            assert_eq!(
                crate::gpu::driver::kernel_catalog::kernel_info(kernel_name(width)).max_threads,
                THREADS
            );
        }
        assert_eq!(
            [(1, 0), (1, 100_000), (1000, 100_000), (1 << 20, 1)]
                .map(|(segments, items)| blocks_per_segment(segments, items)),
            [1, 98, 1, 1]
        );
    }
}
