//! The ascending form's end of the path for long rows. Each block has read adjacent keys, so it puts its own
//! items in order, and writes them behind those of the blocks of a lower rank.
//!
//! Mostly a bitmap has a bit for each of its keys, and an item's place is the number of bits before its own.
//! With more keys than that holds it takes an [`IndexOrder`].

use super::super::output::{Item, LOST_KEY};
use super::LongRow;
use super::batch::{AT_ONCE, Decided, places};
use super::memory::{Counts, Memory};
use super::verdict::Splitter;
use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use crate::arch::{Vec16, begin_stage, block, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::primitives::{strided, warp_inclusive_sum};
use crate::select::serving::lanes::take_places;
use crate::select::serving::order::IndexOrder;
use crate::select::serving::rank::each_winner;
use crate::select::serving::{lane, thread_index};
use core::array::from_fn;
use core::hint::select_unpredictable;

/// The words of a bitmap that a warp adds up at a time.
const CHUNK: u32 = 4 * WARP;

/// A bit for each key of a block.
#[derive(Clone, Copy)]
struct Bitmap {
    /// Whole chunks.
    words: Shared<u32>,
    /// For each word, the bits of its chunk before it.
    before_word: Shared<u32>,
    /// For each chunk, the bits before it. They are cleared with the counters.
    before_chunk: Shared<u32>,
}

impl Bitmap {
    #[inline(always)]
    fn is_there(self) -> bool {
        !self.words.is_empty()
    }

    /// Sets the bit of a key that `is_selected`, without a branch. The keys are distinct, so adding a bit
    /// sets it.
    #[inline(always)]
    fn set_if(self, key: u32, is_selected: bool) {
        let word = select_unpredictable(is_selected, key / 32, lane());
        self.words.add(word, u32::from(is_selected) << (key % 32));
    }

    /// Counts the bits before each word.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, between two barriers.
    #[inline(always)]
    unsafe fn add_up<const THREADS: u32>(self) {
        for chunk in strided(thread_index() / WARP, self.words.len() / CHUNK, THREADS / WARP) {
            let at = chunk * CHUNK + 4 * lane();
            let counts = self.words.load16(at).0.map(u32::count_ones);
            let own = counts.iter().sum();
            let through = warp_inclusive_sum(own);
            let mut before = through - own;
            let befores = counts.map(|count| {
                before += count;
                before - count
            });
            self.before_word.store16(at, Vec16(befores));
            let of_chunk = warp::shuffle(warp::ALL, through, WARP - 1);
            self.before_chunk.add(lane(), if lane() > chunk { of_chunk } else { 0 });
        }
    }

    /// The bits before that of `key`.
    #[inline(always)]
    fn rank(self, key: u32) -> u32 {
        let word = key / 32;
        let in_word = self.words.load(word) & !(u32::MAX << (key % 32));
        self.before_chunk.load(word / CHUNK) + self.before_word.load(word) + in_word.count_ones()
    }
}

/// Two items of a list, `THREADS` places apart. The loads of their page entries may still be under way.
#[derive(Clone, Copy)]
struct Listed {
    place: u32,
    indices: [u32; 2],
    entries: [u32; 2],
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// The words of the bitmap. It has none if the block has too many keys, or so many candidates that they
    /// reach into its place.
    #[inline(always)]
    fn bitmap_words(&self, kept: u32) -> u32 {
        let long = &self.row.rows.long;
        let keys = self.own_keys().1;
        let fits = (keys <= long.bitmap_keys) & (kept <= long.room);
        (if fits { keys } else { 0 }).div_ceil(32 * CHUNK) * CHUNK
    }

    /// Clears the bitmap of a block with so many candidates, while the first warp finds the splitter.
    ///
    /// # Safety
    ///
    /// The other warps call it, between two barriers. No copy to the rings is under way.
    #[inline(always)]
    pub(super) unsafe fn clear_bitmap(&self, kept: u32, bitmap: &mut Region<u32>) {
        let words = bitmap.get_mut().slice(0, self.bitmap_words(kept));
        strided(4 * (thread_index() - WARP), words.len(), 4 * (THREADS - WARP))
            .for_each(|at| words.store16(at, Vec16([0; 4])));
    }

    /// Each block writes its selected keys.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, with the splitter that has decided.
    #[inline(always)]
    pub(super) unsafe fn write_ascending(
        &self,
        splitter: Splitter,
        Memory { bound, counts, undecided, list, slots, .. }: &mut Memory,
    ) {
        let (first_index, keys) = self.own_keys();
        let words = self.bitmap_words(splitter.kept);
        let bitmap = Bitmap {
            words: slots.bitmap.get_mut().slice(0, words),
            before_word: slots.before_word.get_mut().slice(0, words),
            before_chunk: counts.before_chunk.get_mut(),
        };
        let decided = Decided { splitter, filter: &bound.filter, candidates: &slots.candidates };
        let (list, ahead) = self.list_selected(decided, bitmap, counts, undecided, list);

        begin_stage!("order");
        let first = self.load_listed(list, thread_index());
        if bitmap.is_there() {
            bitmap.add_up::<THREADS>();
            block::sync();
            self.write_list(list, first, |index| ahead + bitmap.rank(index.wrapping_sub(first_index)));
        } else {
            let order = IndexOrder::<THREADS>::new(&mut slots.ordering, list.len(), keys - 1);
            order.clear();
            block::sync();
            order.group(|place| list.load(place).wrapping_sub(first_index));
            self.write_list(list, first, |index| ahead + order.rank(index.wrapping_sub(first_index)));
        }
    }

    /// Lists the indices of this block's selected keys in any order, and sets their bits. Also returns how
    /// many the blocks of a lower rank select.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, with the splitter that has decided.
    #[inline(always)]
    unsafe fn list_selected(
        &self,
        decided: Decided<'_>,
        bitmap: Bitmap,
        counts: &mut Counts,
        undecided: &mut Region<u64>,
        list: &mut Region<u32>,
    ) -> (Shared<u32>, u32) {
        begin_stage!("list");
        let group = self.group();
        let (first_index, keys) = self.own_keys();
        let (splitter, list) = (decided.splitter, list.get_mut());
        self.each_batch::<AT_ONCE>(decided, |batch| {
            let places = places(batch, &mut counts.listed);
            for nth in 0..AT_ONCE {
                if batch[nth].is_better {
                    list.store(places[nth], batch[nth].index);
                }
            }
            if bitmap.is_there() {
                batch
                    .into_iter()
                    .for_each(|one| bitmap.set_if(one.index.wrapping_sub(first_index), one.is_better));
            }
            self.each_within(decided, batch, &mut counts.sent, |place, item| {
                group.send_to_all(undecided, place, item)
            });
        });
        group.sync();
        // Every block ranks all items of the splitter, which spares a barrier of the cluster.
        each_winner::<THREADS>(undecided.get(), splitter.count, splitter.wanted, |item| {
            let index = self.row.preference().index_of(item.preference);
            if !IN_CLUSTER || index.wrapping_sub(first_index) < keys {
                let place = take_places(&mut counts.listed, 1);
                // If lengths have changed, a split row may have an item twice, and so more winners than
                // places.
                if IN_CLUSTER || place < list.len() {
                    list.store(place, index);
                    if bitmap.is_there() {
                        bitmap.set_if(index.wrapping_sub(first_index), true);
                    }
                }
            } else if (index as i32) < first_index as i32 {
                counts.won_ahead.get_mut().add(0, 1);
            }
        });
        block::sync();
        let ahead = if IN_CLUSTER { splitter.better_ahead + counts.won_ahead.get().load(0) } else { 0 };
        (list.slice(0, counts.listed.get().load(0).min(list.len())), ahead)
    }

    /// The items from `place` on of a `list`. Beyond its end the last one is loaded again.
    #[inline(always)]
    fn load_listed(&self, list: Shared<u32>, place: u32) -> Listed {
        let map = self.row.map();
        let indices = [place, place + THREADS]
            .map(|at| list.load_below(at.min(list.len().wrapping_sub(1)), place, list.len(), 0));
        Listed { place, indices, entries: indices.map(|index| map.entry_of(index)) }
    }

    /// Writes this thread's items of a `list`, from its `first` ones on, at the places of their indices.
    #[inline(always)]
    fn write_list(&self, list: Shared<u32>, first: Listed, place_of: impl Fn(u32) -> u32) {
        begin_stage!("write");
        let map = self.row.map();
        // What the other outputs need would take more uniform registers than there are.
        let mut row = self.row;
        row.parameter = row.parameter.in_each_lane();
        let mut listed = first;
        while listed.place < list.len() {
            let items: [Item; 2] = from_fn(|nth| Item {
                nth: place_of(listed.indices[nth]),
                index: listed.indices[nth],
                key: LOST_KEY,
                is_there: nth == 0 || listed.place + THREADS < list.len(),
            });
            let translated = from_fn(|nth| map.translated(listed.indices[nth], listed.entries[nth]));
            row.output().write_each(items, translated);
            if listed.place + 2 * THREADS >= list.len() {
                return;
            }
            listed = self.load_listed(list, listed.place + 2 * THREADS);
        }
    }
}
