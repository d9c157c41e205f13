//! Scratch memory, kept by the worker thread that used it last.

use super::prefetch::LINE;
use super::simd::Lane;
use crate::cpu::io::eligible::RankCopies;
use crate::cpu::io::gather::Gathered;
use crate::cpu::segment::select::{Indexed, KeyOnly};
use crate::key::{Key, Ranked};
use crate::validate::HostSegment;
use bytemuck::Pod;
use core::cell::Cell;

/// The memory of one selection.
pub(crate) struct Scratch<R: Ranked> {
    /// The largest rank of each group.
    pub(crate) delegates: Vec<R>,
    /// The trees of a [`tournament`](crate::cpu::batch::tournament).
    pub(crate) trees: Vec<R>,
    /// A sample of the keys.
    pub(crate) sample: Vec<R>,
    /// The candidates, and in the end the selected items.
    pub(crate) indexed: Vec<Indexed<R>>,
    /// The same, if their indices are not needed.
    pub(crate) key_only: Vec<KeyOnly<R>>,
}

/// A thread keeps at most this many bytes in each [`Scratch`] and each [`IndirectScratch`]: one huge segment must not hold memory for good.
const KEPT_BYTES: usize = 4 << 20;

impl<R: Ranked> Scratch<R> {
    const fn new() -> Self {
        Self {
            delegates: Vec::new(),
            trees: Vec::new(),
            sample: Vec::new(),
            indexed: Vec::new(),
            key_only: Vec::new(),
        }
    }

    fn bytes(&self) -> usize {
        (self.delegates.capacity()
            + self.trees.capacity()
            + self.sample.capacity()
            + self.key_only.capacity())
            * size_of::<R>()
            + self.indexed.capacity() * size_of::<R::Packed>()
    }
}

impl<R: Ranked> core::fmt::Debug for Scratch<R> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Scratch").field("bytes", &self.bytes()).finish_non_exhaustive()
    }
}

/// The memory for the steps before and after a selection, in calls that copy keys or rearrange items.
pub(crate) struct IndirectScratch<R> {
    /// Where the current segments lie in the input.
    pub(crate) segments: Vec<HostSegment>,
    pub(crate) gathered: Gathered<R>,
    pub(crate) copies: RankCopies<R>,
    /// The positions of the selected keys.
    pub(crate) positions: Vec<u32>,
}

impl<R: Pooled> IndirectScratch<R> {
    const fn new() -> Self {
        Self {
            segments: Vec::new(),
            gathered: Gathered::new(),
            copies: RankCopies::new(),
            positions: Vec::new(),
        }
    }

    const fn bytes(&self) -> usize {
        self.gathered.bytes() + self.copies.bytes() + self.positions.capacity() * size_of::<u32>()
    }
}

/// `len` elements of `memory`, from the start of a cache line on. It grows if it is too short; the elements may have any value.
#[inline(always)]
pub(crate) fn aligned<T: Pod>(memory: &mut Vec<T>, len: usize) -> &mut [T] {
    let spare = LINE / size_of::<T>();
    if memory.len() < len + spare {
        *memory = vec![T::zeroed(); len + spare];
    }
    let start = memory.as_ptr().align_offset(LINE).min(spare);
    &mut memory[start..][..len]
}

/// Widths of rank that a thread keeps scratch memory for.
pub(crate) trait Pooled: Lane + Key<Ordered = Self> + radsort::Key {
    /// Lends this thread's scratch memory to `f`.
    ///
    /// It is taken out, not borrowed: while `f` waits for other threads, this one may work on another segment, which then
    /// allocates its own.
    fn with_scratch<T>(f: impl FnOnce(&mut Scratch<Self>) -> T) -> T;

    /// The same for its [`IndirectScratch`].
    fn with_indirect_scratch<T>(f: impl FnOnce(&mut IndirectScratch<Self>) -> T) -> T;
}

macro_rules! lend {
    ($memory:ty, $f:ident) => {{
        thread_local! {
            static KEPT: Cell<$memory> = const { Cell::new(<$memory>::new()) };
        }
        let mut memory = KEPT.replace(<$memory>::new());
        let result = $f(&mut memory);
        if memory.bytes() <= KEPT_BYTES {
            KEPT.set(memory);
        }
        result
    }};
}

macro_rules! pooled {
    ($($rank:ty)*) => {$(
        impl Pooled for $rank {
            fn with_scratch<T>(f: impl FnOnce(&mut Scratch<Self>) -> T) -> T {
                lend!(Scratch<$rank>, f)
            }

            fn with_indirect_scratch<T>(f: impl FnOnce(&mut IndirectScratch<Self>) -> T) -> T {
                lend!(IndirectScratch<$rank>, f)
            }
        }
    )*};
}
pooled!(u8 u16 u32 u64);
