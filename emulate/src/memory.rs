//! Global memory: buffers that the host creates, and that a launch accesses by address.
//!
//! The addresses are not host addresses. Unmapped gaps separate the buffers, so an access past the end of one
//! is reported.

use crate::shadow::Shadow;

/// What a launch may do with a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// The launch may only read the buffer.
    Input,
    /// The launch may write each byte at most once, and read only the bytes that it has written.
    Output,
    /// The launch may read and write the buffer.
    Scratch,
    /// Memory from the emulated driver, whose purpose is unknown. It is treated like an input until the
    /// launch first writes it, and like scratch memory afterwards.
    Device,
    /// The launch may only read the buffer, which changes meanwhile. See [`Memory::add_changing`].
    Changing,
}

impl Use {
    /// Returns whether a launch may only read the buffer.
    pub(crate) const fn is_input(self) -> bool {
        matches!(self, Self::Input | Self::Changing)
    }
}

/// A handle to a buffer in a [`Memory`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Buffer(usize);

#[derive(Debug)]
pub(crate) struct Allocation {
    pub(crate) name: String,
    pub(crate) base: u64,
    pub(crate) bytes: Vec<u8>,
    pub(crate) used_as: Use,
    /// For each byte, whether the last launch wrote it. This is empty for an input.
    pub(crate) written: Vec<bool>,
    pub(crate) shadow: Option<Shadow>,
    /// The other versions of a changing input.
    pub(crate) others: Vec<Vec<u8>>,
}

/// The GPU's global memory.
#[derive(Debug)]
pub struct Memory {
    pub(crate) allocations: Vec<Allocation>,
    next: u64,
    /// The allocation found last.
    recent: usize,
}

impl Default for Memory {
    fn default() -> Self {
        Self { allocations: Vec::new(), next: 0x7_0000_0000, recent: 0 }
    }
}

/// The alignment of buffers, and the minimum gap between them, in bytes.
const BUFFER_GAP: u64 = 4096;

impl Memory {
    /// Creates a memory without buffers.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a buffer with a copy of `bytes`. Fault messages refer to it as `name`.
    pub fn add(&mut self, name: &str, used_as: Use, bytes: &[u8]) -> Buffer {
        self.add_at(name, used_as, bytes, 0)
    }

    /// Like [`add`](Self::add), but the buffer starts `misalignment` bytes after a multiple of 4,096.
    ///
    /// # Panics
    ///
    /// Panics if `misalignment` is 4,096 or more.
    pub fn add_at(&mut self, name: &str, used_as: Use, bytes: &[u8], misalignment: u64) -> Buffer {
        self.add_vec(name, used_as, bytes.to_vec(), misalignment)
    }

    /// Like [`add`](Self::add), but takes ownership of `bytes` instead of copying them.
    pub fn allocate(&mut self, name: &str, used_as: Use, bytes: Vec<u8>) -> Buffer {
        self.add_vec(name, used_as, bytes, 0)
    }

    /// Frees a buffer. Its addresses are never reused, so any later access to them is reported.
    pub fn free(&mut self, buffer: Buffer) {
        let freed = &mut self.allocations[buffer.0];
        freed.name.push_str(", freed");
        freed.bytes = Vec::new();
        freed.written = Vec::new();
        (freed.shadow, freed.used_as, freed.others) = (None, Use::Device, Vec::new());
    }

    fn add_vec(&mut self, name: &str, used_as: Use, bytes: Vec<u8>, misalignment: u64) -> Buffer {
        assert!(misalignment < BUFFER_GAP, "{misalignment} bytes past a multiple of {BUFFER_GAP}");
        let base = self.next + misalignment;
        self.next = (base + bytes.len() as u64).next_multiple_of(BUFFER_GAP) + BUFFER_GAP;
        self.allocations.push(Allocation {
            name: name.to_owned(),
            base,
            bytes,
            used_as,
            written: Vec::new(),
            shadow: None,
            others: Vec::new(),
        });
        Buffer(self.allocations.len() - 1)
    }

