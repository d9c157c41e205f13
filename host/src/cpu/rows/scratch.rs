//! The scratch memory of [`indirect`](super::indirect).

use crate::cpu::io::eligible::copy::RankCopy;
use crate::cpu::io::gather::Gathered;
use crate::cpu::runtime::scratch::{Pooled, lend};
use crate::validate::HostSegment;

/// The memory for the steps before and after a selection, in calls that copy keys or rearrange items.
pub(crate) struct IndirectScratch<R> {
    /// Where the current segments lie in the input.
    pub(super) segments: Vec<HostSegment>,
    pub(super) gathered: Gathered<R>,
    pub(super) copy: RankCopy<R>,
    /// The copy of a batch.
    pub(super) batch: Vec<R>,
    /// The positions of the selected keys.
    pub(super) positions: Vec<u32>,
}

impl<R: Pooled> IndirectScratch<R> {
    const fn new() -> Self {
        Self {
            segments: Vec::new(),
            gathered: Gathered::new(),
            copy: RankCopy::new(),
            batch: Vec::new(),
            positions: Vec::new(),
        }
    }

    const fn bytes(&self) -> usize {
        self.gathered.bytes()
            + self.copy.bytes()
            + self.batch.capacity() * size_of::<R>()
            + self.positions.capacity() * size_of::<u32>()
    }
}

/// Widths of rank that a thread keeps an [`IndirectScratch`] for.
pub(crate) trait PooledIndirect: Pooled {
    /// Like [`Pooled::with_scratch`].
    fn with_indirect_scratch<T>(f: impl FnOnce(&mut IndirectScratch<Self>) -> T) -> T;
}

macro_rules! pooled {
    ($($rank:ty)*) => {$(
        impl PooledIndirect for $rank {
            fn with_indirect_scratch<T>(f: impl FnOnce(&mut IndirectScratch<Self>) -> T) -> T {
                lend!(IndirectScratch<$rank>, f)
            }
        }
    )*};
}
pooled!(u8 u16 u32 u64);
