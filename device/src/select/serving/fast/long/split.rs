//! The candidates of a [split row](crate::select::serving::split). Its slab has their words.

use super::LongRow;
use super::batch::AT_ONCE;
use super::filter::{Buckets, Candidate, Filter};
use super::memory::Counts;
use crate::arch::global::Global;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::primitives::strided;
use crate::select::serving::memory::{Note, SplitNotes};
use crate::select::serving::split::{NOT_LAST, hand_over, slab};
use crate::select::serving::thread_index;
use core::array::from_fn;

/// Where the candidates of a split row are, once a block has handed over its own.
pub(super) enum Candidates {
    /// It is the last block, and has kept and counted them as if it had read the row alone.
    AllHere,
    /// It is not the last.
    Elsewhere,
    /// It is the last, but some block has met an obstacle, or they have found no room.
    Incomplete,
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Hands over this block's candidates.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, once they have kept the candidates of a split row.
    #[inline(always)]
    pub(super) unsafe fn hand_over(
        &self,
        notes: &SplitNotes,
        filter: &Note<Filter>,
        candidates: &mut Region<u64>,
        counts: &mut Counts,
    ) -> Candidates {
        let params = &self.row.parameter.get();
        let slab = slab(params, notes).cast::<u64>();
        let put = |from, to: u32| slab.store(to.into(), candidates.get().load(from));
        let all = hand_over::<THREADS>(params, self.reader.size, notes, counts, put);
        if all > params.plan.slab {
            return if all == NOT_LAST { Candidates::Elsewhere } else { Candidates::Incomplete };
        }
        self.take_over(slab, all, filter.load().buckets, candidates, counts);
        Candidates::AllHere
    }

    /// Copies the `all` candidates of the slab to the slots, and counts them.
    ///
    /// # Safety
    ///
    /// All threads of the last block of a split row call it.
    #[inline(always)]
    unsafe fn take_over(
        &self,
        slab: Global<u64>,
        all: u32,
        buckets: Buckets,
        candidates: &mut Region<u64>,
        counts: &mut Counts,
    ) {
        for first in strided(thread_index(), all, AT_ONCE as u32 * THREADS) {
            // Beyond the end the last one is loaded again: without a branch all loads are in flight together.
            let slots: [u32; AT_ONCE] = from_fn(|nth| first + nth as u32 * THREADS);
            let words = slots.map(|slot| slab.load_once(slot.min(all - 1).into()));
            for nth in 0..AT_ONCE {
                let Candidate { key, index } = Candidate::of_word(words[nth]);
                counts.count(buckets.bucket(key), slots[nth] < all);
                // If keys or lengths have changed, the slab may have anything.
                let candidate = Candidate { key, index: index.min(self.row.len - 1) };
                if slots[nth] < all {
                    candidates.get_mut().store(slots[nth], candidate.word());
                }
            }
        }
    }
}
