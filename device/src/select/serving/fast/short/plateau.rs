//! A splitter with more keys than the leader ranks. They are mostly equal then, and make a
//! [plateau](super::super::plateau). A sum in the order of preference says which of its ties are selected,
//! and nothing is left to rank.
//!
//! A row of at most `k` keys that is not just copied ends here, too. Its plateau is −∞.

use super::super::plateau::{Found, Share};
use super::super::row::{Row, value_of};
use super::keys_of_block;
use super::memory::Memory;
use super::places::Places;
use super::splitter::Splitter;
use super::tile::Tile;
use crate::arch::{begin_stage, warp};
use crate::primitives::ordered_key::Key;
use crate::select::serving::group::Group;
use crate::select::serving::keys::Extremes;
use crate::select::serving::memory::Exchange;
use cluster_topk_abi::params::FastFlags;

/// A splitter without keys, and the marks of the selected keys. [`Splitter::NONE`] if the k-th key is
/// another one.
///
/// The plateau is the key that all have [`named`](named_keys), or else −∞.
///
/// # Safety
///
/// All threads of the group call it together. The group has another barrier before a block exits.
#[inline(always)]
pub(super) unsafe fn select<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    row: &Row<'_, K, THREADS, IN_CLUSTER>,
    tile: &Tile<K, THREADS>,
    named: Extremes,
    group: Group<THREADS, IN_CLUSTER>,
    exchange: &mut Exchange,
    Memory { plateau: record, of_warps_with_ties: of_warps, .. }: &mut Memory,
) -> (Splitter, u32) {
    begin_stage!("plateau");
    let is_reversed = row.has(FastFlags::PREFER_LARGER_INDEX);
    let worst = value_of(f32::NEG_INFINITY);
    let plateau = if named.least == named.biased { named.least } else { worst };
    let is_worst = plateau == worst;
    let [better, ties] = tile.compared(plateau);
    let ties = if is_worst & row.has(FastFlags::SKIPS_WORST) { 0 } else { ties };
    let first = group.rank * keys_of_block(THREADS);
    let before = |position: u32| Tile::<K, THREADS>::before(position.saturating_sub(first));
    let ties = ties & before(row.end()) & !before(row.head);
    let (_, better_of_block) = exchange.team::<THREADS>().sums(better.count_ones());
    let places = Places::of::<K, THREADS>(ties, of_warps);

    let share = Share::of(row, group, Found { better: better_of_block, ties: places.all, is_worst }, record);
    if !share.is_right {
        return (Splitter::NONE, 0);
    }
    // The selected ties are the block's first ones, or its last.
    let skipped = if is_reversed { places.all - share.ties } else { 0 };
    let mut taken = 0;
    if share.ties > 0 {
        tile.each_vector(|vector| {
            let mut place = places.before[vector].wrapping_sub(skipped);
            for bit in Tile::<K, THREADS>::keys_of(vector).map(|nth| 1 << (2 * nth)) {
                taken |= if place < share.ties { ties & bit } else { 0 };
                place = place.wrapping_add(u32::from(ties & bit != 0));
            }
        });
    }
    let splitter = Splitter { count: 0, better_ahead: share.ahead, missing: share.missing, ..Splitter::NONE };
    (splitter, better | taken)
}

/// The extremes of the keys that warps name. Each lane shows one key of the splitter. A warp names it if
/// several lanes show the same and none shows another.
///
/// # Safety
///
/// All threads of the group call it together.
#[inline(always)]
pub(super) unsafe fn named_keys<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    tile: &Tile<K, THREADS>,
    within: u32,
    group: Group<THREADS, IN_CLUSTER>,
    exchange: &mut Exchange,
) -> Extremes {
    let mut shown = Extremes::NONE;
    let lanes = warp::ballot(warp::ALL, within != 0);
    if within != 0 {
        shown.add(tile.ordered(31 - within.leading_zeros()), 0);
    }
    let shown = shown.of_warp();
    let names_a_key = shown.least == shown.biased && lanes.count_ones() > 1;
    group.exchange(if names_a_key { shown } else { Extremes::NONE }, exchange)
}
