//! A *plateau* is a key with more ties than are ranked: a zero, a masked key, or a coarse score. If it is the
//! k-th key, all better keys are selected, and then its ties in the order of preference. Each block has
//! adjacent keys, so the blocks need only tell each other how many they have of both.

use super::row::FastRow;
use crate::arch::{Vec16, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::{ReadOnlyShared, SharedRegion};
use crate::select::serving::group::ServingGroup;
use crate::select::serving::{lane, thread_index};
use cluster_topk_abi::params::FastPathFlags;

/// What a block has found.
#[derive(Clone, Copy)]
pub(super) struct PlateauCounts {
    /// Its keys that are better than the plateau.
    pub(super) better_count: u32,
    /// Its ties. It may stop counting them once it has all that are wanted.
    pub(super) tie_count: u32,
    /// Whether the plateau is −∞, so that the row has no other keys than these.
    pub(super) is_neg_infinity: bool,
}

/// A block's part of the selected keys.
#[derive(Clone, Copy)]
pub(super) struct PlateauPortion {
    /// False if the k-th key is another one. All blocks of the group agree, and nothing else counts then.
    pub(super) contains_kth_key: bool,
    /// The ties that the block selects.
    pub(super) selected_ties: u32,
    /// The items of the blocks of a lower rank.
    pub(super) items_in_earlier_blocks: u32,
    /// How many items the row has fewer than `k`.
    pub(super) missing_items: u32,
}

impl PlateauPortion {
    /// That of a block that has found so much. It tells its peers in the four words of its `record`.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, once for a row. The group has another barrier before a
    /// block exits.
    #[inline(always)]
    pub(super) unsafe fn from_counts<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
        row: &FastRow<'_, K, THREADS, IN_CLUSTER>,
        group: ServingGroup<THREADS, IN_CLUSTER>,
        own: PlateauCounts,
        record: &mut SharedRegion<u32>,
    ) -> Self {
        // The better keys and the ties of all blocks, and of those of a lower rank.
        let mut all = [own.better_count, own.tie_count];
        let mut ahead = [0; 2];
        let mut is_worst = own.is_neg_infinity;
        if group.has_peers() {
            let record = record.get_mut();
            if thread_index() == 0 {
                record.store16(0, Vec16([own.better_count, own.tie_count, own.is_neg_infinity.into(), 0]));
            }
            group.sync();
            let Vec16([better, ties, has_worst, _]) = if lane() < group.size {
                ServingGroup::<THREADS, IN_CLUSTER>::load16_from_block(ReadOnlyShared::new(record), lane(), 0)
            } else {
                Vec16([0; 4])
            };
            let is_ahead = lane() < group.rank;
            all = [better, ties].map(|count| warp::reduce_add(warp::FULL_MASK, count));
            ahead = [better, ties]
                .map(|count| warp::reduce_add(warp::FULL_MASK, if is_ahead { count } else { 0 }));
            // The blocks differ in that only if keys have changed.
            is_worst = warp::ballot(warp::FULL_MASK, has_worst != 0) != 0;
        }
        let k = row.fast_params.k;
        let [all_better, all_ties] = all;
        let [better_ahead, ties_ahead] = ahead;
        let wanted = k.saturating_sub(all_better).min(all_ties);
        let missing_items = k.saturating_sub(all_better + wanted);
        // The selected ties are adjacent among all: the first ones, or the last.
        let first = if row.has_flag(FastPathFlags::PREFER_LARGER_INDEX) { all_ties - wanted } else { 0 };
        let selected_before = |tie: u32| tie.saturating_sub(first).min(wanted);
        Self {
            contains_kth_key: (all_better <= k) & ((missing_items == 0) | is_worst),
            selected_ties: selected_before(ties_ahead + own.tie_count) - selected_before(ties_ahead),
            items_in_earlier_blocks: better_ahead + selected_before(ties_ahead),
            missing_items,
        }
    }
}
