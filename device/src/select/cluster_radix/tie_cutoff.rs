//! The tie cutoff, which decides which of a block's ties are selected when the call asks for a deterministic
//! set.
//!
//! Ties are selected by index. A tie's *preference* is its index or, if larger indices are preferred, 2^31 −
//! 1 minus its index. Ties with lower preferences are selected first, so a block selects the ties whose
//! preference is below some limit.
//!
//! If a block's candidates are in its candidate buffer and include at most 32 ties, it needs no limit, and
//! compares the ties with each other while it writes them ([`lane_tie_rank`]). For more ties, an ordered scan
//! over the keys would need a barrier for every tile. Instead, the block finds the limit with histograms of
//! the preferences, just as the radix passes find the k-th key with histograms of the keys. Each histogram
//! takes one loop over the block's candidates. Afterwards the ties can be visited in any order.

use super::candidates::RadixCandidates;
use super::group::RadixGroup;
use super::memory::RadixSharedMemory;
use super::tile::ThreadTile;
use super::tuning::RadixTuning;
use crate::arch::thread;
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::Key;

/// Returns the maximum number of ties that a block ranks by comparing them with each other. Each tie needs
/// one lane of a warp, and one word of the histogram to store its preference.
pub(super) const fn max_compared_ties<K: Key, T: RadixTuning>() -> u32 {
    let buckets = RadixSharedMemory::<K, T>::BUCKETS;
    if buckets < thread::WARP_SIZE { buckets } else { thread::WARP_SIZE }
}

/// Returns the preference of this lane's tie, and the number of ties with a lower preference. A lane without
/// a tie gets `u32::MAX` and `tie_count`.
///
/// The first `tie_count` words of the histogram must hold the preferences, and a block barrier must have
/// followed their stores. `tie_count` must be at most [`max_compared_ties`].
#[inline(always)]
pub(super) fn lane_tie_rank<K: Key, T: RadixTuning>(
    memory: RadixSharedMemory<K, T>,
    tie_count: u32,
) -> (u32, u32) {
    let lane = thread::lane();
    let lane_preference = if lane < tie_count { memory.histogram.load(lane) } else { u32::MAX };
    let mut rank = 0;
    // The trip count is a constant, so that all loads are in flight at once. The slots from `tie_count` on
    // are loaded but ignored.
    for first_slot in (0..const { max_compared_ties::<K, T>() }).step_by(4) {
        for (i, &preference) in memory.histogram.load16(first_slot).0.iter().enumerate() {
            rank += u32::from(first_slot + (i as u32) < tie_count && preference < lane_preference);
        }
    }
    (lane_preference, rank)
}

/// Selects the ties of a block whose preference is below a limit. The preference is the tie's index, reversed
/// if larger indices are preferred.
#[derive(Clone, Copy, Debug)]
pub(super) struct TieCutoff {
    /// XORing an index with this mask gives its preference.
    preference_mask: u32,
    /// The lowest preference that is not selected.
    limit: u32,
}

impl TieCutoff {
    /// Selects every tie.
    pub(super) const ALL: Self = Self { preference_mask: 0, limit: u32::MAX };
    /// Selects no tie.
    pub(super) const NONE: Self = Self { preference_mask: 0, limit: 0 };

    #[inline(always)]
    pub(super) fn selects_none(self) -> bool {
        self.limit == 0
    }

    /// Returns whether a tie at `index` is selected.
    #[inline(always)]
    pub(super) fn selects(self, index: u32) -> bool {
        // Unlike in C, `^` binds more tightly than `<`.
        index ^ self.preference_mask < self.limit
    }

    /// Returns a bitmask of the slots of `tile` whose keys would be selected if they were ties.
    #[inline(always)]
    pub(super) fn tile_selection_mask<K: Key>(self, tile: &ThreadTile) -> u32 {
        let keys_per_vector = const { K::PER_VEC16 as u32 };
        // A vector's indices are consecutive, and the selected indices are all on one side of
        // `boundary_index`. If larger indices are preferred, the preference is `preference_mask - index`,
        // which is below `limit` from the index `preference_mask + 1 - limit` upwards.
        let prefers_larger = self.preference_mask != 0;
        let boundary_index = if prefers_larger {
            self.preference_mask.wrapping_add(1).wrapping_sub(self.limit)
        } else {
            self.limit
        };
        let vector_mask = |first_index: u32| {
            let below_boundary = (1 << boundary_index.saturating_sub(first_index).min(keys_per_vector)) - 1;
            if prefers_larger { !below_boundary & ((1 << keys_per_vector) - 1) } else { below_boundary }
        };
        let first_mask = vector_mask(tile.first_index);
        if const { ThreadTile::keys_per_tile::<K>() > K::PER_VEC16 } {
            first_mask | vector_mask(tile.second_index) << keys_per_vector
        } else {
            first_mask
        }
    }

    /// Finds the cutoff that selects exactly `k` of this block's keys whose ordered key is `tied_key`. The
    /// block must have more than `k` such keys.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, with the same `tied_key` and `k`, and `k` must be at
    /// least 1. The block's histogram must be empty, and a barrier must have followed the last access to it.
    /// The conditions of `ChunkRange::for_each_tile` apply too, because the search sweeps over the keys.
    #[inline(always)]
    pub(super) unsafe fn find<K: Key, T>(
        candidates: &RadixCandidates<'_, '_, K, T>,
        group: &RadixGroup<K, T>,
        tied_key: K::Ordered,
        k: u32,
    ) -> Self
    where
        T: RadixTuning,
    {
        let range = candidates.range;
        let preference_mask = group.preference_mask();
        let (first_preference, last_preference) =
            (range.start_index() ^ preference_mask, range.end_index().wrapping_sub(1) ^ preference_mask);
        let mut interval = KeyInterval {
            min: first_preference.min(last_preference),
            max: first_preference.max(last_preference),
            k,
        };
        loop {
            let shift = interval.bucket_shift(const { RadixSharedMemory::<K, T>::BUCKETS });
            let span = interval.max - interval.min;
            let bucket_of = |key, index: u32| {
                let offset = (index ^ preference_mask).wrapping_sub(interval.min);
                let is_counted = range.key_order.ordered(key) == tied_key && offset <= span;
                if is_counted { offset >> shift } else { const { RadixGroup::<K, T>::DISCARD_BUCKET } }
            };
            // SAFETY: the loop is block-uniform, and a block barrier has followed the previous sweep, either
            // before this call or in `find_local_bucket`.
            unsafe { candidates.add_to_histogram(group, bucket_of) };
            // SAFETY: the loop is block-uniform, and the interval contains at least `interval.k` ties.
            let bucket = unsafe { group.find_local_bucket(interval.k) };
            interval =
                interval.narrow_to_bucket(bucket.index, shift, interval.k.wrapping_sub(bucket.count_before));
            // An interval of one preference has exactly one tie, so the first condition below would suffice.
            // The second ends the loop even if the keys have changed since they were counted.
            if bucket.count == interval.k || interval.min == interval.max {
                return Self { preference_mask, limit: interval.max + 1 };
            }
        }
    }
}
