//! Scratch memory, kept by the worker thread that used it last.

use super::select::{Indexed, KeyOnly};
use super::simd::Lane;
use crate::key::{Key, Ranked};
use core::cell::Cell;

/// The buffers of one selection.
pub(super) struct Scratch<R: Ranked> {
    /// The largest rank of each group.
    pub(super) delegates: Vec<R>,
    /// The trees of a [`tournament`](super::tournament).
    pub(super) trees: Vec<R>,
    /// A sample of the keys.
    pub(super) sample: Vec<R>,
    /// The candidates, and in the end the selected items.
    pub(super) indexed: Vec<Indexed<R>>,
    /// The same, if their indices are not needed.
    pub(super) key_only: Vec<KeyOnly<R>>,
}

/// A thread keeps at most this much for each key width: one huge segment must not hold memory for good.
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

/// Widths of rank that a thread keeps scratch memory for.
pub(super) trait Pooled: Lane + Key<Ordered = Self> + radsort::Key {
    /// Lends this thread's scratch memory to `f`.
    ///
    /// It is taken out, not borrowed: while `f` waits for other threads, this one may work on another segment, which then
    /// allocates its own.
    fn with_scratch<T>(f: impl FnOnce(&mut Scratch<Self>) -> T) -> T;
}

macro_rules! pooled {
    ($($rank:ty)*) => {$(
        impl Pooled for $rank {
            fn with_scratch<T>(f: impl FnOnce(&mut Scratch<Self>) -> T) -> T {
                thread_local! {
                    static KEPT: Cell<Scratch<$rank>> = const { Cell::new(Scratch::new()) };
                }
                let mut scratch = KEPT.replace(Scratch::new());
                let result = f(&mut scratch);
                if scratch.bytes() <= KEPT_BYTES {
                    KEPT.set(scratch);
                }
                result
            }
        }
    )*};
}
pooled!(u8 u16 u32 u64);
