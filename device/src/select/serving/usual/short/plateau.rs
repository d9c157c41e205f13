//! A splitter with more keys than the leader ranks. They are mostly equal then: zeros, masked keys, or coarse
//! scores. If the k-th key is the one that they share, a sum in the order of preference says which of its
//! ties are selected, and nothing is left to rank.

use super::super::row::Row;
use super::keys_of_block;
use super::splitter::Splitter;
use super::tile::Tile;
use crate::arch::thread::WARP;
use crate::arch::{Vec16, begin_stage, opaque, warp};
use crate::output::team::Team;
use crate::primitives::ordered_key::Key;
use crate::select::serving::group::Group;
use crate::select::serving::keys::Extremes;
use crate::select::serving::{IS_ASCENDING, Memory, lane, shared, thread_index};
use cluster_topk_abi::params::{UsualFlags, UsualRows};

/// A splitter without keys, and the marks of the `k` selected keys. [`Splitter::NONE`] if the k-th key is
/// another one.
///
/// `within` marks the splitter's keys.
///
/// # Safety
///
/// All threads of the group call it together. The group has another barrier before a block exits.
#[inline(always)]
pub(super) unsafe fn select<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    row: &Row<'_, K, THREADS, IN_CLUSTER>,
    tile: &Tile<K>,
    within: u32,
    group: Group<THREADS, IN_CLUSTER>,
) -> (Splitter, u32) {
    begin_stage!("plateau");
    let k = row.rows.k;
    let is_reversed = row.has(UsualFlags::PREFER_LARGER_INDEX);
    // Each lane shows one key of the splitter. A warp names it if several lanes show the same and none shows
    // another.
    let mut shown = Extremes::NONE;
    let lanes = warp::ballot(warp::ALL, within != 0);
    if within != 0 {
        shown.add(tile.ordered(31 - within.leading_zeros()), 0);
    }
    let shown = shown.of_warp();
    let names_a_key = shown.least == shown.biased && lanes.count_ones() > 1;
    let named = group.exchange(if names_a_key { shown } else { Extremes::NONE });
    if named.least != named.biased {
        return (Splitter::NONE, 0);
    }
    let [better, ties] = tile.compared(named.least);
    let of_warp = group.rank * keys_of_block(THREADS) + thread_index() / WARP * keys_of_block(WARP);
    let before = |position: u32| Tile::<K>::before(position.saturating_sub(of_warp));
    let ties = ties & before(row.end()) & !before(row.head);
    // One sum counts both: the better keys in the high half of a word, and the ties in the low one.
    let (before, of_block) =
        Team::<THREADS, false>::new().sums(better.count_ones() << 16 | ties.count_ones());
    let before = warp::shuffle(warp::ALL, before, 0) & 0xffff;
    let of_warp = warp::reduce_add(warp::ALL, ties.count_ones());
    let before = if is_reversed { (of_block & 0xffff) - before - of_warp } else { before };

    // The better keys and the ties of all blocks, and of those that are preferred to this one.
    let mut all = [of_block >> 16, of_block & 0xffff];
    let mut ahead = [0; 2];
    if group.has_peers() {
        let record = shared::<u32>(Memory::SPLIT, 4);
        if thread_index() == 0 {
            record.store16(0, Vec16([all[0], all[1], 0, 0]));
        }
        group.sync();
        let Vec16([better, ties, ..]) = if lane() < group.size {
            Group::<THREADS, IN_CLUSTER>::load16(record, lane(), 0)
        } else {
            Vec16([0; 4])
        };
        let is_ahead = if is_reversed { lane() > group.rank } else { lane() < group.rank };
        all = [better, ties].map(|count| warp::reduce_add(warp::ALL, count));
        ahead = [better, ties].map(|count| warp::reduce_add(warp::ALL, if is_ahead { count } else { 0 }));
    }
    let [all_better, all_ties] = all;
    let [better_ahead, ties_ahead] = ahead;
    if all_better > k || all_better + all_ties < k {
        return (Splitter::NONE, 0);
    }
    let wanted = k - all_better;
    let taken = match wanted.saturating_sub(ties_ahead + before) {
        0 => 0,
        left if left >= of_warp => ties,
        left => {
            // One warp of the group finds the place in front of which it has so many ties.
            let in_front = if is_reversed { of_warp - left } else { left };
            let mut place = 0;
            let mut distance = WARP * UsualRows::KEYS_OF_THREAD / 2;
            while distance > 0 {
                let count =
                    warp::reduce_add(warp::ALL, (ties & Tile::<K>::before(place + distance)).count_ones());
                place += if count <= in_front { distance } else { 0 };
                distance = opaque(distance / 2);
            }
            ties & (Tile::<K>::before(place) ^ if is_reversed { u32::MAX } else { 0 })
        }
    };
    let mut better_ahead = better_ahead + wanted.min(ties_ahead);
    if IS_ASCENDING && IN_CLUSTER && is_reversed {
        // The preferred blocks come behind this one in the output.
        let own = (of_block >> 16) + wanted.saturating_sub(ties_ahead).min(of_block & 0xffff);
        better_ahead = k - better_ahead - own;
    }
    let splitter = Splitter { bucket: 0, count: 0, rank: 0, better_ahead, ahead: 0 };
    (splitter, better | taken)
}
