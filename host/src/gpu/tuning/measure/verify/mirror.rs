//! A buffer of the device, of which the host fetches the parts that it looks at.

use super::MemoryReader;
use crate::error::Error;
use crate::gpu::lower::Region;
use cluster_topk_abi::params::ScalarSource;

/// So many elements are fetched together.
const ELEMENTS_PER_CHUNK: usize = 1 << 14;

pub(super) struct HostMirror<'m> {
    memory: &'m dyn MemoryReader,
    region: Region,
    /// The bytes of an element: at most 16.
    element_bytes: usize,
    /// Empty until they are fetched.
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

    /// The bits of an element; 0 for one outside the buffer.
    #[inline]
    pub(super) fn get(&mut self, element: u64) -> Result<u128, Error> {
        if element >= self.region.len as u64 {
            return Ok(0);
        }
        let (chunk, within) = (element as usize / ELEMENTS_PER_CHUNK, element as usize % ELEMENTS_PER_CHUNK);
        if self.chunks[chunk].is_empty() {
            self.fetch_chunk(chunk)?;
        }
        let mut bytes = [0; 16];
        bytes[..self.element_bytes]
            .copy_from_slice(&self.chunks[chunk][within * self.element_bytes..][..self.element_bytes]);
        Ok(u128::from_le_bytes(bytes))
    }

    fn fetch_chunk(&mut self, chunk: usize) -> Result<(), Error> {
        let first = chunk * ELEMENTS_PER_CHUNK;
        let mut bytes = vec![0; ELEMENTS_PER_CHUNK.min(self.region.len - first) * self.element_bytes];
        self.memory.read(self.region.address + (first * self.element_bytes) as u64, &mut bytes)?;
        self.chunks[chunk] = bytes;
        Ok(())
    }
}

/// A number for each segment, wherever it lies.
pub(super) struct ScalarMirror<'m> {
    source: ScalarSource,
    buffer: HostMirror<'m>,
}

impl<'m> ScalarMirror<'m> {
    pub(super) fn new(memory: &'m dyn MemoryReader, source: ScalarSource) -> Self {
        let region = Region { address: source.address, len: source.len as usize };
        Self { source, buffer: HostMirror::new(memory, region, source.element_type.bytes() as usize) }
    }

    pub(super) fn get(&mut self, segment: u64) -> Result<i64, Error> {
        let Some(address) = self.source.address_of(segment) else { return Ok(self.source.fallback_value()) };
        let element = (address - self.source.address) / u64::from(self.source.element_type.bytes());
        Ok(self.source.element_type.value_from_bits(self.buffer.get(element)? as u64))
    }
}
