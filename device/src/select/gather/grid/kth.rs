//! The step of the grid kernel that writes the k-th key and the number of keys that are better than it.
//!
//! The k-th key is the worst key of the selected items. Each block finds the worst of its own selected items,
//! and publishes it. The blocks then wait at a barrier, and the last one to arrive combines the results.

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

/// The worst key in a set of items, with a summary of the items that have this key.
#[derive(Clone, Copy)]
struct WorstKey<W> {
    ordered: W,
    /// The smallest index of the items with this key. Keys that tie can differ in their sign, as −0.0 and
    /// +0.0 do. So that the CPU and the GPU agree, both report the key at this index as the k-th key.
    min_index: u32,
    /// The number of items with this key.
    count: u32,
}

impl<W: OrderedKey> WorstKey<W> {
    /// The value for an empty set of items.
    const NONE: Self = Self { ordered: W::BEST, min_index: u32::MAX, count: 0 };

    /// Updates the summary with one more item.
    #[inline(always)]
    fn add(&mut self, ordered: W, index: u32) {
        if ordered > self.ordered {
            *self = Self { ordered, ..Self::NONE };
        }
        if ordered == self.ordered {
            (self.min_index, self.count) = (self.min_index.min(index), self.count + 1);
        }
    }

    /// Combines the values of all threads of the block, and returns the result in every thread. All threads
    /// of the block must call this together.
    #[inline(always)]
    fn reduce_over_block<const THREADS: u32>(self, team: &OutputTeam<THREADS, false>) -> Self {
        let ordered = team.max(self.ordered);
        let contribution = if self.ordered == ordered { self } else { Self::NONE };
        // The team has no `min`, but the minimum is the complement of the maximum of the complements. The
        // second result of `exclusive_sum` is the total.
        Self {
            ordered,
            min_index: !team.max(!contribution.min_index),
            count: team.exclusive_sum(contribution.count).1,
        }
    }
}

impl<K: Key, const THREADS: u32, const BUCKETS: u32, const HAS_OPTIONS: bool>
    GridWorker<'_, K, THREADS, BUCKETS, HAS_OPTIONS>
{
    /// Writes the segment's k-th key, and the number of keys that are better than it, if the call has outputs
    /// for them. The selected items consist of the candidates that pass `cutoff`, and the items that a
    /// [partition](super::partition) has already written, which are not among the candidates.
    ///
    /// # Safety
    ///
    /// All threads of every block in `gathered.group` must call this function together.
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
        let mut thread_worst = WorstKey::NONE;
        // The ties that a partition has already written are not candidates, so read the keys again to find
        // them.
        if *written_tie_limit > 0 {
            self.block_keys(segment, group).for_each(|ordered, index| {
                if ordered == cutoff.ordered && preference.for_index(index) < *written_tie_limit {
                    thread_worst.add(ordered, index);
                }
            });
        }
        candidates.for_each(|ordered, index| {
            if cutoff.admits(ordered, preference.for_index(index)) {
                thread_worst.add(ordered, index);
            }
        });
        // `candidates` is the offset of the candidate buffer. It is smallest for ordered keys of 4 bytes, and
        // does not depend on the two capacities, which are given as 0.
        const {
            assert!(
                OutputTeam::<THREADS, false>::SCRATCH_BYTES
                    <= GridMemory::new(Self::POLICY, 4, 0, 0).candidates
            )
        };
        // The team provides block-wide reductions. `false` means that it is a block rather than a warp.
        // SAFETY: all threads of the block use the team together. The assertion above checks that the team's
        // scratch memory ends before the candidates, in a region that holds no data between the steps.
        // `group.sync()` also uses a word of that region, but block barriers separate this use from the
        // team's operations.
        let team = unsafe { OutputTeam::<THREADS, false>::new() };
        let mut worst = thread_worst.reduce_over_block(&team);
        if group.size() > 1 {
            // Each block publishes two records in global memory: its worst key with the smallest index, and
            // the same key with the count in place of an index. Thread `i` of the last block to reach the
            // barrier then reads the records of block `i`.
            let (records, group_size, source_rank) =
                (self.exchange_buffer(group), group.size(), thread::index());
            if thread::index() == 0 {
                records.set(group.rank(), worst.ordered, worst.min_index);
                records.set(group_size + group.rank(), worst.ordered, worst.count);
            }
            if !group.sync() {
                return;
            }
            thread_worst = WorstKey::NONE;
            if source_rank < group_size {
                let ((ordered, min_index), (_, count)) =
                    (records.get(source_rank), records.get(group_size + source_rank));
                thread_worst = WorstKey { ordered, min_index, count };
            }
            worst = thread_worst.reduce_over_block(&team);
        }
        if thread::index() == 0 {
            segment.set_kth_key(worst.min_index);
            segment.set_count(
                self.params.options.better_counts,
                segment.selected_count().wrapping_sub(worst.count),
            );
        }
        // The scatter that follows reuses the scratch memory.
        block::sync();
    }
}
