//! The values that one step of the kernel leaves in [`BlockMemory`](super::BlockMemory) for a later one.

use super::super::extent::Extent;
use super::{Area, Note, Noted};
use crate::arch::Vec16;
use crate::arch::shared::Shared;
use crate::primitives::region::{ReadOnly, Region};
use crate::stages::cutoff::Cutoff;

/// A block as one of those that read a row.
#[derive(Clone, Copy)]
pub(in super::super) struct Reader {
    pub(in super::super) rank: u32,
    pub(in super::super) size: u32,
}

impl Reader {
    pub(in super::super) const ALONE: Self = Self { rank: 0, size: 1 };
}

/// What a block does with one row.
#[derive(Clone, Copy)]
pub(in super::super) struct Job {
    pub(in super::super) row: u32,
    /// Unknown unless it has been loaded. If the row is assigned by its length, one thread has done so, and
    /// all agree about it even if lengths change.
    pub(in super::super) extent: Extent,
    pub(in super::super) reader: Reader,
}

impl Noted for Job {
    const WORDS: u32 = 4;

    #[inline(always)]
    fn store(self, words: Shared<u32>) {
        let Self { row, extent, reader } = self;
        words.store16(0, Vec16([row, extent.start, extent.len, reader.rank << 16 | reader.size]));
    }

    #[inline(always)]
    fn load(words: ReadOnly<u32>) -> Self {
        let Vec16([row, start, len, both]) = words.load16(0);
        Self { row, extent: Extent { start, len }, reader: Reader { rank: both >> 16, size: both & 0xffff } }
    }
}

/// What a block of a split row notes when it is in trouble, so that the general path can rescue its part: which
/// keys it has read, and which of them are candidates.
#[derive(Clone, Copy)]
pub(in super::super) struct Trouble {
    /// Each block that is not in trouble hands over all its items within it.
    pub(in super::super) cutoff: Cutoff<u32>,
    /// Whether the next ordered key is a plateau, whose ties make up for candidates that are too few.
    pub(in super::super) is_above_plateau: bool,
    pub(in super::super) pieces: Pieces,
}

/// How some adjacent keys are divided among the blocks.
#[derive(Clone, Copy)]
pub(in super::super) struct Pieces {
    /// The index at which the first piece begins. It wraps around if that lies in the row's head.
    pub(in super::super) first: u32,
    /// The index behind the last key. Keys outside the pieces fall to the first block.
    pub(in super::super) end: u32,
    /// A piece has two to this power of keys: one for each lane, or at least a turn.
    pub(in super::super) shift: u32,
    /// After so many rounds the orders of the blocks repeat.
    pub(in super::super) period: u32,
}

impl Noted for Trouble {
    const WORDS: u32 = 8;

    #[inline(always)]
    fn store(self, words: Shared<u32>) {
        let Self { cutoff, is_above_plateau, pieces: Pieces { first, end, shift, period } } = self;
        words.store16(0, Vec16([cutoff.ordered, cutoff.preference, is_above_plateau.into(), 0]));
        words.store16(4, Vec16([first, end, shift, period]));
    }

    #[inline(always)]
    fn load(words: ReadOnly<u32>) -> Self {
        let Vec16([ordered, preference, is_above_plateau, _]) = words.load16(0);
        let Vec16([first, end, shift, period]) = words.load16(4);
        Self {
            cutoff: Cutoff { ordered, preference },
            is_above_plateau: is_above_plateau != 0,
            pieces: Pieces { first, end, shift, period },
        }
    }
}

/// The words that say where a row of the general path lies.
pub(in super::super) struct Place(pub(in super::super) Region<u32>);

impl Place {
    const WORDS: u32 = 24;

    /// # Safety
    ///
    /// As for [`Area::take`].
    #[inline(always)]
    pub(in super::super) const unsafe fn new(area: &mut Area) -> Self {
        Self(area.take(Self::WORDS))
    }
}

/// What the fast path notes of a row: its number, start, length and number in the row map.
pub(in super::super) struct NotedRow(pub(in super::super) [u32; 4]);

impl Noted for NotedRow {
    const WORDS: u32 = 4;

    #[inline(always)]
    fn store(self, words: Shared<u32>) {
        words.store16(0, Vec16(self.0));
    }

    #[inline(always)]
    fn load(words: ReadOnly<u32>) -> Self {
        Self(words.load16(0).0)
    }
}

/// The items that the leader gets.
#[derive(Clone, Copy)]
pub(in super::super) struct Gathering {
    /// The keys that are better than the splitter.
    pub(in super::super) better: u32,
    /// The splitter's, and how many of them are selected.
    pub(in super::super) count: u32,
    pub(in super::super) wanted: u32,
}

impl Noted for Gathering {
    const WORDS: u32 = 4;

    #[inline(always)]
    fn store(self, words: Shared<u32>) {
        words.store16(0, Vec16([self.better, self.count, self.wanted, 0]));
    }

    #[inline(always)]
    fn load(words: ReadOnly<u32>) -> Self {
        let Vec16([better, count, wanted, _]) = words.load16(0);
        Self { better, count, wanted }
    }
}

/// The arguments of the sort. A kernel has several copies of the paths and one of the sort, and no registers
/// to pass them in.
pub(in super::super) struct SortNotes {
    /// The path for long rows reads it, too, once it has found the splitter.
    pub(in super::super) row: Note<NotedRow>,
    pub(in super::super) gathering: Note<Gathering>,
}

impl SortNotes {
    /// # Safety
    ///
    /// As for [`Area::take`].
    #[inline(always)]
    pub(in super::super) const unsafe fn new(area: &mut Area) -> Self {
        Self { row: area.note(), gathering: area.note() }
    }
}
