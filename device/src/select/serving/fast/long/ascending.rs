//! The ascending form's end of the path for long rows. Each block has read adjacent keys, so it puts its own
//! items in order, and writes them behind those of the blocks of a lower rank.
//!
//! Mostly a bitmap has a bit for each of its keys, and an item's place is the number of bits before its own.
//! With more keys than that holds it takes an [`IndexSorter`].

use super::super::output::{FastOutputItem, KEY_TO_RELOAD};
use super::LongRow;
use super::batch::{BATCH_SIZE, LongRowSelection, reserve_better_slots};
use super::memory::{LongRowCounts, LongRowMemory};
use super::pass_outcome::LongRowSplitter;
use crate::arch::shared::Shared;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Vec16, begin_stage, block, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::{strided, warp_inclusive_sum};
use crate::select::serving::index_order::IndexSorter;
use crate::select::serving::non_uniform::reserve_slots;
use crate::select::serving::rank::for_each_winner;
use crate::select::serving::{lane, thread_index};
use core::array::from_fn;
use core::hint::select_unpredictable;

/// The words of a bitmap that a warp adds up at a time.
const BITMAP_CHUNK_WORDS: u32 = 4 * WARP_SIZE;

/// A bit for each key of a block.
#[derive(Clone, Copy)]
struct SelectionBitmap {
    /// Whole chunks.
    words: Shared<u32>,
    /// For each word, the bits of its chunk before it.
    word_prefix: Shared<u32>,
    /// For each chunk, the bits before it. They are cleared with the counters.
    chunk_prefix: Shared<u32>,
}

impl SelectionBitmap {
    #[inline(always)]
    fn is_available(self) -> bool {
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
    unsafe fn compute_prefixes<const THREADS: u32>(self) {
        for chunk in
            strided(thread_index() / WARP_SIZE, self.words.len() / BITMAP_CHUNK_WORDS, THREADS / WARP_SIZE)
        {
            let at = chunk * BITMAP_CHUNK_WORDS + 4 * lane();
            let counts = self.words.load16(at).0.map(u32::count_ones);
            let own = counts.iter().sum();
            let through = warp_inclusive_sum(own);
            let mut before = through - own;
            let befores = counts.map(|count| {
                before += count;
                before - count
            });
            self.word_prefix.store16(at, Vec16(befores));
            let of_chunk = warp::shuffle(warp::FULL_MASK, through, WARP_SIZE - 1);
            self.chunk_prefix.add(lane(), if lane() > chunk { of_chunk } else { 0 });
        }
    }

    /// The bits before that of `key`.
    #[inline(always)]
    fn rank(self, key: u32) -> u32 {
        let word = key / 32;
        let in_word = self.words.load(word) & !(u32::MAX << (key % 32));
        self.chunk_prefix.load(word / BITMAP_CHUNK_WORDS) + self.word_prefix.load(word) + in_word.count_ones()
    }
}

/// Two items of a list, `THREADS` places apart. The loads of their page entries may still be under way.
#[derive(Clone, Copy)]
struct LongRowItemPair {
    first_slot: u32,
    indices: [u32; 2],
    page_entries: [u32; 2],
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// The words of the bitmap. It has none if the block has too many keys, or so many candidates that they
    /// reach into its place.
    #[inline(always)]
    fn bitmap_word_count(&self, kept: u32) -> u32 {
        let long = &self.row.fast_params.long_rows;
        let keys = self.block_key_span().1;
        let fits = (keys <= long.bitmap_capacity) & (kept <= long.candidate_capacity);
        (if fits { keys } else { 0 }).div_ceil(32 * BITMAP_CHUNK_WORDS) * BITMAP_CHUNK_WORDS
    }