    /// Adds an input that is overwritten while a launch runs, to simulate a data race in the host program.
    ///
    /// Between two accesses the buffer may switch from one of `versions` to another, at times that depend on
    /// the seed. The kernel then has no correct result, so such a launch does not report races, outputs that
    /// are written twice, or reads of uninitialised shared memory (which return random bits). It still
    /// reports hangs, out-of-bounds accesses, and every misuse of barriers and bulk copies.
    ///
    /// # Panics
    ///
    /// Panics if `versions` is empty or its elements differ in length, or if `misalignment` is 4,096 or more.
    pub fn add_changing(&mut self, name: &str, versions: &[&[u8]], misalignment: u64) -> Buffer {
        let (first, others) = versions.split_first().expect("a version");
        assert!(
            others.iter().all(|other| other.len() == first.len()),
            "versions of `{name}` differ in length"
        );
        let buffer = self.add_at(name, Use::Changing, first, misalignment);
        self.change(buffer, others.iter().map(|other| other.to_vec()).collect());
        buffer
    }

    /// Turns a buffer into a [changing input](Self::add_changing). `others` are its other versions, which
    /// must have the buffer's length.
    pub fn change(&mut self, buffer: Buffer, others: Vec<Vec<u8>>) {
        let allocation = &mut self.allocations[buffer.0];
        (allocation.used_as, allocation.others) = (Use::Changing, others);
    }

    /// Returns whether any buffer is a changing input.
    pub(crate) fn changes(&self) -> bool {
        self.allocations.iter().any(|allocation| allocation.used_as == Use::Changing)
    }

    /// Returns the device address of a buffer.
    #[must_use]
    pub fn address(&self, buffer: Buffer) -> u64 {
        self.allocations[buffer.0].base
    }

    /// Returns the contents of a buffer.
    #[must_use]
    pub fn bytes(&self, buffer: Buffer) -> &[u8] {
        &self.allocations[buffer.0].bytes
    }

    /// Returns the contents of a buffer, for modification between launches.
    pub fn bytes_mut(&mut self, buffer: Buffer) -> &mut [u8] {
        &mut self.allocations[buffer.0].bytes
    }

    /// Returns, for each byte of an output or scratch buffer, whether the last launch wrote it.
    #[must_use]
    pub fn written(&self, buffer: Buffer) -> &[bool] {
        &self.allocations[buffer.0].written
    }

    /// Prepares for a launch by forgetting the accesses of earlier launches, which all happen before it.
    pub(crate) fn begin(&mut self) {
        for allocation in &mut self.allocations {
            allocation.shadow = None;
            if matches!(allocation.used_as, Use::Output | Use::Scratch) {
                allocation.written.clear();
                allocation.written.resize(allocation.bytes.len(), false);
                allocation.shadow = Some(Shadow::new(allocation.bytes.len()));
            }
        }
    }

    /// Returns whether the current launch has written any of the `len` bytes at `address`.
    pub(crate) fn is_written(&mut self, address: u64, len: usize) -> bool {
        let Some((found, offset)) = self.find(address) else { return false };
        found.written.get(offset..offset + len).is_some_and(|bytes| bytes.contains(&true))
    }

    /// Returns the allocation that contains `address`, and the byte offset in it.
    #[inline]
    pub(crate) fn find(&mut self, address: u64) -> Option<(&mut Allocation, usize)> {
        let holds = |a: &Allocation| address.wrapping_sub(a.base) < a.bytes.len() as u64;
        if !self.allocations.get(self.recent).is_some_and(holds) {
            self.recent = self.allocations.partition_point(|a| a.base <= address).checked_sub(1)?;
        }
        let allocation = self.allocations.get_mut(self.recent).filter(|a| holds(a))?;
        let offset = (address - allocation.base) as usize;
        Some((allocation, offset))
    }

    /// Returns the name of the buffer at or just before `address`, and the byte offset from its start.
    pub(crate) fn describe(&self, address: u64) -> Option<(String, u64)> {
        let found = self.allocations.iter().rev().find(|a| a.base <= address)?;
        let offset = address - found.base;
        (offset < found.bytes.len() as u64 + BUFFER_GAP).then(|| (found.name.clone(), offset))
    }
}
