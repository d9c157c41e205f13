//! The last step for a long row whose items are written in index order. Each block has read a contiguous part
//! of the row, so it orders its own items, and writes them after the items of the blocks of lower rank.
//!
//! Usually the block has a bitmap with one bit per key, and an item's rank in index order is the number of
//! set bits before its own bit. If the block has too many keys or candidates for the bitmap, it uses an
//! [`IndexSorter`] instead.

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

/// The number of words in a *chunk* of the bitmap, which one warp scans at a time. It is unrelated to the
/// chunks in which the row is streamed.
const BITMAP_CHUNK_WORDS: u32 = 4 * WARP_SIZE;

/// One bit for each key in a block's part of the row, which is set if the key is selected.
#[derive(Clone, Copy)]
struct SelectionBitmap {
    /// The bits, padded to whole [chunks](BITMAP_CHUNK_WORDS). Empty if the block has no bitmap.
    words: Shared<u32>,
    /// For each word, the number of set bits that precede it within its chunk.
    word_prefix: Shared<u32>,
    /// For each chunk, the number of set bits in the chunks before it. This is cleared together with the
    /// counters.
    chunk_prefix: Shared<u32>,
}

impl SelectionBitmap {
    #[inline(always)]
    fn is_available(self) -> bool {
        !self.words.is_empty()
    }

    /// Sets the bit of the block's key at `offset` if `is_selected`, without a branch. No bit is set twice,
    /// so an atomic addition acts as an OR.
    #[inline(always)]
    fn set_if(self, offset: u32, is_selected: bool) {
        // An unselected key adds 0, to a different word in each lane.
        let word = select_unpredictable(is_selected, offset / 32, lane());
        self.words.add(word, u32::from(is_selected) << (offset % 32));
    }

    /// Computes `word_prefix` and `chunk_prefix` from the bits.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, between two barriers.
    #[inline(always)]
    unsafe fn compute_prefixes<const THREADS: u32>(self) {
        for chunk in
            strided(thread_index() / WARP_SIZE, self.words.len() / BITMAP_CHUNK_WORDS, THREADS / WARP_SIZE)
        {
            let first_word = chunk * BITMAP_CHUNK_WORDS + 4 * lane();
            let counts = self.words.load16(first_word).0.map(u32::count_ones);
            let lane_total = counts.iter().sum();
            let inclusive_sum = warp_inclusive_sum(lane_total);
            let mut running_sum = inclusive_sum - lane_total;
            let prefixes = counts.map(|count| {
                running_sum += count;
                running_sum - count
            });
            self.word_prefix.store16(first_word, Vec16(prefixes));
            let chunk_total = warp::shuffle(warp::FULL_MASK, inclusive_sum, WARP_SIZE - 1);
            // Add this chunk's total to the prefixes of all later chunks. Lane `i` handles chunk `i`.
            self.chunk_prefix.add(lane(), if lane() > chunk { chunk_total } else { 0 });
        }
    }

    /// Returns the number of set bits before the bit of the block's key at `offset`.
    #[inline(always)]
    fn rank(self, offset: u32) -> u32 {
        let word = offset / 32;
        let in_word = self.words.load(word) & !(u32::MAX << (offset % 32));
        self.chunk_prefix.load(word / BITMAP_CHUNK_WORDS) + self.word_prefix.load(word) + in_word.count_ones()
    }
}

/// Two items that are `THREADS` slots apart in the block's list of selected indices. The loads of their page
/// entries may still be in flight.
#[derive(Clone, Copy)]
struct LongRowItemPair {
    first_slot: u32,
    indices: [u32; 2],
    page_entries: [u32; 2],
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Returns the number of words in the block's bitmap. The result is 0 if the block has too many keys for
    /// a bitmap, or so many candidates that they overlap the bitmap's memory.
    #[inline(always)]
    fn bitmap_word_count(&self, candidate_count: u32) -> u32 {
        let long_params = &self.row.fast_params.long_rows;
        let key_count = self.block_key_span().1;
        let fits =
            (key_count <= long_params.bitmap_capacity) & (candidate_count <= long_params.candidate_capacity);
        (if fits { key_count } else { 0 }).div_ceil(32 * BITMAP_CHUNK_WORDS) * BITMAP_CHUNK_WORDS
    }

