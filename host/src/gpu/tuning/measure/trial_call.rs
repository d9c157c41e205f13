//! A call whose outputs are buffers of the tuner, so that a wrong launch spoils nothing and a lazy one is
//! noticed. Copies of its keys take turns, so that a timed launch does not find them in the cache.
#![allow(unsafe_code, reason = "fills and copies take addresses")]

use super::scratch::TunerMemory;
use super::verify::UNWRITTEN_BYTE;
use crate::error::Error;
use crate::gpu::driver;
use crate::gpu::lower::{DeviceCall, PayloadRegions, Region};
use cluster_topk_abi::params::ValueKind;
use cudarc::driver::CudaStream;
use std::sync::Arc;

/// A key is read again only after so many bytes, several times what an L2 cache holds.
const L2_FLUSH_BYTES: u64 = 256 << 20;
/// Inputs of about a megabyte therefore stay in the cache, as they would behind the kernel that wrote them.
const MAX_KEY_COPIES: u64 = 32;
/// Short rows that lie far apart would otherwise take all memory.
const MAX_TOTAL_COPY_BYTES: u64 = 4 << 30;

/// All buffers of its call are live, and ordered with the stream.
pub(super) struct TrialCall {
    call: DeviceCall,
    /// In bytes.
    outputs: Vec<Region>,
    output_memory: TunerMemory,
    /// The address of each copy of the keys. There is at least one.
    key_addresses: Vec<u64>,
    /// The memory of those that are not the caller's.
    key_copies: Vec<TunerMemory>,
}

impl TrialCall {
    /// # Safety
    ///
    /// The inputs of the call are live and ordered with the stream for as long as the rehearsal is used.
    pub(super) unsafe fn new(mut call: DeviceCall, stream: &Arc<CudaStream>) -> Result<Self, Error> {
        let key_bytes = call.key_type.width().bytes() as usize;
        let (payload, payload_unit) = match &mut call.payload {
            PayloadRegions::None => (None, 0),
            PayloadRegions::Index { kind: ValueKind::IndexI64, output } => (Some(output), 8),
            PayloadRegions::Index { output, .. } => (Some(output), 4),
            // The region of values counts bytes.
            PayloadRegions::Values { output, .. } => (Some(output), 1),
        };
        let regions_and_units = [
            (call.keys_out.as_mut(), key_bytes),
            (payload, payload_unit),
            (call.indexer.raw_indices.as_mut(), payload_unit),
            (call.indexer.item_counts.as_mut(), 4),
            (call.kth.keys.as_mut(), key_bytes),
            (call.kth.better_counts.as_mut(), 4),
            (call.kth.tie_counts.as_mut(), 4),
        ];
        let mut output_memory = TunerMemory::new(stream);
        let mut outputs = Vec::new();
        for (region, unit) in regions_and_units {
            let Some(region) = region else { continue };
            let bytes = (region.len * unit).next_multiple_of(4);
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

    /// The addresses at which the keys are.
    pub(super) fn key_addresses(&self) -> &[u64] {
        &self.key_addresses
    }

    /// Makes as many copies as a call needs that reads so many keys, or as the GPU has memory for.
    pub(super) fn make_key_copies(&mut self, keys_read: u64) -> Result<(), Error> {
        let key_bytes = u64::from(self.call.key_type.width().bytes());
        let buffer_bytes = self.call.keys.len as u64 * key_bytes;
        if buffer_bytes == 0 {
            return Ok(());
        }
        let wanted = L2_FLUSH_BYTES.div_ceil(keys_read.saturating_mul(key_bytes).max(1));
        let wanted = wanted.min(MAX_KEY_COPIES).min(1 + MAX_TOTAL_COPY_BYTES / buffer_bytes) as usize;
        // A class does not know addresses. Keys that are not aligned would be timed on another path than it
        // has.
        let original = self.call.keys.address;
        let mut keys = if original.is_multiple_of(16) { vec![original] } else { Vec::new() };
        while keys.len() < wanted {
            let mut memory = TunerMemory::new(self.output_memory.stream());
            // SAFETY: that is the buffer of keys, which is live by the promise of `new`.
            match unsafe { memory.alloc_copy(original, buffer_bytes as usize) } {
                Ok(copy) => {
                    keys.push(copy);
                    self.key_copies.push(memory);
                }
                Err(error) if error.is_out_of_memory() => {
                    // Workspaces and graphs need memory, too.
                    let given_back = self.key_copies.len().div_ceil(2);
                    self.key_copies.truncate(self.key_copies.len() - given_back);
                    keys.truncate(keys.len() - given_back);
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        if !keys.is_empty() {
            self.key_addresses = keys;
        }
        Ok(())
    }

    /// Sets all bytes of the outputs to [`UNWRITTEN_BYTE`].
    pub(super) fn reset_outputs(&self) -> Result<(), Error> {
        let stream = self.output_memory.stream().cu_stream();
        let word = u32::from_ne_bytes([UNWRITTEN_BYTE; 4]);
        for output in &self.outputs {
            // SAFETY: that is a whole buffer of the scratch memory, which only this stream uses.
            unsafe { driver::memset_words(stream, output.address, output.len as u64, word) }?;
        }
        Ok(())
    }
}
