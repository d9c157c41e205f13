//! The values that one step of the kernel stores in [`ServingBlockMemory`](super::ServingBlockMemory) for a
//! later step.

use super::super::extent::RowExtent;
use super::{SharedArena, SharedCell, SharedCellValue};
use crate::arch::Vec16;
use crate::arch::shared::Shared;
use crate::primitives::region::{ReadOnlyShared, SharedRegion};
use crate::stages::cutoff::Cutoff;

/// Identifies a block among the blocks that read a row. Those blocks are either a cluster, or share a
/// [split](super::super::split) row.
#[derive(Clone, Copy)]
pub(in super::super) struct RowReader {
    /// This block's index among the `block_count` blocks that read the row.
    pub(in super::super) rank: u32,
    pub(in super::super) block_count: u32,
}

impl RowReader {
    pub(in super::super) const SINGLE_BLOCK: Self = Self { rank: 0, block_count: 1 };
}

/// A block's work on one row.
#[derive(Clone, Copy)]
pub(in super::super) struct RowJob {
    pub(in super::super) row: u32,
    /// [`RowExtent::UNKNOWN`] if the extent has not been loaded yet. If rows are assigned by length, a single
    /// thread has loaded it, so all threads of the block agree on it even if the lengths change during the
    /// launch.
    pub(in super::super) extent: RowExtent,
    pub(in super::super) reader: RowReader,
}

impl SharedCellValue for RowJob {
    const WORDS: u32 = 4;

    #[inline(always)]
    fn store(self, words: Shared<u32>) {
        let Self { row, extent, reader } = self;
        words.store16(0, Vec16([row, extent.start, extent.len, reader.rank << 16 | reader.block_count]));
    }

    #[inline(always)]
    fn load(words: ReadOnlyShared<u32>) -> Self {
        let Vec16([row, start, len, packed_reader]) = words.load16(0);
        Self {
            row,
            extent: RowExtent { start, len },
            reader: RowReader { rank: packed_reader >> 16, block_count: packed_reader & 0xffff },
        }
    }
}

/// What a block of a split row records when it cannot continue normally: which keys it has read, and which of
/// them are candidates. The general path uses this record to redo the block's selection exactly.
#[derive(Clone, Copy)]
pub(in super::super) struct RecoveryState {
    /// The row's bound. Each block that needs no recovery writes all of its keys that pass this bound to the
    /// row's [slab](super::super::split) in the workspace.
    pub(in super::super) cutoff: Cutoff<u32>,
    /// Whether the cutoff is just better than a *plateau*, a key that occurs many times, so that the plateau
    /// is the best key that fails the cutoff. "Above" means better, which is a smaller ordered key. If there
    /// are fewer than `k` candidates, keys from the plateau make up the difference.
    pub(in super::super) is_above_plateau: bool,
    pub(in super::super) pieces: PieceLayout,
}

/// How the keys of a split row are divided into *pieces*, which are ranges of equal length. In each *round*,
/// every block of the row reads one piece.
#[derive(Clone, Copy)]
pub(in super::super) struct PieceLayout {
    /// The index at which the first piece begins. It is a wrapped negative number if the piece begins at an
    /// aligned address before the row.
    pub(in super::super) first_index: u32,
    /// The index after the last key of the pieces. The block of rank 0 also reads any keys outside the
    /// pieces.
    pub(in super::super) end_index: u32,
    /// A piece has `1 << piece_shift` keys. If the row is read in vectors, that is the number of keys in one
    /// [chunk](super::super::ring) on the general path, and in several chunks on the fast path. Otherwise it
    /// is 32, which is one key per lane.
    pub(in super::super) piece_shift: u32,
    /// The number of rounds after which the [assignment](super::super::split::piece_in_round) of pieces to
    /// blocks repeats, or `u32::MAX` if it never does.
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

/// The words that tell the general path where the current row is stored and how to read it.
/// `general/header.rs` defines their layout.
pub(in super::super) struct GeneralRowHeader(pub(in super::super) SharedRegion<u32>);

impl GeneralRowHeader {
    const WORDS: u32 = 24;

    /// # Safety
    ///
    /// The conditions of [`SharedArena::alloc`] apply.
    #[inline(always)]
    pub(in super::super) const unsafe fn new(arena: &mut SharedArena) -> Self {
        Self(arena.alloc(Self::WORDS))
    }
}

/// The fast path's description of a row: `[row_index, start, len, row_map_entry]`. These are fields of
/// `FastRow`, which explains them.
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

/// The numbers of keys that the fast path gathers in the leader, the block of rank 0, for sorting.
#[derive(Clone, Copy)]
pub(in super::super) struct GatheredCounts {
    /// The number of keys that are better than the splitter, which is the bucket that holds the k-th key.
    pub(in super::super) better_count: u32,
    /// The number of keys in the splitter.
    pub(in super::super) splitter_count: u32,
    /// How many of the splitter's keys are selected.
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

/// The arguments of the fast path's sort. The kernel has several inlined copies of the fast path, which share
/// one copy of the sort. They pass the arguments in shared memory, because no registers are free.
pub(in super::super) struct FastSortArguments {
    /// The row whose items are sorted. The fast path for long rows also reloads its row from here, even if
    /// the call does not sort, so that the row need not stay in registers.
    pub(in super::super) row_header: SharedCell<FastRowHeader>,
    pub(in super::super) gathered_counts: SharedCell<GatheredCounts>,
}

impl FastSortArguments {
    /// # Safety
    ///
    /// The conditions of [`SharedArena::alloc`] apply.
    #[inline(always)]
    pub(in super::super) const unsafe fn new(arena: &mut SharedArena) -> Self {
        Self { row_header: arena.alloc_cell(), gathered_counts: arena.alloc_cell() }
    }
}