    /// Clears the bitmap of a block that has `candidate_count` candidates. The first warp does not take part,
    /// so that it can search for the splitter in the meantime.
    ///
    /// # Safety
    ///
    /// All threads except those of the first warp must call this, between two barriers. No copy to the rings
    /// may be in flight.
    #[inline(always)]
    pub(super) unsafe fn clear_bitmap(&self, candidate_count: u32, bitmap: &mut SharedRegion<u32>) {
        let words = bitmap.get_mut().slice(0, self.bitmap_word_count(candidate_count));
        strided(4 * (thread_index() - WARP_SIZE), words.len(), 4 * (THREADS - WARP_SIZE))
            .for_each(|offset| words.store16(offset, Vec16([0; 4])));
    }

    /// Ranks the candidates in the splitter, and writes this block's selected keys in index order.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, with the splitter of [`READY_TO_RANK`].
    ///
    /// [`READY_TO_RANK`]: super::pass_outcome::PassOutcome::READY_TO_RANK
    #[inline(always)]
    pub(super) unsafe fn write_ascending(
        &self,
        splitter: LongRowSplitter,
        LongRowMemory { bound, counts, splitter_items, list, slots, .. }: &mut LongRowMemory,
    ) {
        let (first_index, key_count) = self.block_key_span();
        let word_count = self.bitmap_word_count(splitter.block_candidate_count);
        let bitmap = SelectionBitmap {
            words: slots.bitmap.get_mut().slice(0, word_count),
            word_prefix: slots.bitmap_word_prefix.get_mut().slice(0, word_count),
            chunk_prefix: counts.bitmap_chunk_prefix.get_mut(),
        };
        let selection = LongRowSelection { splitter, filter: &bound.filter, candidates: &slots.candidates };
        let (list, first_output_slot) = self.list_selected(selection, bitmap, counts, splitter_items, list);

        begin_stage!("order");
        // Start loading the first page entries, so that the loads overlap with the ordering.
        let first_pair = self.load_item_pair(list, thread_index());
        if bitmap.is_available() {
            bitmap.compute_prefixes::<THREADS>();
            block::sync();
            self.write_list(list, first_pair, |index| {
                first_output_slot + bitmap.rank(index.wrapping_sub(first_index))
            });
        } else {
            // The sorter works on offsets within the block's part of the row, so the largest is
            // `key_count - 1`.
            let sorter = IndexSorter::<THREADS>::new(&mut slots.sort_memory, list.len(), key_count - 1);
            sorter.clear();
            block::sync();
            sorter.group_by_bucket(|slot| list.load(slot).wrapping_sub(first_index));
            self.write_list(list, first_pair, |index| {
                first_output_slot + sorter.rank(index.wrapping_sub(first_index))
            });
        }
    }

