//! The shared memory of one block, with the state that is needed to check accesses to it.

use crate::clock::Tid;
use crate::shadow::Shadow;
use crate::site::Site;

/// The destination of an unfinished bulk copy: `len` bytes at offset `from`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingBulkCopy {
    pub(crate) from: u32,
    pub(crate) len: u32,
    /// The thread that started the copy.
    pub(crate) by: Tid,
    pub(crate) site: Site,
    /// The copy's unique id.
    pub(crate) copy: u64,
}

/// The size and alignment of a `cp.async`, in bytes.
pub(crate) const COPY_BYTES: u32 = 16;

/// The thread and the call site that started a `cp.async`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Copier {
    pub(crate) by: Tid,
    pub(crate) site: Site,
}

/// A block's shared memory.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) bytes: Vec<u8>,
    pub(crate) initialised: Vec<bool>,
    pub(crate) shadow: Shadow,
    pub(crate) awaited: Vec<PendingBulkCopy>,
    /// For each range of [`COPY_BYTES`] bytes, the `cp.async` in flight to it. This stays empty until the
    /// block starts such a copy, so that other kernels pay nothing.
    copiers: Vec<Option<Copier>>,
}

impl Shared {
    pub(crate) fn new(bytes: u32) -> Self {
        let bytes = bytes as usize;
        Self {
            bytes: vec![0xA5; bytes],
            initialised: vec![false; bytes],
            shadow: Shadow::new(bytes),
            awaited: Vec::new(),
            copiers: Vec::new(),
        }
    }

    /// Returns an unfinished bulk copy whose destination overlaps the `len` bytes at offset `from`.
    pub(crate) fn awaits(&self, from: u32, len: u32) -> Option<PendingBulkCopy> {
        self.awaited.iter().find(|a| from < a.from + a.len && a.from < from + len).copied()
    }

    /// Returns who started an unfinished `cp.async` whose destination overlaps the `len` bytes at offset
    /// `from`.
    #[inline]
    pub(crate) fn copier(&self, from: u32, len: u32) -> Option<Copier> {
        let first = (from / COPY_BYTES) as usize;
        let end = (from + len).div_ceil(COPY_BYTES) as usize;
        self.copiers.get(first..end)?.iter().find_map(|copier| *copier)
    }

    /// Records the start of a `cp.async` to offset `to`, or its end if `copier` is `None`.
    pub(crate) fn set_copier(&mut self, to: u32, copier: Option<Copier>) {
        if self.copiers.is_empty() {
            self.copiers = vec![None; self.bytes.len().div_ceil(COPY_BYTES as usize)];
        }
        self.copiers[(to / COPY_BYTES) as usize] = copier;
    }
}

/// Reads up to 16 bytes as a little-endian integer.
pub(crate) fn value(bytes: &[u8]) -> u128 {
    let mut all = [0; 16];
    all[..bytes.len()].copy_from_slice(bytes);
    u128::from_le_bytes(all)
}
