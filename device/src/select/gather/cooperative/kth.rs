//! Writes the k-th key, and the number of better keys.
//!
//! The k-th key is the worst of the selected items. Each block finds its own worst, and the last one to
//! arrive at a barrier finds the worst of these.

use super::Worker;
use super::steps::Gathered;
use crate::arch::{begin_stage, block, thread};
use crate::group::Group;
use crate::output::team::Team;
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::ties::Preference;
use crate::source::Source;
use crate::stages::cutoff::Cutoff;
use cluster_topk_abi::policy::GridMemory;

/// The worst key of some items, and the items that have it.
#[derive(Clone, Copy)]
struct Worst<W> {
    ordered: W,
    /// The least of their indices. Keys that tie may differ in their signs, and every engine takes this one.
    first: u32,
    count: u32,
}

impl<W: OrderedKey> Worst<W> {
    /// That of no items.
    const NONE: Self = Self { ordered: W::BEST, first: u32::MAX, count: 0 };

    /// Adds an item.
    #[inline(always)]
    fn add(&mut self, ordered: W, index: u32) {
        if ordered > self.ordered {
            *self = Self { ordered, ..Self::NONE };
        }
        if ordered == self.ordered {
            (self.first, self.count) = (self.first.min(index), self.count + 1);
        }
    }

    /// That of the items of all threads, in every thread.
    #[inline(always)]
    fn of_block<const THREADS: u32>(self, team: &Team<THREADS, false>) -> Self {
        let ordered = team.max(self.ordered);
        let own = if self.ordered == ordered { self } else { Self::NONE };
        Self { ordered, first: !team.max(!own.first), count: team.sums(own.count).1 }
    }
}

impl<K: Key, const THREADS: u32, const BUCKETS: u32, const HAS_OPTIONS: bool>
    Worker<'_, K, THREADS, BUCKETS, HAS_OPTIONS>
{
    /// The selected items are those that are written already, and the candidates within the `cutoff`.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    pub(super) unsafe fn write_kth(
        &self,
        segment: &Segment<'_, K>,
        gathered: &mut Gathered<K::Ordered, THREADS, BUCKETS>,
        cutoff: Cutoff<K::Ordered>,
        preference: Preference,
    ) {
        begin_stage!("k-th key");
        let Gathered { group, candidates, ties_written_below, .. } = gathered;
        let mut own = Worst::NONE;
        if *ties_written_below > 0 {
            self.keys(segment, group).each(|ordered, index| {
                if ordered == cutoff.ordered && preference.of_index(index) < *ties_written_below {
                    own.add(ordered, index);
                }
            });
        }
        candidates.each(|ordered, index| {
            if cutoff.admits(ordered, preference.of_index(index)) {
                own.add(ordered, index);
            }
        });
        const { assert!(Team::<THREADS, false>::SCRATCH <= GridMemory::of(Self::POLICY, 4, 0, 0).candidates) };
        // SAFETY: what is branched on is the same in the whole block. The team's scratch lies in front of the
        // candidates, where nothing is kept between the steps.
        let team = unsafe { Team::<THREADS, false>::new() };
        let mut worst = own.of_block(&team);
        if group.size() > 1 {
            // Each member has two records: the key with its first index, and the count.
            let (records, members, member) = (self.buffer(group), group.size(), thread::index());
            if thread::index() == 0 {
                records.set(group.rank(), worst.ordered, worst.first);
                records.set(members + group.rank(), worst.ordered, worst.count);
            }
            if !group.sync() {
                return;
            }
            own = Worst::NONE;
            if member < members {
                let ((ordered, first), (_, count)) = (records.get(member), records.get(members + member));
                own = Worst { ordered, first, count };
            }
            worst = own.of_block(&team);
        }
        if thread::index() == 0 {
            segment.set_kth_key(worst.first);
            segment
                .set_count(self.params.options.better_counts, segment.selected().wrapping_sub(worst.count));
        }
        // The scatter uses the scratch next.
        block::sync();
    }
}
