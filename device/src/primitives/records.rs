//! Items in global memory, which blocks hand to each other through the workspace.

use super::items::SharedItems;
use super::ordered_key::OrderedKey;
use crate::arch::global::Global;
use crate::arch::thread;
use cluster_topk_abi::policy::SortWorkspace;

/// An array of records in global memory, an ordered key and an index each.
#[derive(Clone, Copy, Debug)]
pub struct GlobalRecords<W> {
    /// An ordered key of 32 bits above its index, or one of 64 bits.
    words: Global<u64>,
    /// The indices of 64-bit ordered keys.
    indices: Global<u32>,
    marker: core::marker::PhantomData<W>,
}

impl<W: OrderedKey> GlobalRecords<W> {
    /// Half `half` of the row at `address` of a [`SortWorkspace`] with room for `items` records.
    ///
    /// # Safety
    ///
    /// The half lies in memory of this GPU that nobody else uses while the kernel runs, and `address` is a
    /// multiple of 16.
    #[inline(always)]
    pub unsafe fn from_workspace_half(address: u64, items: u32, half: u32) -> Self {
        let address =
            address.wrapping_add(u64::from(half).wrapping_mul(SortWorkspace::half_bytes(W::BYTES, items)));
        let words = Global::new(address, items.into());
        let apart = address.wrapping_add(8 * u64::from(items));
        // SAFETY: unused if ordered keys have 32 bits.
        let indices = unsafe { Global::new(apart, items.into()) };
        Self { words, indices, marker: core::marker::PhantomData }
    }

    /// Sets record `at`. Any thread.
    #[inline(always)]
    pub fn set(self, at: u32, ordered: W, index: u32) {
        let word = if W::BYTES == 4 { ordered.widen() << 32 | u64::from(index) } else { ordered.widen() };
        self.words.store(at.into(), word);
        if W::BYTES != 4 {
            self.indices.store(at.into(), index);
        }
    }

    /// The ordered key and the index of record `at`. Any thread.
    #[inline(always)]
    pub fn get(self, at: u32) -> (W, u32) {
        let word = self.words.load(at.into());
        let index = if W::BYTES == 4 { word as u32 } else { self.indices.load(at.into()) };
        (W::truncate(if W::BYTES == 4 { word >> 32 } else { word }), index)
    }

    /// Copies the first `count` records, each to the same position: the part of this thread of `threads`.
    /// Returns the limits between which their ordered keys lie.
    #[inline(always)]
    pub fn copy_to(self, to: SharedItems<W, u32>, count: u32, threads: u32) -> (W, W) {
        let (mut next, mut least, mut greatest) = (thread::index(), W::WORST, W::BEST);
        while next < count {
            // Beyond the end the last record is loaded again: without a branch all loads are in flight
            // together.
            let mut held = [(W::WORST, 0); 8];
            for (nth, record) in held.iter_mut().enumerate() {
                *record = self.get((next + nth as u32 * threads).min(count - 1));
            }
            for (ordered, index) in &held {
                if next < count {
                    to.set(next, *ordered, *index);
                }
                (least, greatest) = (least.min(*ordered), greatest.max(*ordered));
                next += threads;
            }
        }
        (least, greatest)
    }
}
