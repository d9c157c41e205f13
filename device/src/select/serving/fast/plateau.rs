//! Divides the selected ties of a plateau among the blocks of a group.
//!
//! A *plateau* is a key with too many ties to rank, such as a zero, a masked key or a coarsely quantised
//! score. If the k-th key is on a plateau, all better keys are selected, followed by ties in order of
//! tie-break preference. Each block has a contiguous part of the row, so the blocks only need to exchange how
//! many better keys and how many ties they have.

use super::row::FastRow;
use crate::arch::{Vec16, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::{ReadOnlyShared, SharedRegion};
use crate::select::serving::group::ServingGroup;
use crate::select::serving::{lane, thread_index};
use cluster_topk_abi::params::FastPathFlags;

/// How the keys of one block compare with the plateau.
#[derive(Clone, Copy)]
pub(super) struct PlateauCounts {
    /// The number of keys that are better than the plateau.
    pub(super) better_count: u32,
    /// The number of keys that equal the plateau. A block may stop counting once it has as many as the row
    /// needs.
    pub(super) tie_count: u32,
    /// Whether the plateau's [normalised key](super) is −∞, in which case the row has no worse keys.
    pub(super) is_neg_infinity: bool,
}

/// One block's portion of the selected keys of a row whose k-th key is on a plateau.
#[derive(Clone, Copy)]
pub(super) struct PlateauPortion {
    /// Whether the better keys and the plateau's ties settle the selection. This is also true for a row that
    /// has fewer than `k` items, if its plateau is −∞. If it is false, the other fields are meaningless. All
    /// blocks of the group get the same value.
    pub(super) contains_kth_key: bool,
    /// The number of ties that this block selects.
    pub(super) selected_ties: u32,
    /// The number of items that the blocks of lower rank select, including ties.
    pub(super) items_in_earlier_blocks: u32,
    /// The number of items by which the row falls short of `k`.
    pub(super) missing_items: u32,
}

impl PlateauPortion {
    /// Computes this block's portion from its `counts`. The blocks of a cluster exchange their counts through
    /// the four words of `published_counts`.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, at most once per row. The group must pass another
    /// barrier before any of its blocks exits.
    #[inline(always)]
    pub(super) unsafe fn from_counts<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
        row: &FastRow<'_, K, THREADS, IN_CLUSTER>,
        group: ServingGroup<THREADS, IN_CLUSTER>,
        counts: PlateauCounts,
        published_counts: &mut SharedRegion<u32>,
    ) -> Self {
        // The counts of `[better keys, ties]` in the whole group, and in the blocks of lower rank.
        let mut totals = [counts.better_count, counts.tie_count];
        let mut earlier = [0; 2];
        let mut is_plateau_neg_infinity = counts.is_neg_infinity;
        if group.has_peers() {
            let published_counts = published_counts.get_mut();
            if thread_index() == 0 {
                published_counts.store16(
                    0,
                    Vec16([counts.better_count, counts.tie_count, counts.is_neg_infinity.into(), 0]),
                );
            }
            group.sync();
            // Lane `i` reads the counts of block `i`.
            let Vec16([better, ties, peer_is_neg_infinity, _]) = if lane() < group.size {
                ServingGroup::<THREADS, IN_CLUSTER>::load16_from_block(
                    ReadOnlyShared::new(published_counts),
                    lane(),
                    0,
                )
            } else {
                Vec16([0; 4])
            };
            let is_earlier_block = lane() < group.rank;
            totals = [better, ties].map(|count| warp::reduce_add(warp::FULL_MASK, count));
            earlier = [better, ties]
                .map(|count| warp::reduce_add(warp::FULL_MASK, if is_earlier_block { count } else { 0 }));
            // The blocks disagree about the plateau only if the keys have changed while the kernel runs.
            is_plateau_neg_infinity = warp::ballot(warp::FULL_MASK, peer_is_neg_infinity != 0) != 0;
        }
        let k = row.fast_params.k;
        let [total_better, total_ties] = totals;
        let [earlier_better, earlier_ties] = earlier;
        let total_selected_ties = k.saturating_sub(total_better).min(total_ties);
        let missing_items = k.saturating_sub(total_better + total_selected_ties);
        // In index order, the selected ties are either the first or the last ties of the row.
        let first_selected_tie = if row.has_flag(FastPathFlags::PREFER_LARGER_INDEX) {
            total_ties - total_selected_ties
        } else {
            0
        };
        // Returns how many ties are selected among the row's first `tie_count` ties.
        let selected_before =
            |tie_count: u32| tie_count.saturating_sub(first_selected_tie).min(total_selected_ties);
        Self {
            // A row may fall short of `k` items only if it has no keys that are worse than the plateau.
            contains_kth_key: (total_better <= k) & ((missing_items == 0) | is_plateau_neg_infinity),
            selected_ties: selected_before(earlier_ties + counts.tie_count) - selected_before(earlier_ties),
            items_in_earlier_blocks: earlier_better + selected_before(earlier_ties),
            missing_items,
        }
    }
}
