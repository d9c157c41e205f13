//! Selects from a few short *columns*, which are segments that are interleaved in memory, inside the launch
//! that [writes](super::write_items) their items. Transposing the columns and selecting from the copy would
//! take two more launches.
//!
//! A block fully sorts its columns, side by side in shared memory. A *slot* of that memory holds one key and
//! its index. Each column has two slots for each of its threads, so a step of the bitonic sort is one
//! compare-and-swap for each thread.

use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{block, opaque, warp};
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::ties::TiePreference;
use cluster_topk_abi::key_order::Magnitude;
use cluster_topk_abi::params::{Flags, WriteItemsParams};

/// The slots in shared memory in which this thread's column (segment) is sorted.
#[derive(Clone, Copy)]
pub(super) struct ShortColumn<W> {
    /// The slots of all columns of the block.
    items: SharedItems<W>,
    /// The slot in `items` at which this thread's column starts.
    first_slot: u32,
    /// The number of slots per column, which is a power of two.
    slot_count: u32,
}

impl<W: OrderedKey> ShortColumn<W> {
    /// Returns the slots of this thread's column.
    ///
    /// # Safety
    ///
    /// The result may be used only in a launch with [`sorts_in_block`](WriteItemsParams::sorts_in_block) set,
    /// because other launches do not provide the shared memory.
    #[inline(always)]
    pub(super) unsafe fn for_thread(params: &WriteItemsParams) -> Self {
        // A column has two slots per thread. Consecutive threads take consecutive columns.
        let slot_count = 2u32.wrapping_shl(params.threads_log2);
        let column_in_block = thread::index() & (1u32.wrapping_shl(params.interleaved_segments_log2) - 1);
        // Each item takes 8 bytes from byte 0 on. For 64-bit keys, a separate array of indices follows.
        let items = SharedItems::carve(0, 8 * WriteItemsParams::SORT_SLOTS, WriteItemsParams::SORT_SLOTS);
        Self { items, first_slot: column_in_block * slot_count, slot_count }
    }

    /// Returns the index within the column of the item that belongs at `offset` in the output row.
    /// [`select`](Self::select) must have run.
    #[inline(always)]
    pub(super) fn selected_index(self, offset: u32) -> u32 {
        self.items.index(self.first_slot + offset)
    }

    /// Loads and sorts the column, so that its first slots hold the selected items in output order.
    /// `thread_rank` is this thread's rank among the threads of the column.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together, in a launch with
    /// [`sorts_in_block`](WriteItemsParams::sorts_in_block) set.
    #[inline(always)]
    pub(super) unsafe fn select<K: Key<Ordered = W>>(
        self,
        segment: &Segment<'_, K>,
        magnitude: Magnitude,
        thread_rank: u32,
    ) {
        let (params, len) = (segment.params, segment.len());
        // The preference maps an index to a tie-breaker, such that the preferred tie has the smaller value.
        let preference = TiePreference::from_flags(params.flags, len);
        let thread_slots = [thread_rank, thread_rank + self.slot_count / 2];
        let mut keys = [K::ZERO; 2];
        if len > 0 {
            keys = thread_slots.map(|index| segment.keys.load(segment.range.element(index.min(len - 1))));
        }
        for (&index, &key) in thread_slots.iter().zip(&keys) {
            let ordered = KeyOrder::<K>::from_params(params).ordered(magnitude.apply(key));
            // An unused slot must sort after every real key. If a real key is also `WORST`, the slot's
            // tie-breaker is larger, because it is at least `len`.
            let (ordered, tie_breaker) =
                if index < len { (ordered, preference.for_index(index)) } else { (W::WORST, index) };
            self.items.set(self.first_slot + index, ordered, tie_breaker);
        }
        self.sort_columns();

        let by_index = params.flags.contains(Flags::BY_INDEX);
        // Unless the preference is reversed, each tie-breaker is the key's index, so output by key is
        // finished.
        if !by_index && !preference.is_reversed() {
            return;
        }
        // Sort the selected items again, with their indices as tie-breakers, because the output lists equal
        // keys by ascending index even if the selection preferred larger indices. For output in index order,
        // all keys are replaced with the same value, so that only the indices matter.
        for &offset in &thread_slots {
            let slot = self.first_slot + offset;
            if offset < segment.selected_count() {
                let ordered = if by_index { W::BEST } else { self.items.ordered(slot) };
                self.items.set(slot, ordered, preference.index_of(self.items.index(slot)));
            } else {
                // An item that was not selected must sort after all selected ones.
                self.items.set(slot, W::WORST, self.slot_count);
            }
        }
        self.sort_columns();
    }

    /// Sorts all columns of the block. It runs the network of
    /// [`bitonic_sort`](crate::primitives::sort::bitonic_sort) over all slots, but stops when the sorted runs
    /// are one column long.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together.
    #[inline(always)]
    unsafe fn sort_columns(self) {
        // Performs this thread's compare-and-swap between a pair of adjacent ranges of `half` slots. It
        // compares slot `low` of the lower range with slot `low ^ xor_mask` of the upper range.
        let exchange = |half: u32, xor_mask: u32| {
            // An item with a 64-bit key is stored in two arrays, so it needs two addresses. Without `opaque`,
            // the compiler would compute the addresses of all steps in advance, and run out of registers.
            let thread_index = if W::BYTES == 8 { opaque(thread::index()) } else { thread::index() };
            // Double the bits from `half` upwards, so that the threads skip the upper range of each pair.
            let low = thread_index + (thread_index & !(half - 1));
            self.items.compare_and_swap(low, low ^ xor_mask);
        };
        // While `half` is at most 32, each warp works within its own 64 slots, so a warp barrier is enough.
        let sync_for_step =
            |half: u32| if half > WARP_SIZE { block::sync() } else { warp::sync(warp::FULL_MASK) };
        block::sync();
        let mut run_len = 1;
        while run_len < self.slot_count {
            sync_for_step(run_len);
            // The first step of a merge compares each slot with its mirror image in the next run.
            exchange(run_len, 2 * run_len - 1);
            // The constant trip count lets the compiler unroll the loop, so no step waits for its addresses.
            for half_log2 in (0..const { WriteItemsParams::THREADS.ilog2() }).rev() {
                let half = 1 << half_log2;
                if half < run_len {
                    // The barrier must cover the previous step, whose ranges were twice as long.
                    sync_for_step(2 * half);
                    exchange(half, half);
                }
            }
            run_len *= 2;
        }
        block::sync();
    }
}
