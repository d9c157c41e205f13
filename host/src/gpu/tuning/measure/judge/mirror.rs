//! A buffer of the device, of which the host fetches the parts that it looks at.

use super::Readable;
use crate::error::Error;
use crate::gpu::lower::Region;
use cluster_topk_abi::params::ScalarSource;

/// So many elements are fetched together.
const CHUNK: usize = 1 << 14;

pub(super) struct Mirror<'m> {
    memory: &'m dyn Readable,
    region: Region,
    /// The bytes of an element: at most 16.
    width: usize,
    /// Empty until they are fetched.
    chunks: Vec<Vec<u8>>,
}

impl<'m> Mirror<'m> {
    pub(super) fn new(memory: &'m dyn Readable, region: Region, width: usize) -> Self {
        Self { memory, region, width, chunks: vec![Vec::new(); region.len.div_ceil(CHUNK)] }
    }

    /// The bits of an element; 0 for one outside the buffer.
    #[inline]
    pub(super) fn get(&mut self, element: u64) -> Result<u128, Error> {
        if element >= self.region.len as u64 {
            return Ok(0);
        }
        let (chunk, within) = (element as usize / CHUNK, element as usize % CHUNK);
        if self.chunks[chunk].is_empty() {
            self.fetch(chunk)?;
        }
        let mut bytes = [0; 16];
        bytes[..self.width].copy_from_slice(&self.chunks[chunk][within * self.width..][..self.width]);
        Ok(u128::from_le_bytes(bytes))
    }

    fn fetch(&mut self, chunk: usize) -> Result<(), Error> {
        let first = chunk * CHUNK;
        let mut bytes = vec![0; CHUNK.min(self.region.len - first) * self.width];
        self.memory.read(self.region.address + (first * self.width) as u64, &mut bytes)?;
        self.chunks[chunk] = bytes;
        Ok(())
    }
}

/// A number for each segment, wherever it lies.
pub(super) struct Numbers<'m> {
    source: ScalarSource,
    buffer: Mirror<'m>,
}

impl<'m> Numbers<'m> {
    pub(super) fn new(memory: &'m dyn Readable, source: ScalarSource) -> Self {
        let region = Region { address: source.address, len: source.len as usize };
        Self { source, buffer: Mirror::new(memory, region, source.element_type.bytes() as usize) }
    }

    pub(super) fn of(&mut self, segment: u64) -> Result<i64, Error> {
        let Some(address) = self.source.address_of(segment) else { return Ok(self.source.fallback_value()) };
        let element = (address - self.source.address) / u64::from(self.source.element_type.bytes());
        Ok(self.source.element_type.value_from_bits(self.buffer.get(element)? as u64))
    }
}
