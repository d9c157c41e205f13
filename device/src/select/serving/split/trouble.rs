//! What a block of a split row notes when it is in trouble, so that the general path can
//! [rescue](super::super::general) its part: which keys it has read, and which of them are candidates.

use super::super::memory::Noted;
use crate::arch::Vec16;
use crate::arch::shared::Shared;
use crate::primitives::region::ReadOnly;
use crate::stages::cutoff::Cutoff;

/// How far from the preferred end of a row its ties are looked for, for each thread of a block.
pub(in super::super) const NEAR_KEYS_OF_THREAD: u32 = 48;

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
    /// After so many rounds the [orders of the blocks](super::place_in_round) repeat.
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
