//! The per-thread scratch memory for calls that copy keys or rearrange items.

use crate::cpu::io::eligible::copy::RankCopy;
use crate::cpu::io::gather::GatherBuffer;
use crate::cpu::runtime::scratch::{RankWithScratch, with_thread_scratch};
use crate::validate::HostSegment;

/// The buffers for the steps before and after a selection. [`indirect`](super::indirect) uses all of them,
/// and [`batches`](super::batches) uses only `batch_copy`.
pub(crate) struct IndirectScratch<R> {
    /// The input locations of the segments that are being processed.
    pub(super) segments: Vec<HostSegment>,
    pub(super) gather_buffer: GatherBuffer<R>,
    pub(super) rank_copy: RankCopy<R>,
    /// The keys of a batch, with the call's options applied.
    pub(super) batch_copy: Vec<R>,
    /// The positions of the selected keys, which are later converted to indices in place.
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

/// A rank type for which each thread keeps an [`IndirectScratch`].
pub(crate) trait RankWithIndirectScratch: RankWithScratch {
    /// Calls `f` with this thread's scratch memory, in the same way as [`RankWithScratch::with_scratch`].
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
