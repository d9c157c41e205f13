//! The call on which the tuner verifies and times the variants.
//!
//! It writes to the tuner's own output buffers. A faulty launch therefore cannot corrupt the caller's
//! outputs, and the tuner can reset the outputs to detect a launch that writes too little. The call also has
//! several copies of the keys. Timed launches cycle through them, so that they do not find the keys in the L2
//! cache, unless the input is small.
#![allow(unsafe_code, reason = "memsets and copies take raw device addresses")]

use super::scratch::TunerMemory;
use super::verify::UNWRITTEN_BYTE;
use crate::error::Error;
use crate::gpu::driver;
use crate::gpu::lower::{DeviceCall, PayloadRegions, Region};
use cluster_topk_abi::params::ValueKind;
use cudarc::driver::CudaStream;
use std::sync::Arc;

/// The number of bytes that the timed launches should read before they read the same key again. It is several
/// times the size of an L2 cache.
const L2_FLUSH_BYTES: u64 = 256 << 20;
/// The maximum number of copies of the keys. Because of this limit, an input of about a megabyte stays in the
/// cache, as it would in a real program, where the previous kernel has just written it.
const MAX_KEY_COPIES: u64 = 32;
/// The limit on the total size of the copies. Without it, a call that reads few keys from a large buffer,
/// such as short rows that are far apart, would use up the GPU's memory.
const MAX_TOTAL_COPY_BYTES: u64 = 4 << 30;

/// A call whose outputs belong to the tuner. All of its buffers are live, and all accesses to them are
/// ordered with the stream that was passed to [`new`](Self::new).
pub(super) struct TrialCall {
    call: DeviceCall,
    /// The output buffers, with their lengths in bytes.
    outputs: Vec<Region>,
    output_memory: TunerMemory,
    /// The address of each copy of the keys, which may include the original buffer. It is never empty.
    key_addresses: Vec<u64>,
    /// Owns the copies of the keys that the tuner has allocated. Each has its own `TunerMemory`, so that some
    /// of them can be freed if memory runs out.
    key_copies: Vec<TunerMemory>,
}

impl TrialCall {
    /// Replaces the outputs of `call` by new buffers of the same sizes.
    ///
    /// # Safety
    ///
    /// For as long as the result is used, the inputs of `call` must be live, and all other accesses to them
    /// must be ordered with `stream`.
    pub(super) unsafe fn new(mut call: DeviceCall, stream: &Arc<CudaStream>) -> Result<Self, Error> {
        let key_bytes = call.key_type.width().bytes() as usize;
        let (payload, payload_element_bytes) = match &mut call.payload {
            PayloadRegions::None => (None, 0),
            PayloadRegions::Index { kind: ValueKind::IndexI64, output } => (Some(output), 8),
            PayloadRegions::Index { output, .. } => (Some(output), 4),
            // The length of this region is already in bytes.
            PayloadRegions::Values { output, .. } => (Some(output), 1),
        };
        let regions_and_element_bytes = [
            (call.keys_out.as_mut(), key_bytes),
            (payload, payload_element_bytes),
            (call.indexer.raw_indices.as_mut(), payload_element_bytes),
            (call.indexer.item_counts.as_mut(), 4),
            (call.kth.keys.as_mut(), key_bytes),
            (call.kth.better_counts.as_mut(), 4),
            (call.kth.tie_counts.as_mut(), 4),
        ];
        let mut output_memory = TunerMemory::new(stream);
        let mut outputs = Vec::new();
        for (region, element_bytes) in regions_and_element_bytes {
            let Some(region) = region else { continue };
            let bytes = (region.len * element_bytes).next_multiple_of(4);
            region.address = output_memory.alloc_zeros(bytes)?;
            outputs.push(Region { address: region.address, len: bytes });
        }
        Ok(Self {
            call,
            outputs,
            output_memory,
            key_addresses: vec![call.keys.address],
            key_copies: Vec::new(),
        })
    }

    pub(super) const fn call(&self) -> &DeviceCall {
        &self.call
    }

    /// Returns the device address of each copy of the keys. There is at least one.
    pub(super) fn key_addresses(&self) -> &[u64] {
        &self.key_addresses
    }

    /// Copies the key buffer often enough that cycling through the copies evicts each from the L2 cache, as
    /// far as [`MAX_KEY_COPIES`] and [`MAX_TOTAL_COPY_BYTES`] allow. `keys_read` is the number of keys that
    /// one launch reads. If the GPU runs out of memory, this method succeeds with fewer copies.
    pub(super) fn make_key_copies(&mut self, keys_read: u64) -> Result<(), Error> {
        let key_bytes = u64::from(self.call.key_type.width().bytes());
        let buffer_bytes = self.call.keys.len as u64 * key_bytes;
        if buffer_bytes == 0 {
            return Ok(());
        }
        let copies_to_flush_l2 = L2_FLUSH_BYTES.div_ceil(keys_read.saturating_mul(key_bytes).max(1));
        let copy_count =
            copies_to_flush_l2.min(MAX_KEY_COPIES).min(1 + MAX_TOTAL_COPY_BYTES / buffer_bytes) as usize;
        // The original buffer counts as a copy only if it is aligned. A class does not depend on addresses,
        // so it should be timed on the code path that aligned keys take.
        let original = self.call.keys.address;
        let mut addresses = if original.is_multiple_of(16) { vec![original] } else { Vec::new() };
        while addresses.len() < copy_count {
            let mut memory = TunerMemory::new(self.output_memory.stream());
            // SAFETY: the range is exactly the call's key buffer. The caller of `new` guarantees that it is
            // live, and ordered with the stream.
            match unsafe { memory.alloc_copy(original, buffer_bytes as usize) } {
                Ok(copy) => {
                    addresses.push(copy);
                    self.key_copies.push(memory);
                }
                Err(error) if error.is_out_of_memory() => {
                    // Free half of the copies, because the workspaces and graphs need memory too.
                    let freed_count = self.key_copies.len().div_ceil(2);
                    self.key_copies.truncate(self.key_copies.len() - freed_count);
                    addresses.truncate(addresses.len() - freed_count);
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        if !addresses.is_empty() {
            self.key_addresses = addresses;
        }
        Ok(())
    }

    /// Sets all bytes of the outputs to [`UNWRITTEN_BYTE`].
    pub(super) fn reset_outputs(&self) -> Result<(), Error> {
        let stream = self.output_memory.stream().cu_stream();
        let word = u32::from_ne_bytes([UNWRITTEN_BYTE; 4]);
        for output in &self.outputs {
            // SAFETY: the range is a whole buffer of `output_memory`, so it is live, its address and length
            // are multiples of 4, and only this stream uses it.
            unsafe { driver::memset_words(stream, output.address, output.len as u64, word) }?;
        }
        Ok(())
    }
}
