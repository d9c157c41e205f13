//! Selects from a few short columns inside the launch that [writes](super::write_items) their items.
//! Transposing the columns and selecting from the copy would take two more launches.
//!
//! A block fully sorts its columns, side by side in shared memory. Each column has two elements per thread,
//! so a step of the bitonic sort is one compare-and-swap for each thread.

use crate::arch::thread::{self, WARP};
use crate::arch::{block, opaque, warp};
use crate::primitives::items::Items;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::ties::Preference;
use cluster_topk_abi::key_order::Magnitude;
use cluster_topk_abi::params::{Flags, WriteParams};

/// The places of this thread's segment in shared memory.
#[derive(Clone, Copy)]
pub(super) struct Column<W> {
    items: Items<W>,
    first: u32,
    /// A power of two.
    places: u32,
}

impl<W: OrderedKey> Column<W> {
    /// # Safety
    ///
    /// It is used only in a launch that [`sorts`](WriteParams::sorts).
    #[inline(always)]
    pub(super) unsafe fn of_thread(params: &WriteParams) -> Self {
        let places = 2u32.wrapping_shl(params.threads_log2);
        let in_block = thread::index() & (1u32.wrapping_shl(params.side_by_side_log2) - 1);
        let items = Items::carve(0, 8 * WriteParams::SORTED_PLACES, WriteParams::SORTED_PLACES);
        Self { items, first: in_block * places, places }
    }

    /// The index of item `nth` of the output row, after [`select`](Self::select).
    #[inline(always)]
    pub(super) fn index(self, nth: u32) -> u32 {
        self.items.index(self.first + nth)
    }

    /// Brings the selected items of the segment to the front, in the order of the output. This is thread
    /// `own` of the segment.
    ///
    /// # Safety
    ///
    /// The whole block calls it together, in a launch that [`sorts`](WriteParams::sorts).
    #[inline(always)]
    pub(super) unsafe fn select<K: Key<Ordered = W>>(
        self,
        segment: &Segment<'_, K>,
        magnitude: Magnitude,
        own: u32,
    ) {
        let (params, len) = (segment.params, segment.len());
        let preference = Preference::of(params.flags, len);
        let own_places = [own, own + self.places / 2];
        let mut keys = [K::ZERO; 2];
        if len > 0 {
            keys = own_places.map(|index| segment.keys.load(segment.range.element(index.min(len - 1))));
        }
        for (&index, &key) in own_places.iter().zip(&keys) {
            let ordered = KeyOrder::<K>::of(params).ordered(magnitude.apply(key));
            // A place without a key follows even the worst key, by its index.
            let (ordered, rank) =
                if index < len { (ordered, preference.of_index(index)) } else { (W::WORST, index) };
            self.items.set(self.first + index, ordered, rank);
        }
        self.sort_all();

        let by_index = params.flags.contains(Flags::BY_INDEX);
        if !by_index && !preference.is_reversed() {
            return;
        }
        // Equal keys are written by ascending index, whichever were preferred.
        for &nth in &own_places {
            let at = self.first + nth;
            if nth < segment.selected() {
                let ordered = if by_index { W::BEST } else { self.items.ordered(at) };
                self.items.set(at, ordered, preference.index_of(self.items.index(at)));
            } else {
                self.items.set(at, W::WORST, self.places);
            }
        }
        self.sort_all();
    }

    /// Sorts each column of the block: the network of [`sort`](crate::primitives::sort::sort), which ends
    /// when its runs are columns.
    ///
    /// # Safety
    ///
    /// The whole block calls it together.
    #[inline(always)]
    unsafe fn sort_all(self) {
        // The exchange of this thread within two halves of `half` items. Its places differ in `bits`.
        let exchange = |half: u32, bits: u32| {
            // Wide items have two addresses each. Those of all steps, computed ahead, would be spilled.
            let own = if W::BYTES == 8 { opaque(thread::index()) } else { thread::index() };
            let low = own + (own & !(half - 1));
            self.items.exchange(low, low ^ bits);
        };
        // Up to halves of 32 items a warp's exchanges stay within the same 64 items.
        let wait = |half: u32| if half > WARP { block::sync() } else { warp::sync(warp::ALL) };
        block::sync();
        let mut run = 1;
        while run < self.places {
            wait(run);
            exchange(run, 2 * run - 1);
            // A constant trip count unrolls the loop, and no step waits for its addresses.
            for half_log2 in (0..const { WriteParams::THREADS.ilog2() }).rev() {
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