    /// Lists the indices of this block's selected keys in any order, and sets their bits in `bitmap` if it is
    /// available. Returns the filled part of the list, and the number of keys that the blocks of lower rank
    /// select.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, and `selection` must hold the final splitter.
    #[inline(always)]
    unsafe fn list_selected(
        &self,
        selection: LongRowSelection<'_>,
        bitmap: SelectionBitmap,
        counts: &mut LongRowCounts,
        splitter_items: &mut SharedRegion<u64>,
        list: &mut SharedRegion<u32>,
    ) -> (Shared<u32>, u32) {
        begin_stage!("list");
        let group = self.group();
        let (first_index, key_count) = self.block_key_span();
        let (splitter, list) = (selection.splitter, list.get_mut());
        self.for_each_batch::<BATCH_SIZE>(selection, |batch| {
            let better_slots = reserve_better_slots(batch, &mut counts.listed_count);
            for i in 0..BATCH_SIZE {
                if batch[i].is_better {
                    list.store(better_slots[i], batch[i].index);
                }
            }
            if bitmap.is_available() {
                batch.into_iter().for_each(|candidate| {
                    bitmap.set_if(candidate.index.wrapping_sub(first_index), candidate.is_better)
                });
            }
            self.for_each_in_splitter(selection, batch, &mut counts.sent_count, |slot, item| {
                group.send_to_all(splitter_items, slot, item)
            });
        });
        group.sync();
        // Every block ranks all items in the splitter, which saves a cluster barrier.
        for_each_winner::<THREADS>(splitter_items.get(), splitter.count, splitter.needed, |item| {
            let index = self.row.preference().index_of(item.preference);
            if !IN_CLUSTER || index.wrapping_sub(first_index) < key_count {
                let slot = reserve_slots(&mut counts.listed_count, 1);
                // If the lengths have changed during the launch, the slab of a split row may contain an item
                // twice, and then there can be more winners than the list has room for.
                if IN_CLUSTER || slot < list.len() {
                    list.store(slot, index);
                    if bitmap.is_available() {
                        bitmap.set_if(index.wrapping_sub(first_index), true);
                    }
                }
            } else if (index as i32) < first_index as i32 {
                // The winner belongs to a block of lower rank. The comparison is signed, because
                // `first_index` can be a wrapped negative number.
                counts.winners_in_earlier_blocks.get_mut().add(0, 1);
            }
        });
        block::sync();
        let first_output_slot = if IN_CLUSTER {
            splitter.better_in_earlier_blocks + counts.winners_in_earlier_blocks.get().load(0)
        } else {
            0
        };
        (list.slice(0, counts.listed_count.get().load(0).min(list.len())), first_output_slot)
    }

    /// Loads the items in slots `first_slot` and `first_slot + THREADS` of `list`, and starts loading their
    /// page entries. If only the second slot is past the end of the list, the last item is loaded in its
    /// place. If both are, nothing is loaded from the list, and both indices are 0.
    #[inline(always)]
    fn load_item_pair(&self, list: Shared<u32>, first_slot: u32) -> LongRowItemPair {
        let map = self.row.index_map();
        let indices = [first_slot, first_slot + THREADS]
            .map(|slot| list.load_if_below(slot.min(list.len().wrapping_sub(1)), first_slot, list.len(), 0));
        LongRowItemPair {
            first_slot,
            indices,
            page_entries: indices.map(|index| map.load_entry_for_index(index)),
        }
    }

    /// Writes this thread's items of `list`, starting with `first_pair`. `output_slot_of` maps an item's
    /// index to its slot in the output row.
    #[inline(always)]
    fn write_list(
        &self,
        list: Shared<u32>,
        first_pair: LongRowItemPair,
        output_slot_of: impl Fn(u32) -> u32,
    ) {
        begin_stage!("write");
        let map = self.row.index_map();
        // The assembler would load the parameters of all outputs into uniform registers before the loop, and
        // there are too few of those. `non_uniform` makes it load each parameter where it is used.
        let mut row = self.row;
        row.parameter = row.parameter.non_uniform();
        let mut pair = first_pair;
        while pair.first_slot < list.len() {
            let items: [FastOutputItem; 2] = from_fn(|i| FastOutputItem {
                slot: output_slot_of(pair.indices[i]),
                index: pair.indices[i],
                // The list holds only indices.
                key: KEY_TO_RELOAD,
                is_valid: i == 0 || pair.first_slot + THREADS < list.len(),
            });
            let translated = from_fn(|i| map.translate(pair.indices[i], pair.page_entries[i]));
            row.output().write_batch(items, translated);
            if pair.first_slot + 2 * THREADS >= list.len() {
                return;
            }
            pair = self.load_item_pair(list, pair.first_slot + 2 * THREADS);
        }
    }
}
