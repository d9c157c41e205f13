//! The values that one step of the kernel leaves in [`BlockMemory`](super::BlockMemory) for a later one.

use super::super::extent::RowExtent;
use super::{SharedArena, SharedCell, SharedCellValue};
use crate::arch::Vec16;
use crate::arch::shared::Shared;
use crate::primitives::region::{ReadOnlyShared, SharedRegion};
use crate::stages::cutoff::Cutoff;

/// A block as one of those that read a row.
#[derive(Clone, Copy)]
pub(in super::super) struct RowReader {
    pub(in super::super) rank: u32,
    pub(in super::super) size: u32,
}

impl RowReader {
    pub(in super::super) const SINGLE_BLOCK: Self = Self { rank: 0, size: 1 };
}

/// What a block does with one row.
#[derive(Clone, Copy)]
pub(in super::super) struct RowJob {
    pub(in super::super) row: u32,
    /// Unknown unless it has been loaded. If the row is assigned by its length, one thread has done so, and
    /// all agree about it even if lengths change.
    pub(in super::super) extent: RowExtent,
    pub(in super::super) reader: RowReader,
}

impl SharedCellValue for RowJob {
    const WORDS: u32 = 4;

    #[inline(always)]
    fn store(self, words: Shared<u32>) {
        let Self { row, extent, reader } = self;
        words.store16(0, Vec16([row, extent.start, extent.len, reader.rank << 16 | reader.size]));
    }

    #[inline(always)]
    fn load(words: ReadOnlyShared<u32>) -> Self {
        let Vec16([row, start, len, both]) = words.load16(0);
        Self {
            row,
            extent: RowExtent { start, len },
            reader: RowReader { rank: both >> 16, size: both & 0xffff },
        }
    }
}

/// What a block of a split row notes when it is in trouble, so that the general path can rescue its part: which
/// keys it has read, and which of them are candidates.
#[derive(Clone, Copy)]
pub(in super::super) struct RecoveryState {
    /// Each block that is not in trouble hands over all its items within it.
    pub(in super::super) cutoff: Cutoff<u32>,
    /// Whether the next ordered key is a plateau, whose ties make up for candidates that are too few.
    pub(in super::super) is_above_plateau: bool,
    pub(in super::super) pieces: PieceLayout,
}

/// How some adjacent keys are divided among the blocks.
#[derive(Clone, Copy)]
pub(in super::super) struct PieceLayout {
    /// The index at which the first piece begins. It wraps around if that lies in the row's head.
    pub(in super::super) first_index: u32,
    /// The index behind the last key. Keys outside the pieces fall to the first block.
    pub(in super::super) end_index: u32,
    /// A piece has two to this power of keys: one for each lane, or at least a turn.
    pub(in super::super) piece_shift: u32,
    /// After so many rounds the orders of the blocks repeat.
    pub(in super::super) period: u32,
}

impl SharedCellValue for RecoveryState {
    const WORDS: u32 = 8;

    #[inline(always)]
    fn store(self, words: Shared<u32>) {
        let Self {
            cutoff,
            is_above_plateau,
            pieces: PieceLayout { first_index, end_index, piece_shift, period },
        } = self;
        words.store16(0, Vec16([cutoff.ordered, cutoff.preference, is_above_plateau.into(), 0]));
        words.store16(4, Vec16([first_index, end_index, piece_shift, period]));
    }

    #[inline(always)]
    fn load(words: ReadOnlyShared<u32>) -> Self {
        let Vec16([ordered, preference, is_above_plateau, _]) = words.load16(0);
        let Vec16([first_index, end_index, piece_shift, period]) = words.load16(4);
        Self {
            cutoff: Cutoff { ordered, preference },
            is_above_plateau: is_above_plateau != 0,
            pieces: PieceLayout { first_index, end_index, piece_shift, period },
        }
    }
}

/// The words that say where a row of the general path lies.
pub(in super::super) struct GeneralRowHeader(pub(in super::super) SharedRegion<u32>);

impl GeneralRowHeader {
    const WORDS: u32 = 24;

    /// # Safety
    ///
    /// As for [`SharedArena::alloc`].
    #[inline(always)]
    pub(in super::super) const unsafe fn new(area: &mut SharedArena) -> Self {
        Self(area.alloc(Self::WORDS))
    }
}

/// What the fast path notes of a row: its number, start, length and number in the row map.
pub(in super::super) struct FastRowHeader(pub(in super::super) [u32; 4]);

impl SharedCellValue for FastRowHeader {
    const WORDS: u32 = 4;

    #[inline(always)]
    fn store(self, words: Shared<u32>) {
        words.store16(0, Vec16(self.0));
    }

    #[inline(always)]
    fn load(words: ReadOnlyShared<u32>) -> Self {
        Self(words.load16(0).0)
    }
}

/// The items that the leader gets.
#[derive(Clone, Copy)]
pub(in super::super) struct GatheredCounts {
    /// The keys that are better than the splitter.
    pub(in super::super) better_count: u32,
    /// The splitter's, and how many of them are selected.
    pub(in super::super) splitter_count: u32,
    pub(in super::super) needed: u32,
}

impl SharedCellValue for GatheredCounts {
    const WORDS: u32 = 4;

    #[inline(always)]
    fn store(self, words: Shared<u32>) {
        words.store16(0, Vec16([self.better_count, self.splitter_count, self.needed, 0]));
    }

    #[inline(always)]
    fn load(words: ReadOnlyShared<u32>) -> Self {
        let Vec16([better_count, splitter_count, needed, _]) = words.load16(0);
        Self { better_count, splitter_count, needed }
    }
}

/// The arguments of the sort. A kernel has several copies of the paths and one of the sort, and no registers
/// to pass them in.
pub(in super::super) struct FastSortArguments {
    /// The path for long rows reads it, too, once it has found the splitter.
    pub(in super::super) row_header: SharedCell<FastRowHeader>,
    pub(in super::super) gathered_counts: SharedCell<GatheredCounts>,
}

impl FastSortArguments {
    /// # Safety
    ///
    /// As for [`SharedArena::alloc`].
    #[inline(always)]
    pub(in super::super) const unsafe fn new(area: &mut SharedArena) -> Self {
        Self { row_header: area.alloc_cell(), gathered_counts: area.alloc_cell() }
    }
}
