//! Scratch memory that each thread keeps between calls, and allocation functions that return an error instead
//! of aborting.

use super::parallel;
use super::prefetch::CACHE_LINE_BYTES;
use super::simd::SimdRank;
use crate::error::Error;
use crate::key::{Key, RankBits};
use bytemuck::Pod;

/// The buffers for selecting from one segment or batch. `R` is the type of a [rank](crate::cpu#ranks).
pub(crate) struct SelectionScratch<R: RankBits> {
    /// The largest rank of each group of keys.
    pub(crate) delegates: Vec<R>,
    /// The nodes of the [tournament trees](crate::cpu::batch::tournament) of a batch.
    pub(crate) tournament_trees: Vec<R>,
    /// The ranks of a sample of the keys.
    pub(crate) key_sample: Vec<R>,
    /// The candidates, which are reduced in place to the selected items.
    pub(crate) indexed_candidates: Vec<IndexedCandidate<R>>,
    /// Replaces `indexed_candidates` if the output consists only of keys, and those can be recovered from
    /// their ranks.
    pub(crate) key_only_candidates: Vec<KeyOnlyCandidate<R>>,
}

/// A candidate that consists only of its rank.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyOnlyCandidate<R>(pub(crate) R);

/// A candidate with its rank in the high bits and its index in the low 32 bits. The index is inverted if ties
/// go to the smaller index, so the preferred candidate compares as larger. For an output sorted by key,
/// `prepare_output_order` later makes it inverted under either tie-break.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct IndexedCandidate<R: RankBits>(pub(crate) R::Packed);

/// The maximum size of each kind of scratch memory that a thread keeps between calls. Without this limit, one
/// huge segment would tie up its memory permanently.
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

/// Returns a slice of `len` elements of `memory` that starts at a cache line boundary, reallocating `memory`
/// if it is too short. The elements have unspecified values.
#[inline(always)]
pub(crate) fn cache_aligned_slice<T: Pod>(memory: &mut Vec<T>, len: usize) -> &mut [T] {
    let spare = CACHE_LINE_BYTES / size_of::<T>();
    if memory.len() < len + spare {
        // Free the old buffer first, because the call's memory estimate does not allow for both at once.
        *memory = Vec::new();
        *memory = vec![T::zeroed(); len + spare];
    }
    let start = memory.as_ptr().align_offset(CACHE_LINE_BYTES).min(spare);
    &mut memory[start..][..len]
}

/// A rank type for which each thread keeps a [`SelectionScratch`].
pub(crate) trait RankWithScratch: SimdRank + Key<Ordered = Self> + radsort::Key {
    /// Calls `f` with this thread's scratch memory.
    ///
    /// The memory is moved out of its thread-local instead of being borrowed. While `f` waits for other
    /// threads, this thread may start on another segment, and that nested call then allocates its own memory.
    fn with_scratch<T>(f: impl FnOnce(&mut SelectionScratch<Self>) -> T) -> T;
}

/// Calls `$f` with this thread's instance of `$memory`, which must have the functions `new` and `bytes`. The
/// instance is kept for the next call unless it has grown beyond [`MAX_RETAINED_BYTES`].
macro_rules! with_thread_scratch {
    ($memory:ty, $f:ident) => {{
        thread_local! {
            static RETAINED: core::cell::Cell<$memory> = const { core::cell::Cell::new(<$memory>::new()) };
        }
        let mut memory = RETAINED.replace(<$memory>::new());
        let result = $f(&mut memory);
        if memory.bytes() <= $crate::cpu::runtime::scratch::MAX_RETAINED_BYTES {
            RETAINED.set(memory);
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

/// Returns an error unless the `threads` that work on a call can allocate `bytes` of memory in total.
///
/// Some vectors grow while rows are being written, and by then a failure could not leave the outputs
/// unchanged. The caller therefore passes their maximum size in advance. This function allocates that much,
/// and frees it without touching it.
#[inline]
pub(crate) fn check_allocatable(bytes: u64, threads: usize) -> Result<(), Error> {
    /// Smaller amounts are not checked, because a program that lacks even this much cannot continue anyway.
    const MAX_UNCHECKED_BYTES: u64 = 16 << 10;
    /// An allocator may need more memory for several allocations than for a single one of their total size.
    /// For example, glibc extends its heap by 128 KiB more than is requested.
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
    // Without this, the compiler may remove the unused allocation.
    core::hint::black_box(memory);
    Ok(())
}

/// Returns a vector of `len` copies of `value`. Unlike `vec!`, it does not abort if memory runs out.
///
/// # Errors
///
/// Returns [`Error::OutOfMemory`] if the allocation fails.
pub fn try_filled_vec<T: Copy>(value: T, len: usize) -> Result<Vec<T>, Error> {
    let mut scratch = Vec::new();
    try_reserve(&mut scratch, len)?;
    scratch.resize(len, value);
    Ok(scratch)
}

/// Collects `items` into a vector, or returns [`Error::OutOfMemory`] if the allocation fails.
pub(crate) fn try_collect_vec<T>(items: impl ExactSizeIterator<Item = T>) -> Result<Vec<T>, Error> {
    let mut scratch = Vec::new();
    try_reserve(&mut scratch, items.len())?;
    scratch.extend(items);
    Ok(scratch)
}

/// Reserves capacity for `additional` more elements, or returns [`Error::OutOfMemory`] if the allocation
/// fails.
#[inline]
pub(crate) fn try_reserve<T>(scratch: &mut Vec<T>, additional: usize) -> Result<(), Error> {
    let len = scratch.len().saturating_add(additional) as u64;
    scratch
        .try_reserve(additional)
        .map_err(|_| Error::OutOfMemory { bytes: len.saturating_mul(size_of::<T>() as u64) })
}
