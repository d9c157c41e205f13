//! The steps of the grid kernel that exchange items through the group's buffers in global memory: estimating
//! the bound, gathering the candidates, and writing the selected items.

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

/// The candidates that remain to be selected from after [`GridWorker::gather_candidates`] or
/// [`GridWorker::partition`].
pub(super) struct GatheredCandidates<W, const THREADS: u32, const BUCKETS: u32> {
    /// The blocks that continue with the segment: either the whole group, or this block alone.
    pub(super) group: GridGroup<THREADS, BUCKETS>,
    /// The candidates of this block.
    pub(super) candidates: CandidateSource<W, THREADS>,
    /// What remains to be found: the rank among the candidates of the last item to select, and the range of
    /// keys in which to look for it.
    pub(super) search: KthSearch<W>,
    /// The number of items that a [partition](super::partition) has already written to the start of the
    /// output row.
    pub(super) written_count: u32,
    /// An item that ties with the k-th key has already been written if its
    /// [tie-break preference](crate::primitives::ties) is below this limit. The limit is 0 if no ties have
    /// been written.
    pub(super) written_tie_limit: u32,
}

impl<K: Key, const THREADS: u32, const BUCKETS: u32, const HAS_OPTIONS: bool>
    GridWorker<'_, K, THREADS, BUCKETS, HAS_OPTIONS>
{
    /// Estimates a bound on the `k`-th of the segment's `len` keys. A large group takes one joint sample.
    /// Otherwise every block takes the same sample on its own.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this function together.
    #[inline(always)]
    pub(super) unsafe fn estimate_bound(
        &mut self,
        keys: &GlobalKeys<'_, K, THREADS>,
        k: u32,
        len: u32,
        preference: TiePreference,
    ) -> SampleEstimate<K::Ordered> {
        let (buffer, capacity) = self.candidate_buffer();
        let Some(group_sample) = GroupSample::new(keys, k, len, self.grid.size(), capacity) else {
            // The last two arguments are `samples_runs`, which asks for runs of adjacent keys, and
            // `while_loading`, which has nothing to do here.
            return estimate_bound(&mut self.grid.block, keys, k, len, preference, capacity, true, || ());
        };
        // Each block publishes the best sampled key of each of its warps as a delegate.
        let delegates = self.exchange_buffer(&self.grid);
        // SAFETY: the exchange buffer has `capacity` records, and `GroupSample::new` has checked that the
        // delegates fit in that many.
        unsafe { group_sample.publish_delegates(keys, self.grid.rank(), preference, delegates) };
        begin_stage!("barrier");
        self.grid.sync();
        group_sample.find_bound(&mut self.grid.block, delegates, buffer, preference)
    }

    /// Returns the buffer in global memory through which the blocks of the group currently send items to each
    /// other. The group has two such buffers, and switches between them at every barrier. They are separate
    /// from the group's exchange region, which holds its counters and histograms.
    #[inline(always)]
    pub(super) fn exchange_buffer(&self, group: &GridGroup<THREADS, BUCKETS>) -> GlobalRecords<K::Ordered> {
        // The layout depends on the number of blocks that were launched, not on how many have answered the
        // roll call.
        let (launched_blocks, capacity) =
            (self.params.launch.members, opaque(self.params.launch.candidate_capacity));
        let layout = GridWorkspace::new(
            Self::POLICY,
            <K::Ordered as Scalar>::BYTES,
            self.params.launch.groups,
            launched_blocks,
            capacity,
        );
        let group_offset = layout.buffer_bytes.wrapping_mul(u64::from(opaque(self.group_index)));
        let buffers =
            self.params.launch.workspace.wrapping_add(layout.zeroed_bytes()).wrapping_add(group_offset);
        // SAFETY: the launch provides the workspace, and only this group uses this part of it. A buffer that
        // is written before one barrier is read before the next barrier, and is written again only after
        // that.
        unsafe { GlobalRecords::from_workspace_half(buffers, capacity, group.buffer_parity()) }
    }

    /// Gathers the candidates of all blocks, of which this block has found `block_candidate_count`. The
    /// blocks publish their candidates and wait at a barrier. If the candidates all fit in one block's
    /// buffer, the last block to arrive takes them. Otherwise each block keeps its own.
    ///
    /// Returns `Break` if another block has taken all candidates, so that this block is finished. Returns
    /// `Continue(None)` if the bound has failed: there are fewer than `k` candidates, or some block's buffer
    /// has overflowed.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this function together.
    #[inline(always)]
    pub(super) unsafe fn gather_candidates(
        &mut self,
        block_candidate_count: u32,
        k: u32,
        estimate: SampleEstimate<K::Ordered>,
    ) -> ControlFlow<(), Option<GatheredCandidates<K::Ordered, THREADS, BUCKETS>>> {
        begin_stage!("gather");
        let (candidates, capacity) = self.candidate_buffer();
        let (best_sampled, bound) = (estimate.best_key.widen(), estimate.cutoff.ordered.widen());
        let (mut group, mut count) = (self.grid, block_candidate_count);
        // `overflows` counts the blocks whose buffer has overflowed. `limits` is the range in which the k-th
        // key is expected, from the best sampled key to the bound.
        let (mut total, mut overflows, mut limits) =
            (block_candidate_count, u32::from(block_candidate_count > capacity), (best_sampled, bound));
        if group.size() > 1 {
            if thread::index() == 0 {
                self.grid.add_to_counter(GridCounter::Overflows, overflows);
                if self.grid.rank() == 0 {
                    self.grid.set_limits(best_sampled, bound);
                }
            }
            let buffer = self.exchange_buffer(&group);
            let block_start = self.grid.reserve_from_counter(GridCounter::Candidates, block_candidate_count);
            for slot in strided(thread::index(), block_candidate_count.min(capacity), THREADS) {
                let group_slot = block_start.saturating_add(slot);
                if group_slot < capacity {
                    buffer.set(group_slot, candidates.ordered(slot), candidates.index(slot));
                }
            }
            begin_stage!("barrier");
            let is_last = self.grid.sync();
            group = self.grid;
            (total, overflows) =
                (group.read_counter(GridCounter::Candidates), group.read_counter(GridCounter::Overflows));
            // All blocks use the limits that block 0 has published, so that they take the same branches even
            // if the keys have changed in the meantime.
            limits = group.limits();
            if k <= total && total <= capacity {
                if !is_last {
                    return ControlFlow::Break(());
                }
                buffer.copy_to(candidates, total, THREADS);
                (group, count) = (group.single_block_group(), total);
            }
        }
        let full_search = KthSearch::over_full_range::<K>(k);
        ControlFlow::Continue(if k <= total && overflows == 0 {
            let (min_key, bound) = (K::Ordered::truncate(limits.0), K::Ordered::truncate(limits.1));
            // Keys that were not sampled may be better than `min_key`. If the sample gave no bound, `bound`
            // is the largest value of its type, which a narrow key cannot reach.
            let search = KthSearch {
                min_key,
                max_key: bound.min(full_search.max_key),
                may_have_better: true,
                ..full_search
            };
            let candidates = CandidateSource { items: candidates, count };
            Some(GatheredCandidates { group, candidates, search, written_count: 0, written_tie_limit: 0 })
        } else {
            None
        })
    }

    /// Writes the candidates that pass `cutoff` to the output row, after any items that a partition has
    /// already written. For sorted output, one block collects and sorts the items first.
    ///
    /// # Safety
    ///
    /// All threads of every block in the candidates' group must call this function together.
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
        // The ordered key of a magnitude has lost its sign. The inner closure then returns `None`, which
        // makes the writer reload the key from the input.
        let write = |offset, ordered, index| {
            segment.write_with_optional_key(offset, index, || {
                key_order.key(ordered).filter(|_| !signs.drops_signs)
            });
        };
        let ((memory, max_selected), capacity) =
            (self.memory_layout(), self.params.launch.candidate_capacity);
        let sort_capacity = if segment.flags().contains(Flags::SORTED) { max_selected } else { 0 };
        let buffer = self.exchange_buffer(&group);
        // SAFETY: the launch provides the memory for sorting up to `max_selected` items.
        let sort = unsafe {
            SortBuffer::<K::Ordered, THREADS, SORT_ITEMS_PER_THREAD>::carve(
                memory.list_or_sort,
                sort_capacity,
            )
        };
        let (is_sorted, is_single_block, selected_count) =
            (sort_capacity > 0, group.size() == 1, segment.selected_count());
        let count = selected_count.min(sort.capacity).min(capacity);
        // An offset can be out of range only if the keys have changed while the kernel ran.
        let store = |offset: u32, ordered, index| {
            if !is_sorted {
                if written_count.wrapping_add(offset) < selected_count {
                    write(written_count.wrapping_add(offset), ordered, index);
                }
            } else if offset < count && is_single_block {
                sort.items.set(offset, ordered, index);
            } else if offset < count {
                buffer.set(offset, ordered, index);
            }
        };
        // `rematerialized_scratch` is the block's scratch memory for the scatter's prefix sum. It hides the
        // address from the compiler, which would otherwise compute it early and keep it in a register.
        let scratch = group.block.rematerialized_scratch();
        // SAFETY: all threads of the group are here, and nothing else is using the scratch memory.
        unsafe { scatter::<_, _, _, THREADS>(&mut group, &candidates, scratch, cutoff, preference, store) };
        if !is_sorted {
            return;
        }
        if !is_single_block {
            // Only the last block to reach the barrier continues, and sorts the items of all blocks.
            if !group.sync() {
                return;
            }
            for slot in strided(thread::index(), count, THREADS) {
                let (ordered, index) = buffer.get(slot);
                sort.items.set(slot, ordered, index);
            }
        }
        block::sync();
        let (index_at, ordered_at) = (|slot| sort.items.index(slot), |slot, _| sort.items.ordered(slot));
        // The second argument is the segment's last index, to which the sort clamps the items' indices.
        sort.sort(count, segment.len().wrapping_sub(1), index_at, ordered_at, BitonicFallback, write);
    }
}
