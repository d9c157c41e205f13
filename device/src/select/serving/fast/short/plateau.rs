//! A splitter with more keys than the leader ranks. They are mostly equal then, and make a
//! [plateau](super::super::plateau). A sum in the order of preference says which of its ties are selected,
//! and nothing is left to rank.
//!
//! A row of at most `k` keys that is not just copied ends here, too. Its plateau is −∞.

use super::super::plateau::{Found, Share};
use super::super::row::{Row, value_of};
use super::keys_of_block;
use super::splitter::Splitter;
use super::tile::Tile;
use crate::arch::thread::WARP;
use crate::arch::{begin_stage, opaque, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::select::serving::group::Group;
use crate::select::serving::keys::Extremes;
use crate::select::serving::memory::Exchange;
use crate::select::serving::thread_index;
use cluster_topk_abi::params::{FastFlags, FastRows};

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
    tile: &Tile<K>,
    named: Extremes,
    group: Group<THREADS, IN_CLUSTER>,
    exchange: &mut Exchange,
    record: &mut Region<u32>,
) -> (Splitter, u32) {
    begin_stage!("plateau");
    let is_reversed = row.has(FastFlags::PREFER_LARGER_INDEX);
    let worst = value_of(f32::NEG_INFINITY);
    let plateau = if named.least == named.biased { named.least } else { worst };
    let is_worst = plateau == worst;
    let [better, ties] = tile.compared(plateau);
    let ties = if is_worst & row.has(FastFlags::SKIPS_WORST) { 0 } else { ties };
    let of_warp = group.rank * keys_of_block(THREADS) + thread_index() / WARP * keys_of_block(WARP);
    let before = |position: u32| Tile::<K>::before(position.saturating_sub(of_warp));
    let ties = ties & before(row.end()) & !before(row.head);
    // One sum counts both: the better keys in the high half of a word, and the ties in the low one.
    let (before, of_block) = exchange.team::<THREADS>().sums(better.count_ones() << 16 | ties.count_ones());
    let before = warp::shuffle(warp::ALL, before, 0) & 0xffff;
    let of_warp = warp::reduce_add(warp::ALL, ties.count_ones());
    let before = if is_reversed { (of_block & 0xffff) - before - of_warp } else { before };

    let share =
        Share::of(row, group, Found { better: of_block >> 16, ties: of_block & 0xffff, is_worst }, record);
    if !share.is_right {
        return (Splitter::NONE, 0);
    }
    let taken = match share.ties.saturating_sub(before) {
        0 => 0,
        left if left >= of_warp => ties,
        left => {
            // One warp of the group finds the place in front of which it has so many ties.
            let in_front = if is_reversed { of_warp - left } else { left };
            let mut place = 0;
            let mut distance = WARP * FastRows::KEYS_OF_THREAD / 2;
            while distance > 0 {
                let count =
                    warp::reduce_add(warp::ALL, (ties & Tile::<K>::before(place + distance)).count_ones());
                place += if count <= in_front { distance } else { 0 };
                distance = opaque(distance / 2);
            }
            ties & (Tile::<K>::before(place) ^ if is_reversed { u32::MAX } else { 0 })
        }
    };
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
    tile: &Tile<K>,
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
