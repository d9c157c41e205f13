//! The tie cutoff: which of a block's ties are selected, if the call asks for a deterministic set. (The
//! [cutoff](crate::stages::cutoff) of the stages is something else: an item.)
//!
//! Ties are selected by index. The *preference* of a tie is a number, and lower numbers are selected first.
//! It is the index, or, if larger indices are preferred, the index counted from the other end. A block
//! selects the ties whose preference is below a limit.
//!
//! Up to 32 ties in the candidate buffer are compared with each other while they are written
//! ([`lane_tie_rank`]). For more, a scan over the keys in the order of their indices would need a barrier
//! for every tile. Instead the block finds the limit by histograms of preferences, as the passes find the
//! k-th key by histograms of keys: one sweep over its keys, rarely two. Ties can then be visited in any
//! order.

use super::candidates::RadixCandidates;
use super::group::RadixGroup;
use super::memory::RadixSharedMemory;
use super::tile::ThreadTile;
use super::tuning::RadixTuning;
use crate::arch::thread;
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::Key;

/// A block with up to this many ties compares them with each other: one for each lane of a warp. They are
/// stored in the histogram.
pub(super) const fn max_compared_ties<K: Key, T: RadixTuning>() -> u32 {
    let buckets = RadixSharedMemory::<K, T>::BUCKETS;
    if buckets < thread::WARP_SIZE { buckets } else { thread::WARP_SIZE }
}

/// The preference of this lane's tie among the `own` ones in the histogram, at most [`max_compared_ties`], and how
/// many of them precede it. For a lane without a tie, the greatest preference, and all.
///
/// Any thread, after a barrier of the block that follows the last store.
#[inline(always)]
pub(super) fn lane_tie_rank<K: Key, T: RadixTuning>(memory: RadixSharedMemory<K, T>, own: u32) -> (u32, u32) {
    let lane = thread::lane();
    let mine = if lane < own { memory.histogram.load(lane) } else { u32::MAX };
    let mut before = 0;
    // The trip count is a constant, so that the loads are in flight together. Places without a tie do not
    // count.
    for first in (0..const { max_compared_ties::<K, T>() }).step_by(4) {
        for (at, &its) in memory.histogram.load16(first).0.iter().enumerate() {
            before += u32::from(first + (at as u32) < own && its < mine);
        }
    }
    (mine, before)
}

/// The ties of a block that are selected: those whose preference is below a limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct TieCutoff {
    /// The mask that turns an index into its preference, by exclusive or.
    preference_mask: u32,
    limit: u32,
}

impl TieCutoff {
    /// All ties.
    pub(super) const ALL: Self = Self { preference_mask: 0, limit: u32::MAX };
    /// No tie.
    pub(super) const NONE: Self = Self { preference_mask: 0, limit: 0 };

    /// Whether it selects no tie.
    #[inline(always)]
    pub(super) fn selects_none(self) -> bool {
        self.limit == 0
    }

    /// Whether the tie at `index` is selected.
    #[inline(always)]
    pub(super) fn selects(self, index: u32) -> bool {
        index ^ self.preference_mask < self.limit
    }

    /// The keys of a tile that are selected if they are ties, as a bit mask.
    #[inline(always)]
    pub(super) fn tile_selection_mask<K: Key>(self, tile: &ThreadTile) -> u32 {
        let lanes = const { K::PER_VEC16 as u32 };
        // The indices of a vector are consecutive, and those selected are on one side of an edge.
        let prefers_larger = self.preference_mask != 0;
        let edge = if prefers_larger {
            self.preference_mask.wrapping_add(1).wrapping_sub(self.limit)
        } else {
            self.limit
        };
        let of = |first: u32| {
            let below = (1 << edge.saturating_sub(first).min(lanes)) - 1;
            if prefers_larger { !below & ((1 << lanes) - 1) } else { below }
        };
        let one = of(tile.first_index);
        if const { ThreadTile::keys_per_tile::<K>() > K::PER_VEC16 } {
            one | of(tile.second_index) << lanes
        } else {
            one
        }
    }

    /// Finds the cutoff that selects `k` of this block's keys with the ordered key `tie`, fewer than all.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together; its histogram is empty, and a barrier has followed the last
    /// access to it.
    #[inline(always)]
    pub(super) unsafe fn find<K: Key, T>(
        candidates: &RadixCandidates<'_, '_, K, T>,
        group: &RadixGroup<K, T>,
        tie: K::Ordered,
        k: u32,
    ) -> Self
    where
        T: RadixTuning,
    {
        let range = candidates.range;
        let preference_mask = group.preference_mask();
        let (a, b) =
            (range.start_index() ^ preference_mask, range.end_index().wrapping_sub(1) ^ preference_mask);
        let mut interval = KeyInterval { min: a.min(b), max: a.max(b), k };
        loop {
            let shift = interval.bucket_shift(const { RadixSharedMemory::<K, T>::BUCKETS });
            let span = interval.max - interval.min;
            let bucket = |key, index: u32| {
                let offset = (index ^ preference_mask).wrapping_sub(interval.min);
                let is_within = range.key_order.ordered(key) == tie && offset <= span;
                if is_within { offset >> shift } else { const { RadixGroup::<K, T>::DISCARD_BIN } }
            };
            // SAFETY: the interval is the same in the whole block, which resolving a pass
            // synchronises.
            unsafe { candidates.add_to_histogram(group, bucket) };
            // SAFETY: the interval is the same in the whole block and holds at least as many ties.
            let bucket = unsafe { group.find_local_bucket(interval.k) };
            interval =
                interval.narrow_to_bucket(bucket.index, shift, interval.k.wrapping_sub(bucket.count_before));
            // A single preference has one tie, which is then selected; unless keys have changed since they
            // were counted.
            if bucket.count == interval.k || interval.min == interval.max {
                return Self { preference_mask, limit: interval.max + 1 };
            }
        }
    }
}
