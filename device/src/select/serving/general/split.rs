//! The candidates of a [split row](super::super::split). Its slab has their ordered keys and preferences.

use super::super::Outcome;
use super::super::memory::{Note, SplitNotes};
use super::super::split::{NOT_LAST, halves_of, hand_over, has_room, ordered_entry, slab};
use super::buckets::Buckets;
use super::candidates::Counter;
use super::memory::{Bound, Counts};
use super::{Row, thread_index};
use crate::arch::block;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::primitives::strided;
use core::array::from_fn;
use core::ops::ControlFlow;

/// The entries that a thread loads at a time.
const AT_ONCE: usize = 8;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<'_, K, THREADS, IN_CLUSTER> {
    /// Hands over this block's candidates. Only the last block continues, and only if it has then kept and
    /// counted those of all, as if it had filtered alone.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, after the filter of a split row.
    #[inline(always)]
    pub(super) unsafe fn hand_over(
        &self,
        notes: &mut SplitNotes,
        bound: &Bound,
        region: &mut Region<u32>,
        counts: &mut Counts,
    ) -> ControlFlow<Outcome> {
        let (plan, parts) = (&self.params.plan, self.split.size);
        block::sync();
        let kept = counts.kept.get().load(0);
        let mut trouble = Outcome::PART_IN_TROUBLE;
        if has_room(plan, parts, kept) {
            let slots = region.get();
            let entry = |at| ordered_entry(slots.load(at), slots.load(plan.capacity + at));
            let all = hand_over::<THREADS>(&self.params, parts, notes, counts, [kept; 2], entry);
            if all == NOT_LAST {
                return ControlFlow::Break(Outcome::DONE);
            }
            if all <= plan.slab {
                self.afresh().take_over(all, notes, &bound.buckets, region, &mut counts.histogram);
                return ControlFlow::Continue(());
            }
            trouble = Outcome::SLAB_IN_TROUBLE;
        }
        if thread_index() == 0 {
            notes.trouble.store(self.afresh().trouble(bound));
        }
        ControlFlow::Break(trouble)
    }

    /// Copies the `all` candidates of the slab to the slots, and counts them.
    ///
    /// # Safety
    ///
    /// All threads of the last block of a split row call it.
    #[inline(always)]
    unsafe fn take_over(
        &self,
        all: u32,
        notes: &SplitNotes,
        buckets: &Note<Buckets>,
        slots: &mut Region<u32>,
        histogram: &mut Region<u32>,
    ) {
        let slots = slots.get_mut();
        let slab = slab(&self.params, self.split.size, notes);
        let counter = Counter::new(buckets, histogram);
        for first in strided(thread_index(), all, AT_ONCE as u32 * THREADS) {
            let places: [u32; AT_ONCE] = from_fn(|nth| first + nth as u32 * THREADS);
            let entries = places.map(|at| slab.load_once_below(at.into(), at, all, 0));
            for nth in 0..AT_ONCE {
                if places[nth] < all {
                    let (ordered, preference, _) = halves_of(entries[nth]);
                    slots.store(places[nth], ordered);
                    slots.store(self.params.plan.capacity + places[nth], preference);
                    counter.count(ordered);
                }
            }
        }
    }
}
