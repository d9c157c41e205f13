//! Selects from a few short columns inside the launch that [writes](super::write_items) their items.
//! Transposing the columns and selecting from the copy would take two more launches.
//!
//! A block fully sorts its columns, side by side in shared memory. Each column has two elements per thread,
//! so a step of the bitonic sort is one compare-and-swap for each thread.

use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{block, opaque, warp};
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::ties::TiePreference;
use cluster_topk_abi::key_order::Magnitude;
use cluster_topk_abi::params::{Flags, WriteItemsParams};

/// The places of this thread's segment in shared memory.
#[derive(Clone, Copy)]
pub(super) struct ShortColumn<W> {
    items: SharedItems<W>,
    first_slot: u32,
    /// A power of two.
    slot_count: u32,
}

impl<W: OrderedKey> ShortColumn<W> {
    /// # Safety
    ///
    /// It is used only in a launch that [`sorts`](WriteItemsParams::sorts).
    #[inline(always)]
    pub(super) unsafe fn for_thread(params: &WriteItemsParams) -> Self {
        let slot_count = 2u32.wrapping_shl(params.threads_log2);
        let in_block = thread::index() & (1u32.wrapping_shl(params.interleaved_segments_log2) - 1);
        let items = SharedItems::carve(0, 8 * WriteItemsParams::SORT_SLOTS, WriteItemsParams::SORT_SLOTS);
        Self { items, first_slot: in_block * slot_count, slot_count }
    }

    /// The index of item `nth` of the output row, after [`select`](Self::select).
    #[inline(always)]
    pub(super) fn selected_index(self, nth: u32) -> u32 {
        self.items.index(self.first_slot + nth)
    }

    /// Brings the selected items of the segment to the front, in the order of the output. This is thread
    /// `own` of the segment.
    ///
    /// # Safety
    ///
    /// The whole block calls it together, in a launch that [`sorts`](WriteItemsParams::sorts).
    #[inline(always)]
    pub(super) unsafe fn select<K: Key<Ordered = W>>(
        self,
        segment: &Segment<'_, K>,
        magnitude: Magnitude,
        own: u32,
    ) {
        let (params, len) = (segment.params, segment.len());
        let preference = TiePreference::from_flags(params.flags, len);
        let own_places = [own, own + self.slot_count / 2];
        let mut keys = [K::ZERO; 2];
        if len > 0 {
            keys = own_places.map(|index| segment.keys.load(segment.range.element(index.min(len - 1))));
        }
        for (&index, &key) in own_places.iter().zip(&keys) {
            let ordered = KeyOrder::<K>::from_params(params).ordered(magnitude.apply(key));
            // A place without a key follows even the worst key, by its index.
            let (ordered, rank) =
                if index < len { (ordered, preference.for_index(index)) } else { (W::WORST, index) };
            self.items.set(self.first_slot + index, ordered, rank);
        }
        self.sort_columns();

        let by_index = params.flags.contains(Flags::BY_INDEX);
        if !by_index && !preference.is_reversed() {
            return;
        }
        // Equal keys are written by ascending index, whichever were preferred.
        for &nth in &own_places {
            let at = self.first_slot + nth;
            if nth < segment.selected_count() {
                let ordered = if by_index { W::BEST } else { self.items.ordered(at) };
                self.items.set(at, ordered, preference.index_of(self.items.index(at)));
            } else {
                self.items.set(at, W::WORST, self.slot_count);
            }
        }
        self.sort_columns();
    }

    /// Sorts each column of the block: the network of [`sort`](crate::primitives::sort::sort), which ends
    /// when its runs are columns.
    ///
    /// # Safety
    ///
    /// The whole block calls it together.
    #[inline(always)]
    unsafe fn sort_columns(self) {
        // The exchange of this thread within two halves of `half` items. Its places differ in `bits`.
        let exchange = |half: u32, bits: u32| {
            // Wide items have two addresses each. Those of all steps, computed ahead, would be spilled.
            let own = if W::BYTES == 8 { opaque(thread::index()) } else { thread::index() };
            let low = own + (own & !(half - 1));
            self.items.compare_and_swap(low, low ^ bits);
        };
        // Up to halves of 32 items a warp's exchanges stay within the same 64 items.
        let wait = |half: u32| if half > WARP_SIZE { block::sync() } else { warp::sync(warp::FULL_MASK) };
        block::sync();
        let mut run = 1;
        while run < self.slot_count {
            wait(run);
            exchange(run, 2 * run - 1);
            // A constant trip count unrolls the loop, and no step waits for its addresses.
            for half_log2 in (0..const { WriteItemsParams::THREADS.ilog2() }).rev() {
                let half = 1 << half_log2;
                if half < run {
                    wait(2 * half);
                    exchange(half, half);
                }
            }
            run *= 2;
        }
        block::sync();
    }
}
