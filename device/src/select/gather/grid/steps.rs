//! The steps that exchange keys through the group's buffers in global memory: sample, gather and write.

use super::GridWorker;
use crate::arch::{Scalar, begin_stage, block, opaque, thread};
use crate::group::{GridCounter, GridGroup, Group};
use crate::primitives::bucket_sort::BitonicFallback;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::records::GlobalRecords;
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use crate::primitives::ties::TiePreference;
use crate::source::{CandidateSource, GlobalKeys};
use crate::stages::bound::group_sample::GroupSample;
use crate::stages::bound::sample::{SampleEstimate, estimate_bound};
use crate::stages::cutoff::Cutoff;
use crate::stages::refine::KthSearch;
use crate::stages::scatter::scatter;
use crate::stages::sort::{SORT_ITEMS_PER_THREAD, SortBuffer};
use cluster_topk_abi::params::Flags;
use cluster_topk_abi::policy::GridWorkspace;
use core::ops::ControlFlow;

/// What [`GridWorker::gather_candidates`] or [`GridWorker::partition`] leaves to select from.
pub(super) struct GatheredCandidates<W, const THREADS: u32, const BUCKETS: u32> {
    /// The blocks that go on with the segment: the whole group, or this block alone.
    pub(super) group: GridGroup<THREADS, BUCKETS>,
    /// The candidates of this block.
    pub(super) candidates: CandidateSource<W, THREADS>,
    /// Where the k-th item is searched for.
    pub(super) search: KthSearch<W>,
    /// The items that are in the output row already, at its front.
    pub(super) written_count: u32,
    /// Those that tie with the k-th have preferences below this.
    pub(super) written_tie_limit: u32,
}

