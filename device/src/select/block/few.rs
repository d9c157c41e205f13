//! The short way of a block, if few keys are within the bound: they are copied to shared memory, and one warp or all threads select from them.

use super::Stored;
use super::tile::{Bound, Tile};
use crate::arch::{begin_stage, block, thread};
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use crate::select::warp::candidates::{Candidates, Staged};

/// The part of the candidates' capacity that delegates may take: there are some more keys within the bound than delegates. In sixteenths.
const DELEGATES: u32 = 13;

pub(super) struct Few<K: Key, const ITEMS: usize, const GROUPS: usize, const THREADS: u32> {
    candidates: Candidates<K::Ordered>,
    k: u32,
    by_warp: bool,
    by_block: bool,
}

impl<K: Key, const ITEMS: usize, const GROUPS: usize, const THREADS: u32> Few<K, ITEMS, GROUPS, THREADS> {
    /// Decides who selects, and empties the candidates. A barrier must follow.
    #[inline(always)]
    pub(super) fn start(k: u32, all_can_select: bool) -> Self {
        let by_block = Tile::<K::Ordered, ITEMS, GROUPS, THREADS>::BY_BLOCK > 0 && all_can_select;
        let by_warp = k <= Tile::<K::Ordered, ITEMS, GROUPS, THREADS>::max_k_of_warp(by_block);
        let candidates = Tile::<K::Ordered, ITEMS, GROUPS, THREADS>::candidates(by_warp);
        if thread::index() == 0 {
            candidates.clear();
        }
        Self { candidates, k, by_warp, by_block }
    }

    /// Writes the best of the staged keys, and returns true; or false if they are too many.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, and at least k keys are within the bound.
    #[inline(always)]
    pub(super) unsafe fn write_best(
        self,
        segment: &Segment<'_, K>,
        stored: Stored<K>,
        bound: &Bound<K::Ordered>,
        staged: &Option<Staged<K::Ordered, ITEMS, THREADS>>,
    ) -> bool {
        let Self { candidates, k, by_warp, by_block } = self;
        let Some(staged) = staged else { return false };
        if !((by_warp || by_block) && bound.delegates <= candidates.capacity * DELEGATES / 16) {
            return false;
        }
        candidates.add(staged, thread::index());
        block::sync();
        begin_stage!("select");
        let mut count = candidates.count();
        // With fewer keys in a thread this saves nothing, and costs registers.
        if ITEMS >= 64 && count > candidates.capacity {
            let (segment, _) = segment.load(stored.segment);
            // Keys that have changed stay within the bound.
            let KeyInterval { least, greatest, .. } = bound.interval;
            let ordered = |index| segment.ordered(index, stored.key_order()).max(least).min(greatest);
            count = candidates.complete::<THREADS>(count, ordered);
        }
        if count > candidates.capacity {
            return false;
        }
        if by_warp && thread::warp_index() > 0 {
            return true;
        }
        let ((segment, _), key_order) = (segment.load(stored.segment), stored.key_order());
        if by_warp {
            candidates.write_best(&segment, key_order, count, k, bound.interval.greatest);
        } else {
            // Nobody needs the staged keys any more, whose memory this is.
            let (pass, memory) = Tile::<K::Ordered, ITEMS, GROUPS, THREADS>::among_candidates();
            candidates.write_best_by_block(&segment, key_order, count, bound.interval, pass, memory);
        }
        true
    }
}
