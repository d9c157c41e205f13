//! The scratch memory of [`indirect`](super::indirect).

use crate::cpu::io::eligible::copy::RankCopy;
use crate::cpu::io::gather::GatherBuffer;
use crate::cpu::runtime::scratch::{RankWithScratch, with_thread_scratch};
use crate::validate::HostSegment;

/// The memory for the steps before and after a selection, in calls that copy keys or rearrange items.
pub(crate) struct IndirectScratch<R> {
    /// Where the current segments lie in the input.
    pub(super) segments: Vec<HostSegment>,
    pub(super) gather_buffer: GatherBuffer<R>,
    pub(super) rank_copy: RankCopy<R>,
    /// The copy of a batch.
    pub(super) batch_copy: Vec<R>,
    /// The positions of the selected keys.
    pub(super) positions: Vec<u32>,
}

impl<R: RankWithScratch> IndirectScratch<R> {
    const fn new() -> Self {
        Self {
            segments: Vec::new(),
            gather_buffer: GatherBuffer::new(),
            rank_copy: RankCopy::new(),
            batch_copy: Vec::new(),
            positions: Vec::new(),
        }
    }

    const fn bytes(&self) -> usize {
        self.gather_buffer.bytes()
            + self.rank_copy.bytes()
            + self.batch_copy.capacity() * size_of::<R>()
            + self.positions.capacity() * size_of::<u32>()
    }
}

/// Widths of rank that a thread keeps an [`IndirectScratch`] for.
pub(crate) trait RankWithIndirectScratch: RankWithScratch {
    /// Like [`RankWithScratch::with_scratch`].
    fn with_indirect_scratch<T>(f: impl FnOnce(&mut IndirectScratch<Self>) -> T) -> T;
}

macro_rules! impl_rank_with_indirect_scratch {
    ($($rank:ty)*) => {$(
        impl RankWithIndirectScratch for $rank {
            fn with_indirect_scratch<T>(f: impl FnOnce(&mut IndirectScratch<Self>) -> T) -> T {
                with_thread_scratch!(IndirectScratch<$rank>, f)
            }
        }
    )*};
}
impl_rank_with_indirect_scratch!(u8 u16 u32 u64);
