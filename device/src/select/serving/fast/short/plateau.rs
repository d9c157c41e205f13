//! A splitter with more keys than the leader ranks. They are mostly equal then, and make a
//! [plateau](super::super::plateau). A sum in the order of preference says which of its ties are selected,
//! and nothing is left to rank.
//!
//! A row of at most `k` keys that is not just copied ends here, too. Its plateau is −∞.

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

/// A splitter without keys, and the marks of the selected keys. [`ShortRowSplitter::NONE`] if the k-th key is
/// another one.
///
/// The plateau is the key that all have [`named`](vote_on_plateau_key), or else −∞.
///
/// # Safety
///
/// All threads of the group call it together. The group has another barrier before a block exits.
#[inline(always)]
pub(super) unsafe fn select<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    row: &FastRow<'_, K, THREADS, IN_CLUSTER>,
    tile: &ShortRowTile<K, THREADS>,
    named: BiasedMinMax,
    group: ServingGroup<THREADS, IN_CLUSTER>,
    exchange: &mut GroupExchange,
    ShortRowMemory { plateau_counts: record, warp_tie_counts: of_warps, .. }: &mut ShortRowMemory,
) -> (ShortRowSplitter, u32) {
    begin_stage!("plateau");
    let is_reversed = row.has_flag(FastPathFlags::PREFER_LARGER_INDEX);
    let worst = key_to_item_value(f32::NEG_INFINITY);
    let plateau = if named.min == named.biased_max { named.min } else { worst };
    let is_neg_infinity = plateau == worst;
    let [better, ties] = tile.compare_to_key(plateau);
    let ties = if is_neg_infinity & row.has_flag(FastPathFlags::SKIPS_NEG_INFINITY) { 0 } else { ties };
    let first = group.rank * keys_per_block(THREADS);
    let before = |position: u32| ShortRowTile::<K, THREADS>::mask_before(position.saturating_sub(first));
    let ties = ties & before(row.end_position()) & !before(row.head_len);
    let (_, better_of_block) = exchange.team::<THREADS>().exclusive_sum(better.count_ones());
    let places = VectorPrefixCounts::from_mask::<K, THREADS>(ties, of_warps);

    let share = PlateauPortion::from_counts(
        row,
        group,
        PlateauCounts { better_count: better_of_block, tie_count: places.block_total, is_neg_infinity },
        record,
    );
    if !share.contains_kth_key {
        return (ShortRowSplitter::NONE, 0);
    }
    // The selected ties are the block's first ones, or its last.
    let skipped = if is_reversed { places.block_total - share.selected_ties } else { 0 };
    let mut taken = 0;
    if share.selected_ties > 0 {
        tile.for_each_vector(|vector| {
            let mut place = places.prefix[vector].wrapping_sub(skipped);
            for bit in ShortRowTile::<K, THREADS>::key_indices(vector).map(|nth| 1 << (2 * nth)) {
                taken |= if place < share.selected_ties { ties & bit } else { 0 };
                place = place.wrapping_add(u32::from(ties & bit != 0));
            }
        });
    }
    let splitter = ShortRowSplitter {
        count: 0,
        better_in_earlier_blocks: share.items_in_earlier_blocks,
        missing_items: share.missing_items,
        ..ShortRowSplitter::NONE
    };
    (splitter, better | taken)
}

/// The extremes of the keys that warps name. Each lane shows one key of the splitter. A warp names it if
/// several lanes show the same and none shows another.
///
/// # Safety
///
/// All threads of the group call it together.
#[inline(always)]
pub(super) unsafe fn vote_on_plateau_key<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    tile: &ShortRowTile<K, THREADS>,
    within: u32,
    group: ServingGroup<THREADS, IN_CLUSTER>,
    exchange: &mut GroupExchange,
) -> BiasedMinMax {
    let mut shown = BiasedMinMax::EMPTY;
    let lanes = warp::ballot(warp::FULL_MASK, within != 0);
    if within != 0 {
        shown.include(tile.ordered_key_at_bit(31 - within.leading_zeros()), 0);
    }
    let shown = shown.reduce_in_warp();
    let names_a_key = shown.min == shown.biased_max && lanes.count_ones() > 1;
    group.reduce_min_max(if names_a_key { shown } else { BiasedMinMax::EMPTY }, exchange)
}
