//! The ascending form's end of the path for a row in registers. Blocks, warps and vectors hold adjacent keys,
//! so sums over the marks give each item its place, and nothing is sorted.

use super::super::output::LOST_KEY;
use super::Decided;
use super::memory::{Counts, Memory};
use super::tile::Tile;
use crate::arch::thread::{self, WARP};
use crate::arch::{begin_stage, block, opaque, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::primitives::{strided, warp_inclusive_sum};
use crate::select::serving::keys::each_bit;
use crate::select::serving::rank::each_rank;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Decided<'_, K, THREADS, IN_CLUSTER> {
    /// Each block writes its selected keys.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    pub(super) unsafe fn write_ascending(&self, memory: &mut Memory) {
        let (winners, won_ahead) =
            self.winners(&mut memory.counts, &mut memory.undecided, &mut memory.has_won);
        let ahead = self.splitter.better_ahead + won_ahead;
        self.write_marked(
            self.better | winners,
            ahead,
            &mut memory.of_warps,
            &mut memory.list,
            &memory.entries,
        );
    }

    /// Which of this thread's keys within the splitter are selected, and how many the blocks of a lower rank
    /// select of theirs.
    ///
    /// Every block gets all items of the splitter and ranks them itself, which spares a barrier of the
    /// cluster.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    unsafe fn winners(
        &self,
        counts: &mut Counts,
        undecided: &mut Region<u64>,
        has_won: &mut Region<u32>,
    ) -> (u32, u32) {
        begin_stage!("list");
        let Self { row, group, entries, splitter, within, .. } = *self;
        let has_won = has_won.get_mut();
        let mut first_place = 0;
        if within != 0 {
            first_place = splitter.ahead + counts.sent.get_mut().fetch_add(0, within.count_ones());
            let mut place = first_place;
            each_bit(within, |bit| {
                let index = entries.first_index.wrapping_add(Tile::<K>::place(thread::index(), bit));
                group.send_to_all(undecided, place, row.item(self.tile.ordered(bit), index));
                place += 1;
            });
        }
        group.sync();

        // The splitter's items lie in the order of the blocks. Besides its own, a block ranks only those on
        // the shorter side: if that is behind it, the other winners are ahead.
        let looks_behind = IN_CLUSTER && 2 * splitter.ahead > splitter.count;
        let (from, to) = if looks_behind {
            (splitter.ahead, splitter.count)
        } else {
            (0, splitter.ahead + counts.sent.get().load(0))
        };
        each_rank::<THREADS>(undecided.get().slice(0, splitter.count), from..to, |item| {
            let wins = item.rank < splitter.rank;
            has_won.store(item.place, wins.into());
            if IN_CLUSTER && wins && (looks_behind || item.place < splitter.ahead) {
                counts.won_by_peers.get_mut().add(0, 1);
            }
        });
        block::sync();
        let mut winners = 0;
        let mut place = first_place;
        each_bit(within, |bit| {
            winners |= has_won.load(place) << bit;
            place += 1;
        });
        let counted = if IN_CLUSTER { counts.won_by_peers.get().load(0) } else { 0 };
        (winners, if looks_behind { splitter.rank - counted } else { counted })
    }

    /// Writes the block's `selected` keys behind the items `ahead`. A selected key has one of its two bits of
    /// the marks.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. The output row has room for the block's items and those
    /// ahead.
    #[inline(always)]
    unsafe fn write_marked(
        &self,
        selected: u32,
        ahead: u32,
        of_warps: &mut Region<u32>,
        list: &mut Region<u32>,
        entries: &Region<u32>,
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

        let of_warps = of_warps.get_mut();
        if lane == 0 {
            of_warps.store(warp_index, of_warp);
        }
        block::sync();
        let in_front = warp::reduce_add(warp::ALL, of_warps.load_below(lane, lane, warp_index, 0));

        // Each warp lists its items in their order, and writes them side by side.
        let list = list.get_mut().slice(in_front, of_warp);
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
        let output = self.row.output();
        for nth in strided(lane, of_warp, WARP) {
            let index = self.entries.first_index.wrapping_add(list.load(nth) / 2);
            output.write(ahead + in_front + nth, index, self.entries.translated(index, entries), LOST_KEY);
        }
    }
}
