//! Scratch memory, kept by the worker thread that used it last.

use super::parallel;
use super::prefetch::CACHE_LINE_BYTES;
use super::simd::SimdRank;
use crate::error::Error;
use crate::key::{Key, RankBits};
use bytemuck::Pod;

/// The memory of one selection.
pub(crate) struct SelectionScratch<R: RankBits> {
    /// The largest rank of each group.
    pub(crate) delegates: Vec<R>,
    /// The trees of a tournament.
    pub(crate) tournament_trees: Vec<R>,
    /// A sample of the keys.
    pub(crate) key_sample: Vec<R>,
    /// The candidates, and in the end the selected items.
    pub(crate) indexed_candidates: Vec<IndexedCandidate<R>>,
    /// The same, if their indices are not needed.
    pub(crate) key_only_candidates: Vec<KeyOnlyCandidate<R>>,
}

/// A candidate that is its rank alone.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyOnlyCandidate<R>(pub(crate) R);

/// A candidate that is its rank, then the preferred side of the index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct IndexedCandidate<R: RankBits>(pub(crate) R::Packed);

/// A thread keeps at most this many bytes in each kind of scratch memory: one huge segment must not hold
/// memory for good.
pub(crate) const MAX_RETAINED_BYTES: usize = 4 << 20;

impl<R: RankBits> SelectionScratch<R> {
    const fn new() -> Self {
        Self {
            delegates: Vec::new(),
            tournament_trees: Vec::new(),
            key_sample: Vec::new(),
            indexed_candidates: Vec::new(),
            key_only_candidates: Vec::new(),
        }
    }

    fn bytes(&self) -> usize {
        (self.delegates.capacity()
            + self.tournament_trees.capacity()
            + self.key_sample.capacity()
            + self.key_only_candidates.capacity())
            * size_of::<R>()
            + self.indexed_candidates.capacity() * size_of::<R::Packed>()
    }
}

impl<R: RankBits> core::fmt::Debug for SelectionScratch<R> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Scratch").field("bytes", &self.bytes()).finish_non_exhaustive()
    }
}

/// `len` elements of `memory`, from the start of a cache line on. It grows if it is too short; the elements
/// may have any value.
#[inline(always)]
pub(crate) fn cache_aligned_slice<T: Pod>(memory: &mut Vec<T>, len: usize) -> &mut [T] {
    let spare = CACHE_LINE_BYTES / size_of::<T>();
    if memory.len() < len + spare {
        // The estimate of a call has no room for both the old memory and the new.
        *memory = Vec::new();
        *memory = vec![T::zeroed(); len + spare];
    }
    let start = memory.as_ptr().align_offset(CACHE_LINE_BYTES).min(spare);
    &mut memory[start..][..len]
}

/// Widths of rank that a thread keeps scratch memory for.
pub(crate) trait RankWithScratch: SimdRank + Key<Ordered = Self> + radsort::Key {
    /// Lends this thread's scratch memory to `f`.
    ///
    /// It is taken out, not borrowed: while `f` waits for other threads, this one may work on another
    /// segment, which then allocates its own.
    fn with_scratch<T>(f: impl FnOnce(&mut SelectionScratch<Self>) -> T) -> T;
}

/// Calls `$f` with this thread's `$memory`, a type with the functions `new` and `bytes`.
macro_rules! with_thread_scratch {
    ($memory:ty, $f:ident) => {{
        thread_local! {
            static KEPT: core::cell::Cell<$memory> = const { core::cell::Cell::new(<$memory>::new()) };
        }
        let mut memory = KEPT.replace(<$memory>::new());
        let result = $f(&mut memory);
        if memory.bytes() <= $crate::cpu::runtime::scratch::MAX_RETAINED_BYTES {
            KEPT.set(memory);
        }
        result
    }};
}
pub(crate) use with_thread_scratch;

macro_rules! impl_rank_with_scratch {
    ($($rank:ty)*) => {$(
        impl RankWithScratch for $rank {
            fn with_scratch<T>(f: impl FnOnce(&mut SelectionScratch<Self>) -> T) -> T {
                with_thread_scratch!(SelectionScratch<$rank>, f)
            }
        }
    )*};
}
impl_rank_with_scratch!(u8 u16 u32 u64);

/// Rejects a call unless `bytes` of memory can be allocated, in total, by the `threads` that work on it.
///
/// Some vectors grow while rows are being written, when a failure could no longer leave the outputs as they were.
/// So their upper bound is allocated here instead, and freed untouched.
#[inline]
pub(crate) fn check_allocatable(bytes: u64, threads: usize) -> Result<(), Error> {
    /// No program goes on without so little.
    const MAX_UNCHECKED_BYTES: u64 = 16 << 10;
    /// An allocator may need more for several pieces than for one: glibc extends its heap by 128 KiB more
    /// than it is asked for.
    const SLACK_BYTES: u64 = 192 << 10;
    if bytes <= MAX_UNCHECKED_BYTES {
        return Ok(());
    }
    let len = bytes.saturating_add(SLACK_BYTES).try_into().unwrap_or(usize::MAX);
    if threads > 1 {
        return parallel::check_mappable(len);
    }
    let mut memory = Vec::<u8>::new();
    try_reserve(&mut memory, len)?;
    // The compiler may leave out an allocation that nothing uses.
    core::hint::black_box(memory);
    Ok(())
}

/// Scratch memory on the host. `vec!` would end the process if there is none.
///
/// # Errors
///
/// [`Error::OutOfMemory`].
pub fn try_filled_vec<T: Copy>(value: T, len: usize) -> Result<Vec<T>, Error> {
    let mut scratch = Vec::new();
    try_reserve(&mut scratch, len)?;
    scratch.resize(len, value);
    Ok(scratch)
}

/// The same in place of `collect`.
pub(crate) fn try_collect_vec<T>(items: impl ExactSizeIterator<Item = T>) -> Result<Vec<T>, Error> {
    let mut scratch = Vec::new();
    try_reserve(&mut scratch, items.len())?;
    scratch.extend(items);
    Ok(scratch)
}

/// The same in place of `Vec::try_reserve`.
#[inline]
pub(crate) fn try_reserve<T>(scratch: &mut Vec<T>, more: usize) -> Result<(), Error> {
    let len = scratch.len().saturating_add(more) as u64;
    scratch
        .try_reserve(more)
        .map_err(|_| Error::OutOfMemory { bytes: len.saturating_mul(size_of::<T>() as u64) })
}