impl<K: Key, const THREADS: u32, const BUCKETS: u32, const HAS_OPTIONS: bool>
    GridWorker<'_, K, THREADS, BUCKETS, HAS_OPTIONS>
{
    /// Bounds the `k`-th item: by a sample that the group takes together, or by one that each block takes.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    pub(super) unsafe fn estimate_bound(
        &mut self,
        keys: &GlobalKeys<'_, K, THREADS>,
        k: u32,
        len: u32,
        preference: TiePreference,
    ) -> SampleEstimate<K::Ordered> {
        let (buffer, room) = self.candidate_buffer();
        let Some(of_group) = GroupSample::new(keys, k, len, self.grid.size(), room) else {
            return estimate_bound(&mut self.grid.block, keys, k, len, preference, room, true, || ());
        };
        let delegates = self.exchange_buffer(&self.grid);
        // SAFETY: as many records as candidates have room.
        unsafe { of_group.publish_delegates(keys, self.grid.rank(), preference, delegates) };
        begin_stage!("barrier");
        self.grid.sync();
        of_group.find_bound(&mut self.grid.block, delegates, buffer, preference)
    }

    /// The one of the group's two buffers that is in use between the last barrier and the next one.
    #[inline(always)]
    pub(super) fn exchange_buffer(&self, group: &GridGroup<THREADS, BUCKETS>) -> GlobalRecords<K::Ordered> {
        // The layout is the launch's, however many blocks have answered the roll call.
        let (members, candidates) =
            (self.params.launch.members, opaque(self.params.launch.candidate_capacity));
        let layout = GridWorkspace::new(
            Self::POLICY,
            <K::Ordered as Scalar>::BYTES,
            self.params.launch.groups,
            members,
            candidates,
        );
        let before = layout.buffer_bytes.wrapping_mul(u64::from(opaque(self.group_index)));
        let buffers = self.params.launch.workspace.wrapping_add(layout.zeroed_bytes()).wrapping_add(before);
        // SAFETY: the launch provides the workspace, and only this group uses its part. Who reads a buffer
        // has done so before it arrives at the next barrier, and the buffer is written again after
        // that.
        unsafe { GlobalRecords::from_workspace_half(buffers, candidates, group.buffer_parity()) }
    }

    /// Brings the candidates together, of which this block has `own`. Breaks if another block goes on with
    /// the segment alone, and continues with `None` if they are too few or too many.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    pub(super) unsafe fn gather_candidates(
        &mut self,
        own: u32,
        k: u32,
        sampled: SampleEstimate<K::Ordered>,
    ) -> ControlFlow<(), Option<GatheredCandidates<K::Ordered, THREADS, BUCKETS>>> {
        begin_stage!("gather");
        let (candidates, capacity) = self.candidate_buffer();
        let (least, greatest) = (sampled.best_key.widen(), sampled.cutoff.ordered.widen());
        let (mut group, mut count) = (self.grid, own);
        let (mut total, mut overflows, mut limits) = (own, u32::from(own > capacity), (least, greatest));
        if group.size() > 1 {
            if thread::index() == 0 {
                self.grid.add_to_counter(GridCounter::Overflows, overflows);
                if self.grid.rank() == 0 {
                    self.grid.set_limits(least, greatest);
                }
            }
            let buffer = self.exchange_buffer(&group);
            let first = self.grid.reserve_from_counter(GridCounter::Candidates, own);
            for at in strided(thread::index(), own.min(capacity), THREADS) {
                let to = first.saturating_add(at);
                if to < capacity {
                    buffer.set(to, candidates.ordered(at), candidates.index(at));
                }
            }
            begin_stage!("barrier");
            let is_last = self.grid.sync();
            group = self.grid;
            (total, overflows) =
                (group.read_counter(GridCounter::Candidates), group.read_counter(GridCounter::Overflows));
            // All members use the first one's limits, so that they take the same branches even if keys have
            // changed meanwhile.
            limits = group.limits();
            if k <= total && total <= capacity {
                if !is_last {
                    return ControlFlow::Break(());
                }
                buffer.copy_to(candidates, total, THREADS);
                (group, count) = (group.single_block_group(), total);
            }
        }
        let all = KthSearch::over_full_range::<K>(k);
        ControlFlow::Continue(if k <= total && overflows == 0 {
            let (min_key, greatest) = (K::Ordered::truncate(limits.0), K::Ordered::truncate(limits.1));
            let search =
                KthSearch { min_key, max_key: greatest.min(all.max_key), may_have_better: true, ..all };
            let candidates = CandidateSource { items: candidates, count };
            Some(GatheredCandidates { group, candidates, search, written_count: 0, written_tie_limit: 0 })
        } else {
            None
        })
    }

    /// Writes the candidates within the cutoff to the segment's output row, behind the items that are there.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    pub(super) unsafe fn write_selected(
        &self,
        segment: &Segment<'_, K>,
        GatheredCandidates { mut group, candidates, written_count, .. }: GatheredCandidates<
            K::Ordered,
            THREADS,
            BUCKETS,
        >,
        cutoff: Cutoff<K::Ordered>,
        preference: TiePreference,
    ) {
        let (key_order, signs) = (KeyOrder::<K>::from_params(self.params), self.signs());
        let write = |offset, ordered, index| {
            segment.write_with_optional_key(offset, index, || {
                key_order.key(ordered).filter(|_| !signs.drops_signs)
            });
        };
        let ((memory, listed), capacity) = (self.memory_layout(), self.params.launch.candidate_capacity);
        let sorted = if segment.flags().contains(Flags::SORTED) { listed } else { 0 };
        let buffer = self.exchange_buffer(&group);
        // SAFETY: the launch provides the memory for so many items.
        let sort = unsafe {
            SortBuffer::<K::Ordered, THREADS, SORT_ITEMS_PER_THREAD>::carve(memory.list_or_sort, sorted)
        };
        let (is_sorted, is_alone, selected) = (sorted > 0, group.size() == 1, segment.selected_count());
        let count = selected.min(sort.capacity).min(capacity);
        // More items than selected come only if keys have changed while the kernel ran.
        let store = |place: u32, ordered, index| {
            if !is_sorted {
                if written_count.wrapping_add(place) < selected {
                    write(written_count.wrapping_add(place), ordered, index);
                }
            } else if place < count && is_alone {
                sort.items.set(place, ordered, index);
            } else if place < count {
                buffer.set(place, ordered, index);
            }
        };
        let scratch = group.block.rematerialized_scratch();
        // SAFETY: what is branched on is the same in the whole group.
        unsafe { scatter::<_, _, _, THREADS>(&mut group, &candidates, scratch, cutoff, preference, store) };
        if !is_sorted {
            return;
        }
        if !is_alone {
            if !group.sync() {
                return;
            }
            for at in strided(thread::index(), count, THREADS) {
                let (ordered, index) = buffer.get(at);
                sort.items.set(at, ordered, index);
            }
        }
        block::sync();
        let (index, ordered) = (|at| sort.items.index(at), |at, _| sort.items.ordered(at));
        sort.sort(count, segment.len().wrapping_sub(1), index, ordered, BitonicFallback, write);
    }
}
