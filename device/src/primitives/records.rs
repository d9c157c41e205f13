//! Arrays of items in global memory, which blocks pass to each other through the workspace.

use super::items::SharedItems;
use super::ordered_key::OrderedKey;
use crate::arch::global::Global;
use crate::arch::thread;
use cluster_topk_abi::policy::SortWorkspace;

/// An array of *records*, which are items (ordered keys with their indices) that are stored in global memory.
#[derive(Clone, Copy, Debug)]
pub struct GlobalRecords<W> {
    /// One word per record. It holds either a 32-bit ordered key in the high half and the index in the low
    /// half, or a 64-bit ordered key.
    words: Global<u64>,
    /// The indices, which are stored separately only for 64-bit ordered keys.
    indices: Global<u32>,
    marker: core::marker::PhantomData<W>,
}

impl<W: OrderedKey> GlobalRecords<W> {
    /// Returns the records in one half of a row of the [`SortWorkspace`]. The row starts at `address`, and
    /// its two halves form a double buffer. `half` is 0 or 1, and each half holds `capacity` records.
    ///
    /// # Safety
    ///
    /// The half must be in this GPU's memory, and nothing else may use it while the kernel runs. `address`
    /// must be a multiple of 16.
    #[inline(always)]
    pub unsafe fn from_workspace_half(address: u64, capacity: u32, half: u32) -> Self {
        let address =
            address.wrapping_add(u64::from(half).wrapping_mul(SortWorkspace::half_bytes(W::BYTES, capacity)));
        let words = Global::new(address, capacity.into());
        let indices_address = address.wrapping_add(8 * u64::from(capacity));
        // SAFETY: for 64-bit ordered keys, the half includes the indices. For 32-bit ordered keys, this
        // handle is never used.
        let indices = unsafe { Global::new(indices_address, capacity.into()) };
        Self { words, indices, marker: core::marker::PhantomData }
    }

    /// Stores a record at `position`.
    #[inline(always)]
    pub fn set(self, position: u32, ordered: W, index: u32) {
        let word = if W::BYTES == 4 { ordered.widen() << 32 | u64::from(index) } else { ordered.widen() };
        self.words.store(position.into(), word);
        if W::BYTES != 4 {
            self.indices.store(position.into(), index);
        }
    }

    /// Loads the ordered key and the index of the record at `position`.
    #[inline(always)]
    pub fn get(self, position: u32) -> (W, u32) {
        let word = self.words.load(position.into());
        let index = if W::BYTES == 4 { word as u32 } else { self.indices.load(position.into()) };
        (W::truncate(if W::BYTES == 4 { word >> 32 } else { word }), index)
    }

    /// Copies this thread's portion of the first `count` records to the same positions in `destination`. The
    /// block's `threads` threads together copy all of them.
    ///
    /// Returns the minimum and the maximum of the ordered keys that this thread has loaded, which may include
    /// the last record's key as well as those that it has copied. A thread that copies nothing returns
    /// `(W::WORST, W::BEST)`.
    #[inline(always)]
    pub fn copy_to(self, destination: SharedItems<W, u32>, count: u32, threads: u32) -> (W, W) {
        let (mut position, mut min_key, mut max_key) = (thread::index(), W::WORST, W::BEST);
        while position < count {
            // Positions past the end load the last record again. The loads then need no branches, so they are
            // all in flight at the same time.
            let mut batch = [(W::WORST, 0); 8];
            for (i, record) in batch.iter_mut().enumerate() {
                *record = self.get((position + i as u32 * threads).min(count - 1));
            }
            for (ordered, index) in &batch {
                if position < count {
                    destination.set(position, *ordered, *index);
                }
                (min_key, max_key) = (min_key.min(*ordered), max_key.max(*ordered));
                position += threads;
            }
        }
        (min_key, max_key)
    }
}