    /// Clears the bitmap of a block with so many candidates, while the first warp finds the splitter.
    ///
    /// # Safety
    ///
    /// The other warps call it, between two barriers. No copy to the rings is under way.
    #[inline(always)]
    pub(super) unsafe fn clear_bitmap(&self, kept: u32, bitmap: &mut SharedRegion<u32>) {
        let words = bitmap.get_mut().slice(0, self.bitmap_word_count(kept));
        strided(4 * (thread_index() - WARP_SIZE), words.len(), 4 * (THREADS - WARP_SIZE))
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
        splitter: LongRowSplitter,
        LongRowMemory { bound, counts, splitter_items, list, slots, .. }: &mut LongRowMemory,
    ) {
        let (first_index, keys) = self.block_key_span();
        let words = self.bitmap_word_count(splitter.block_candidate_count);
        let bitmap = SelectionBitmap {
            words: slots.bitmap.get_mut().slice(0, words),
            word_prefix: slots.bitmap_word_prefix.get_mut().slice(0, words),
            chunk_prefix: counts.bitmap_chunk_prefix.get_mut(),
        };
        let decided = LongRowSelection { splitter, filter: &bound.filter, candidates: &slots.candidates };
        let (list, ahead) = self.list_selected(decided, bitmap, counts, splitter_items, list);

        begin_stage!("order");
        let first = self.load_item_pair(list, thread_index());
        if bitmap.is_available() {
            bitmap.compute_prefixes::<THREADS>();
            block::sync();
            self.write_list(list, first, |index| ahead + bitmap.rank(index.wrapping_sub(first_index)));
        } else {
            let order = IndexSorter::<THREADS>::new(&mut slots.sort_memory, list.len(), keys - 1);
            order.clear();
            block::sync();
            order.group_by_bucket(|place| list.load(place).wrapping_sub(first_index));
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
        decided: LongRowSelection<'_>,
        bitmap: SelectionBitmap,
        counts: &mut LongRowCounts,
        undecided: &mut SharedRegion<u64>,
        list: &mut SharedRegion<u32>,
    ) -> (Shared<u32>, u32) {
        begin_stage!("list");
        let group = self.group();
        let (first_index, keys) = self.block_key_span();
        let (splitter, list) = (decided.splitter, list.get_mut());
        self.for_each_batch::<BATCH_SIZE>(decided, |batch| {
            let places = reserve_better_slots(batch, &mut counts.listed_count);
            for nth in 0..BATCH_SIZE {
                if batch[nth].is_better {
                    list.store(places[nth], batch[nth].index);
                }
            }
            if bitmap.is_available() {
                batch
                    .into_iter()
                    .for_each(|one| bitmap.set_if(one.index.wrapping_sub(first_index), one.is_better));
            }
            self.for_each_in_splitter(decided, batch, &mut counts.sent_count, |place, item| {
                group.send_to_all(undecided, place, item)
            });
        });
        group.sync();
        // Every block ranks all items of the splitter, which spares a barrier of the cluster.
        for_each_winner::<THREADS>(undecided.get(), splitter.count, splitter.needed, |item| {
            let index = self.row.preference().index_of(item.preference);
            if !IN_CLUSTER || index.wrapping_sub(first_index) < keys {
                let place = reserve_slots(&mut counts.listed_count, 1);
                // If lengths have changed, a split row may have an item twice, and so more winners than
                // places.
                if IN_CLUSTER || place < list.len() {
                    list.store(place, index);
                    if bitmap.is_available() {
                        bitmap.set_if(index.wrapping_sub(first_index), true);
                    }
                }
            } else if (index as i32) < first_index as i32 {
                counts.winners_in_earlier_blocks.get_mut().add(0, 1);
            }
        });
        block::sync();
        let ahead = if IN_CLUSTER {
            splitter.better_in_earlier_blocks + counts.winners_in_earlier_blocks.get().load(0)
        } else {
            0
        };
        (list.slice(0, counts.listed_count.get().load(0).min(list.len())), ahead)
    }

    /// The items from `place` on of a `list`. Beyond its end the last one is loaded again.
    #[inline(always)]
    fn load_item_pair(&self, list: Shared<u32>, first_slot: u32) -> LongRowItemPair {
        let map = self.row.index_map();
        let indices = [first_slot, first_slot + THREADS]
            .map(|at| list.load_if_below(at.min(list.len().wrapping_sub(1)), first_slot, list.len(), 0));
        LongRowItemPair {
            first_slot,
            indices,
            page_entries: indices.map(|index| map.load_entry_for_index(index)),
        }
    }

    /// Writes this thread's items of a `list`, from its `first` ones on, at the places of their indices.
    #[inline(always)]
    fn write_list(&self, list: Shared<u32>, first: LongRowItemPair, place_of: impl Fn(u32) -> u32) {
        begin_stage!("write");
        let map = self.row.index_map();
        // What the other outputs need would take more uniform registers than there are.
        let mut row = self.row;
        row.parameter = row.parameter.non_uniform();
        let mut listed = first;
        while listed.first_slot < list.len() {
            let items: [FastOutputItem; 2] = from_fn(|nth| FastOutputItem {
                slot: place_of(listed.indices[nth]),
                index: listed.indices[nth],
                key: KEY_TO_RELOAD,
                is_valid: nth == 0 || listed.first_slot + THREADS < list.len(),
            });
            let translated = from_fn(|nth| map.translate(listed.indices[nth], listed.page_entries[nth]));
            row.output().write_batch(items, translated);
            if listed.first_slot + 2 * THREADS >= list.len() {
                return;
            }
            listed = self.load_item_pair(list, listed.first_slot + 2 * THREADS);
        }
    }
}
