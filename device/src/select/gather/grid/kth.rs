//! Writes the k-th key, and the number of better keys.
//!
//! The k-th key is the worst of the selected items. Each block finds its own worst, and the last one to
//! arrive at a barrier finds the worst of these.

use super::GridWorker;
use super::steps::GatheredCandidates;
use crate::arch::{begin_stage, block, thread};
use crate::group::Group;
use crate::output::team::OutputTeam;
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::ties::TiePreference;
use crate::source::ItemSource;
use crate::stages::cutoff::Cutoff;
use cluster_topk_abi::policy::GridMemory;

/// The worst key of some items, and the items that have it.
#[derive(Clone, Copy)]
struct WorstKey<W> {
    ordered: W,
    /// The least of their indices. Keys that tie may differ in their signs, and every engine takes this one.
    min_index: u32,
    count: u32,
}

impl<W: OrderedKey> WorstKey<W> {
    /// That of no items.
    const NONE: Self = Self { ordered: W::BEST, min_index: u32::MAX, count: 0 };

    /// Adds an item.
    #[inline(always)]
    fn add(&mut self, ordered: W, index: u32) {
        if ordered > self.ordered {
            *self = Self { ordered, ..Self::NONE };
        }
        if ordered == self.ordered {
            (self.min_index, self.count) = (self.min_index.min(index), self.count + 1);
        }
    }

    /// That of the items of all threads, in every thread.
    #[inline(always)]
    fn reduce_over_block<const THREADS: u32>(self, team: &OutputTeam<THREADS, false>) -> Self {
        let ordered = team.max(self.ordered);
        let own = if self.ordered == ordered { self } else { Self::NONE };
        Self { ordered, min_index: !team.max(!own.min_index), count: team.exclusive_sum(own.count).1 }
    }
}

impl<K: Key, const THREADS: u32, const BUCKETS: u32, const HAS_OPTIONS: bool>
    GridWorker<'_, K, THREADS, BUCKETS, HAS_OPTIONS>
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
        gathered: &mut GatheredCandidates<K::Ordered, THREADS, BUCKETS>,
        cutoff: Cutoff<K::Ordered>,
        preference: TiePreference,
    ) {
        begin_stage!("k-th key");
        let GatheredCandidates { group, candidates, written_tie_limit, .. } = gathered;
        let mut own = WorstKey::NONE;
        if *written_tie_limit > 0 {
            self.block_keys(segment, group).for_each(|ordered, index| {
                if ordered == cutoff.ordered && preference.for_index(index) < *written_tie_limit {
                    own.add(ordered, index);
                }
            });
        }
        candidates.for_each(|ordered, index| {
            if cutoff.admits(ordered, preference.for_index(index)) {
                own.add(ordered, index);
            }
        });
        const {
            assert!(
                OutputTeam::<THREADS, false>::SCRATCH_BYTES
                    <= GridMemory::new(Self::POLICY, 4, 0, 0).candidates
            )
        };
        // SAFETY: what is branched on is the same in the whole block. The team's scratch lies in front of the
        // candidates, where nothing is kept between the steps.
        let team = unsafe { OutputTeam::<THREADS, false>::new() };
        let mut worst = own.reduce_over_block(&team);
        if group.size() > 1 {
            // Each member has two records: the key with its first index, and the count.
            let (records, members, member) = (self.exchange_buffer(group), group.size(), thread::index());
            if thread::index() == 0 {
                records.set(group.rank(), worst.ordered, worst.min_index);
                records.set(members + group.rank(), worst.ordered, worst.count);
            }
            if !group.sync() {
                return;
            }
            own = WorstKey::NONE;
            if member < members {
                let ((ordered, min_index), (_, count)) = (records.get(member), records.get(members + member));
                own = WorstKey { ordered, min_index, count };
            }
            worst = own.reduce_over_block(&team);
        }
        if thread::index() == 0 {
            segment.set_kth_key(worst.min_index);
            segment.set_count(
                self.params.options.better_counts,
                segment.selected_count().wrapping_sub(worst.count),
            );
        }
        // The scatter uses the scratch next.
        block::sync();
    }
}
