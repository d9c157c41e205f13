//! The ascending form's end of the usual path. Blocks, warps and vectors hold adjacent keys, so sums over the
//! marks give each item its place, and nothing is sorted.

use super::super::Memory;
use super::super::group::Group;
use super::super::marks::each_bit;
use super::output::Output;
use super::splitter::Splitter;
use super::tile::Tile;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::{begin_stage, block, opaque, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::ties::Preference;
use crate::primitives::{strided, warp_inclusive_sum};
use cluster_topk_abi::params::UsualRows;
use core::ops::Range;

/// # Safety
///
/// On the usual path, once a barrier has followed the clearing of the counters.
#[inline(always)]
unsafe fn counter(nth: u32) -> Shared<u32> {
    Shared::<u32>::carve(Memory::COUNTERS, 4).slice(nth, 1)
}

/// Which of this thread's keys `within` the splitter are selected, and how many the blocks of a lower rank
/// select of theirs. The block's keys begin with key `first`.
///
/// Every block gets all items of the splitter and ranks them itself, which spares a barrier of the cluster.
///
/// # Safety
///
/// All threads of the group call it together, with the splitter that it has found.
#[inline(always)]
pub(super) unsafe fn winners<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    group: Group<THREADS, IN_CLUSTER>,
    tile: &Tile<K>,
    first: u32,
    preference: Preference,
    splitter: Splitter,
    within: u32,
) -> (u32, u32) {
    begin_stage!("list");
    let undecided = Shared::<u64>::carve(Memory::UNDECIDED, UsualRows::RANKED);
    let has_won = Shared::<u32>::carve(Memory::ROWS, UsualRows::RANKED);
    let mut first_place = 0;
    if within != 0 {
        first_place = splitter.ahead + counter(Memory::SENT).fetch_add(0, within.count_ones());
        let mut place = first_place;
        each_bit(within, |bit| {
            let index = first + Tile::<K>::place(thread::index(), bit);
            let item = u64::from(tile.ordered(bit)) << 32 | u64::from(preference.of_index(index));
            group.send_to_all(undecided, place, item);
            place += 1;
        });
    }
    group.sync();

    begin_stage!("rank");
    // The splitter's items lie in the order of the blocks. Besides its own, a block ranks only those on the
    // shorter side: if that is behind it, the other winners are ahead.
    let looks_behind = IN_CLUSTER && 2 * splitter.ahead > splitter.count;
    let (from, to) = if looks_behind {
        (splitter.ahead, splitter.count)
    } else {
        (0, splitter.ahead + counter(Memory::SENT).load(0))
    };
    each_rank::<THREADS>(undecided.slice(0, splitter.count), from..to, |at, rank| {
        let wins = rank < splitter.rank;
        has_won.store(at, wins.into());
        if IN_CLUSTER && wins && (looks_behind || at < splitter.ahead) {
            counter(Memory::LISTED).add(0, 1);
        }
    });
    block::sync();
    let mut winners = 0;
    let mut place = first_place;
    each_bit(within, |bit| {
        winners |= has_won.load(place) << bit;
        place += 1;
    });
    let counted = if IN_CLUSTER { counter(Memory::LISTED).load(0) } else { 0 };
    (winners, if looks_behind { splitter.rank - counted } else { counted })
}

/// Calls `each` with the place and the rank of the `items` at some `places`.
///
/// # Safety
///
/// All threads of the block call it together, and the places are those of items.
#[inline(always)]
unsafe fn each_rank<const THREADS: u32>(items: Shared<u64>, places: Range<u32>, each: impl Fn(u32, u32)) {
    const LANES_OF_ITEM: u32 = 8;
    let lane = thread::index() % WARP;
    let of_warp = places.start + thread::index() / WARP * (WARP / LANES_OF_ITEM);
    for first in strided(of_warp, places.end, THREADS / LANES_OF_ITEM) {
        let at = first + lane / LANES_OF_ITEM;
        let helper = lane % LANES_OF_ITEM;
        let item = items.load(at.min(places.end - 1));
        let others = strided(helper, items.len(), LANES_OF_ITEM);
        let before = others.map(|other| u32::from(items.load(other) < item)).sum();
        let rank = [1, 2, 4]
            .into_iter()
            .fold(before, |sum: u32, lanes| sum + warp::shuffle_xor(warp::ALL, sum, lanes));
        if helper == 0 && at < places.end {
            each(at, rank);
        }
    }
}

/// Writes the block's `selected` keys behind the items `ahead`. A selected key has one of its two bits of the
/// marks.
///
/// # Safety
///
/// All threads of the block call it together. `list` has room for the block's items, and the output row for
/// these and those ahead. A barrier has followed the last use of the scratch.
#[inline(always)]
pub(super) unsafe fn write<K: Key, const THREADS: u32>(
    output: &Output<'_, K, THREADS>,
    list: Shared<u32>,
    first: u32,
    selected: u32,
    ahead: u32,
) {
    begin_stage!("order");
    let lane = thread::index() % WARP;
    let warp_index = thread::index() / WARP;
    // One sum over the lanes counts the items of all vectors. Each has a field as wide as its marks.
    let bits = 2 * K::PER_VEC16 as u32;
    let vectors = || (0..32 / bits).map(|nth| nth * bits);
    let field = |word: u32, shift: u32| word >> shift & !(u32::MAX << bits);
    let own = vectors().map(|shift| field(selected, shift).count_ones() << shift).sum();
    // Opaque, or the compiler would add it up again for each vector.
    let through = opaque(warp_inclusive_sum(own));
    let totals = warp::shuffle(warp::ALL, through, WARP - 1);
    let of_warp: u32 = vectors().map(|shift| field(totals, shift)).sum();

    let of_warps = Shared::<u32>::carve(Memory::SCRATCH, THREADS / WARP);
    if lane == 0 {
        of_warps.store(warp_index, of_warp);
    }
    block::sync();
    let in_front = warp::reduce_add(warp::ALL, of_warps.load_below(lane, lane, warp_index, 0));

    // Each warp lists its items in their order, and writes them side by side.
    let list = list.slice(in_front, of_warp);
    // The list has twice the place of each key in the block, plus whichever of its two bits is set.
    let mut start = 0;
    for shift in vectors() {
        let mut end = start + field(through, shift);
        let of_vector = 2 * Tile::<K>::place(thread::index(), shift);
        each_bit(field(selected, shift), |bit| {
            end -= 1;
            list.store(end, of_vector + bit);
        });
        start += field(totals, shift);
    }
    warp::sync(warp::ALL);
    begin_stage!("write");
    for nth in strided(lane, of_warp, WARP) {
        let at = list.load(nth) / 2;
        output.write(ahead + in_front + nth, first + at, output.translated(at));
    }
}
