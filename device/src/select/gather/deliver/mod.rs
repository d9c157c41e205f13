//! How candidates reach the leader: each block writes a *list* of them, with a header.

#[cfg(feature = "cluster")]
pub(super) mod cluster;
pub(super) mod workspace;

use crate::primitives::ordered_key::OrderedKey;
use crate::stages::cutoff::Cutoff;
use cluster_topk_abi::policy::ClusterLists;

/// Words of a [`Header`] in memory.
const HEADER_WORDS: u32 = ClusterLists::HEADER_WORDS;

/// A block's own list.
pub(super) trait Deliver<W> {
    /// The candidates that fit.
    fn room(&self) -> u32;

    /// Waits until the list may be written.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, once.
    #[inline(always)]
    unsafe fn wait(&self) {}

    /// Writes candidate `at`: an ordered key, and its index in the segment. Any thread, after [`Self::wait`].
    fn write(&self, at: u32, candidate: (W, u32));

    /// Precedes [`seal`](Self::seal) if any threads have written candidates.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    #[inline(always)]
    unsafe fn written_by_any(&self) {}

    /// Completes the list. All threads of the block; only the first `header.count` have written candidates.
    fn seal(&self, header: Header<W>);
}

/// What a block says of its candidates.
#[derive(Clone, Copy)]
pub(super) struct Header<W> {
    /// All items of the block within this are candidates.
    pub(super) last: Cutoff<W>,
    /// How many it has found, which may be more than its list holds.
    pub(super) count: u32,
}

impl<W: OrderedKey> Header<W> {
    #[inline(always)]
    fn words(self) -> [u64; HEADER_WORDS as usize] {
        [self.last.ordered.widen(), u64::from(self.last.preference) << 32 | u64::from(self.count)]
    }

    #[inline(always)]
    fn of_words([ordered, rest]: [u64; HEADER_WORDS as usize]) -> Self {
        Self {
            last: Cutoff { ordered: W::truncate(ordered), preference: (rest >> 32) as u32 },
            count: rest as u32,
        }
    }
}
