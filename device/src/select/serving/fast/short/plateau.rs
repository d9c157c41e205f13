//! Handles a short row whose splitter has too many keys to rank. Usually these keys are equal, and form a
//! [plateau](super::super::plateau). A prefix sum over the ties then determines which of them are selected,
//! and nothing needs to be ranked.
//!
//! A row of at most `k` keys also comes here if it cannot simply be copied to the output. Its plateau is −∞.

use super::super::plateau::{PlateauCounts, PlateauPortion};
use super::super::row::{FastRow, key_to_item_value};
use super::keys_per_block;
use super::memory::ShortRowMemory;
use super::prefix_counts::VectorPrefixCounts;
use super::splitter::ShortRowSplitter;
use super::tile::ShortRowTile;
use crate::arch::{begin_stage, warp};
use crate::primitives::ordered_key::Key;
use crate::select::serving::group::ServingGroup;
use crate::select::serving::keys::BiasedMinMax;
use crate::select::serving::memory::GroupExchange;
use cluster_topk_abi::params::FastPathFlags;

/// Selects all keys that are better than the plateau, and as many of its ties as are needed. The plateau is
/// the key on which all [`votes`](vote_on_plateau_key) agree, or −∞ if there is no such key.
///
/// Returns an empty splitter and the [key mask](super::tile) of this thread's selected keys. If the k-th key
/// is not on the plateau, the splitter is [`ShortRowSplitter::NONE`].
///
/// # Safety
///
/// All threads of the group must call this together. The group must pass another barrier before any of its
/// blocks exits.
#[inline(always)]
pub(super) unsafe fn select<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    row: &FastRow<'_, K, THREADS, IN_CLUSTER>,
    tile: &ShortRowTile<K, THREADS>,
    votes: BiasedMinMax,
    group: ServingGroup<THREADS, IN_CLUSTER>,
    exchange: &mut GroupExchange,
    ShortRowMemory { plateau_counts, warp_tie_counts, .. }: &mut ShortRowMemory,
) -> (ShortRowSplitter, u32) {
    begin_stage!("plateau");
    let prefers_larger_index = row.has_flag(FastPathFlags::PREFER_LARGER_INDEX);
    let neg_infinity_value = key_to_item_value(f32::NEG_INFINITY);
    // No bias was added to the votes, so `biased_max` is their maximum. They agree if it equals `min`.
    let plateau = if votes.min == votes.biased_max { votes.min } else { neg_infinity_value };
    let is_neg_infinity = plateau == neg_infinity_value;
    let [better, ties] = tile.compare_to_key(plateau);
    let ties = if is_neg_infinity & row.has_flag(FastPathFlags::SKIPS_NEG_INFINITY) { 0 } else { ties };
    let first_position = group.rank * keys_per_block(THREADS);
    let mask_before =
        |position: u32| ShortRowTile::<K, THREADS>::mask_before(position.saturating_sub(first_position));
    // The keys outside the row are −∞, but must not count as ties.
    let ties = ties & mask_before(row.end_position()) & !mask_before(row.head_len);
    // Only the block's total is needed, not the prefix sum.
    let (_, better_count) = exchange.team::<THREADS>().exclusive_sum(better.count_ones());
    let tie_counts = VectorPrefixCounts::from_mask::<K, THREADS>(ties, warp_tie_counts);

    let portion = PlateauPortion::from_counts(
        row,
        group,
        PlateauCounts { better_count, tie_count: tie_counts.block_total, is_neg_infinity },
        plateau_counts,
    );
    if !portion.contains_kth_key {
        return (ShortRowSplitter::NONE, 0);
    }
    // In index order, the selected ties are either the first or the last ties of the block.
    let skipped_ties = if prefers_larger_index { tie_counts.block_total - portion.selected_ties } else { 0 };
    let mut selected_tie_mask = 0;
    if portion.selected_ties > 0 {
        tile.for_each_vector(|vector| {
            // The rank wraps around for a skipped tie, which the comparison below then rejects.
            let mut tie_rank = tie_counts.prefix[vector].wrapping_sub(skipped_ties);
            for bit in ShortRowTile::<K, THREADS>::key_indices(vector).map(|i| 1 << (2 * i)) {
                selected_tie_mask |= if tie_rank < portion.selected_ties { ties & bit } else { 0 };
                tie_rank = tie_rank.wrapping_add(u32::from(ties & bit != 0));
            }
        });
    }
    let splitter = ShortRowSplitter {
        count: 0,
        better_in_earlier_blocks: portion.items_in_earlier_blocks,
        missing_items: portion.missing_items,
        ..ShortRowSplitter::NONE
    };
    (splitter, better | selected_tie_mask)
}

/// Guesses the key of a plateau. Returns the minimum and the maximum of the item values for which the group's
/// warps vote, so the two are equal if all votes agree. If no warp votes, the minimum exceeds the maximum.
///
/// Each lane that has keys in the splitter proposes one of them. A warp votes only if at least two of its
/// lanes make a proposal, and all proposals are the same.
///
/// # Safety
///
/// The conditions of [`ServingGroup::reduce_min_max`] apply, with `exchange` as its memory.
#[inline(always)]
pub(super) unsafe fn vote_on_plateau_key<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    tile: &ShortRowTile<K, THREADS>,
    splitter_mask: u32,
    group: ServingGroup<THREADS, IN_CLUSTER>,
    exchange: &mut GroupExchange,
) -> BiasedMinMax {
    let mut proposed = BiasedMinMax::EMPTY;
    let proposing_lanes = warp::ballot(warp::FULL_MASK, splitter_mask != 0);
    if splitter_mask != 0 {
        // Propose the key of the mask's highest bit, with a bias of 0.
        proposed.include(tile.item_value_at_bit(31 - splitter_mask.leading_zeros()), 0);
    }
    let proposed = proposed.reduce_in_warp();
    let has_vote = proposed.min == proposed.biased_max && proposing_lanes.count_ones() > 1;
    group.reduce_min_max(if has_vote { proposed } else { BiasedMinMax::EMPTY }, exchange)
}
