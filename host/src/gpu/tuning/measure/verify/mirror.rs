//! Lets the host read single elements of device buffers, by copying and caching the chunks that contain them.

use super::MemoryReader;
use crate::error::Error;
use crate::gpu::lower::Region;
use cluster_topk_abi::params::ScalarSource;

/// The number of elements that one copy from the device fetches.
const ELEMENTS_PER_CHUNK: usize = 1 << 14;

/// A host copy of a device buffer. Each chunk is fetched when one of its elements is first read.
pub(super) struct HostMirror<'m> {
    memory: &'m dyn MemoryReader,
    /// The device buffer, with its length in elements.
    region: Region,
    /// The size of an element in bytes, at most 16.
    element_bytes: usize,
    /// The bytes of each chunk. A chunk is empty until it has been fetched.
    chunks: Vec<Vec<u8>>,
}

impl<'m> HostMirror<'m> {
    pub(super) fn new(memory: &'m dyn MemoryReader, region: Region, element_bytes: usize) -> Self {
        Self {
            memory,
            region,
            element_bytes,
            chunks: vec![Vec::new(); region.len.div_ceil(ELEMENTS_PER_CHUNK)],
        }
    }

    /// Returns the bits of the element at `index`, or 0 if the index is outside the buffer.
    #[inline]
    pub(super) fn get(&mut self, index: u64) -> Result<u128, Error> {
        if index >= self.region.len as u64 {
            return Ok(0);
        }
        let chunk = index as usize / ELEMENTS_PER_CHUNK;
        let index_in_chunk = index as usize % ELEMENTS_PER_CHUNK;
        if self.chunks[chunk].is_empty() {
            self.fetch_chunk(chunk)?;
        }
        let mut bytes = [0; 16];
        bytes[..self.element_bytes].copy_from_slice(
            &self.chunks[chunk][index_in_chunk * self.element_bytes..][..self.element_bytes],
        );
        Ok(u128::from_le_bytes(bytes))
    }

    fn fetch_chunk(&mut self, chunk: usize) -> Result<(), Error> {
        let first_index = chunk * ELEMENTS_PER_CHUNK;
        let mut bytes = vec![0; ELEMENTS_PER_CHUNK.min(self.region.len - first_index) * self.element_bytes];
        self.memory.read(self.region.address + (first_index * self.element_bytes) as u64, &mut bytes)?;
        self.chunks[chunk] = bytes;
        Ok(())
    }
}

/// Reads each segment's value of an integer argument, whether it is an immediate or is in device memory.
pub(super) struct ScalarMirror<'m> {
    source: ScalarSource,
    buffer: HostMirror<'m>,
}

impl<'m> ScalarMirror<'m> {
    pub(super) fn new(memory: &'m dyn MemoryReader, source: ScalarSource) -> Self {
        let region = Region { address: source.address, len: source.len as usize };
        Self { source, buffer: HostMirror::new(memory, region, source.element_type.bytes() as usize) }
    }

    /// Returns the argument's value for `segment`, without clamping it to its bounds. The value is 0 if the
    /// buffer has no element for the segment.
    pub(super) fn get(&mut self, segment: u64) -> Result<i64, Error> {
        let Some(address) = self.source.address_of(segment) else { return Ok(self.source.fallback_value()) };
        let index = (address - self.source.address) / u64::from(self.source.element_type.bytes());
        Ok(self.source.element_type.value_from_bits(self.buffer.get(index)? as u64))
    }
}
