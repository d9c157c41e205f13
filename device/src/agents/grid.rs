//! The selecting kernel of the grid backend: any number of thread blocks per segment, which exchange results through global memory. It
//! serves long segments on GPUs without clusters; elsewhere it is launched if it is estimated to be faster than the cluster kernel. For many
//! segments, [`run_single`] gives each a single block.
//!
//! 1. *Sample.* Every block bounds the k-th item by the same sample of the keys; many blocks take a larger one together.
//! 2. *Filter.* All keys are read once. Each block keeps those of its part that are within the bound, its candidates.
//! 3. *Gather.* If the candidates of all blocks fit the buffer of one, the last block to arrive at the barrier goes on with them alone. Otherwise
//!    each block goes on with its own. If the bound was wrong, or a block has more candidates than fit its buffer, all keys are candidates again.
//! 4. *Select.* A block that is alone selects, sorts and writes the items in one pass, if it can. Otherwise:
//! 5. *Refine.* Histograms of the candidates find the k-th item.
//! 6. *Scatter.* The selected items are written to the output row. If this kernel sorts the output, one block gathers, sorts and writes them instead.
//!
//! Of short segments one block of the group selects alone.

use crate::arch::shared::Shared;
use crate::arch::{Scalar, begin_stage, block, opaque, thread};
use crate::group::{Counter, Grid, Group};
use crate::primitives::extremes::extremes_words;
use crate::primitives::items::Items;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::radix_sort::Records;
use crate::primitives::segment::Segment;
use crate::primitives::{block_scan_scratch, strided};
use crate::source::{Candidates, Keys, Remaining};
use crate::stages::cutoff::{Cutoff, Preference};
use crate::stages::filter::filter;
use crate::stages::group_sample::GroupSample;
use crate::stages::order::{ITEMS, SortBuffer};
use crate::stages::refine::{Search, refine};
use crate::stages::sample::{Sampled, sample};
use crate::stages::scatter::scatter;
use crate::stages::select::{BucketSelect, Coverage, Outcome};
use cluster_topk_abi::params::{Flags, GridParams};
use cluster_topk_abi::policy::{GridMemory, GridPolicy, GridWorkspace};

/// Where the number of this block's candidates lies among the words at the front of shared memory.
const COUNT: u32 = 2;

/// The most keys for each thread of a block in segments that one block of a group selects from alone.
const SHORT: u32 = 16;

/// Selects from the segments of this block's group.
///
/// # Safety
///
/// `THREADS` and `BUCKETS` make a [`GridPolicy`]. Launched with blocks of `THREADS` threads, as many as [`GridParams`] says, and the dynamic
/// shared memory of [`GridMemory`]; cooperatively if groups have several members. `params` describes live device memory, and the part of the
/// workspace that [`GridWorkspace`] names is zero.
#[inline(always)]
pub unsafe fn run<K, const THREADS: u32, const BUCKETS: u32>(params: &GridParams)
where
    K: Key + core::ops::BitXor<Output = K>,
{
    // SAFETY: the caller's promise.
    unsafe { run_in_groups::<K, THREADS, BUCKETS>(params, params.members.max(1)) }
}

/// [`run`] for groups of one block, without the code for larger ones.
///
/// # Safety
///
/// As for [`run`]; [`GridParams::members`] is 1.
#[inline(always)]
pub unsafe fn run_single<K, const THREADS: u32, const BUCKETS: u32>(params: &GridParams)
where
    K: Key + core::ops::BitXor<Output = K>,
{
    // SAFETY: the caller's promise.
    unsafe { run_in_groups::<K, THREADS, BUCKETS>(params, 1) }
}

/// [`run`] for groups of `members` blocks.
///
/// # Safety
///
/// As for [`run`].
#[inline(always)]
unsafe fn run_in_groups<K, const THREADS: u32, const BUCKETS: u32>(params: &GridParams, members: u32)
where
    K: Key + core::ops::BitXor<Output = K>,
{
    let (group, rank) = (thread::block_index() / members, thread::block_index() % members);
    // Only the offsets of the first parts are needed here. They do not depend on the sizes that are 0 here.
    let memory = GridMemory::of(Worker::<K, THREADS, BUCKETS>::POLICY, <K::Ordered as Scalar>::BYTES, 0, 0);
    let bytes = const { 4 * GridWorkspace::exchange_words(BUCKETS) as u64 };
    let exchange = params.workspace.wrapping_add(u64::from(group).wrapping_mul(bytes));
    // SAFETY: the caller's promise.
    let grid = unsafe { Grid::<THREADS, BUCKETS>::new(rank, members, exchange, &memory) };
    let mut worker =
        Worker::<K, THREADS, BUCKETS> { params, grid, group, members, of: core::marker::PhantomData };

    let mut number = group;
    while number < params.call.num_segments {
        // SAFETY: the caller's promise; the group stays together.
        unsafe { worker.select(number) };
        number = number.saturating_add(params.groups.max(1));
        // Some threads may still be reading the candidates.
        // SAFETY: as above; the trip count is the same in the whole block.
        unsafe { block::sync() };
    }
}

/// A block of the kernel: its parameters and its place in its group.
///
/// Offsets into memory are computed from [`opaque`] values where they are used. Otherwise the compiler computes them in advance and keeps them
/// in registers.
struct Worker<'p, K, const THREADS: u32, const BUCKETS: u32> {
    params: &'p GridParams,
    grid: Grid<THREADS, BUCKETS>,
    /// The number of its group.
    group: u32,
    /// The blocks of a group.
    members: u32,
    of: core::marker::PhantomData<K>,
}

/// What [`Worker::gather`] leaves to select from.
struct Gathered<W, const THREADS: u32, const BUCKETS: u32> {
    /// The blocks that go on with the segment: the whole group, or this block alone.
    group: Grid<THREADS, BUCKETS>,
    /// The candidates of this block; `None` if all keys of its part count as candidates.
    candidates: Option<Candidates<W, THREADS>>,
    /// Where the k-th item is searched for.
    search: Search<W>,
}

impl<K, const THREADS: u32, const BUCKETS: u32> Worker<'_, K, THREADS, BUCKETS>
where
    K: Key + core::ops::BitXor<Output = K>,
{
    const POLICY: GridPolicy = GridPolicy { threads: THREADS, buckets: BUCKETS };
    /// Where the scratch of scans and reductions starts.
    const SCRATCH: u32 = GridMemory::of(Self::POLICY, <K::Ordered as Scalar>::BYTES, 0, 0).scratch;

    /// This block's shared memory, and how many selected items it has room for.
    #[inline(always)]
    fn memory(&self) -> (GridMemory, u32) {
        let (candidates, listed) = (opaque(self.params.candidates), opaque(self.params.call.order_items));
        (GridMemory::of(Self::POLICY, <K::Ordered as Scalar>::BYTES, candidates, listed), listed)
    }

    /// The buffer for this block's candidates, and how many fit it.
    #[inline(always)]
    fn candidates(&self) -> (Items<K::Ordered, u32>, u32) {
        let capacity = self.params.candidates;
        let memory = GridMemory::of(Self::POLICY, <K::Ordered as Scalar>::BYTES, capacity, 0);
        // SAFETY: the launch provides the memory.
        (unsafe { Items::carve(memory.candidates, memory.indices, capacity) }, capacity)
    }

    /// Selects from a segment.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    unsafe fn select(&mut self, number: u32) {
        let call = &self.params.call;
        // SAFETY: the promise made with the parameters.
        let segment = unsafe { Segment::<K>::of(call, number.into()) };
        if self.grid.rank() == 0 {
            segment.fill(thread::index(), THREADS);
        }
        let k = segment.selected();
        if k == 0 {
            return;
        }
        if segment.len() <= const { SHORT * THREADS } {
            // One block alone takes less time than a barrier between several.
            if self.grid.rank() > 0 {
                return;
            }
            self.grid = self.grid.alone();
        }
        // SAFETY: the caller's promise; a block that is alone is a group.
        unsafe { self.select_together(&segment, k) };
        self.grid = self.grid.of_size(self.members);
    }

    /// Selects the `k` best keys of a segment, at least one.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    unsafe fn select_together(&mut self, segment: &Segment<'_, K>, k: u32) {
        let call = &self.params.call;
        let (key_order, preference) = (KeyOrder::of(call), Preference::of(call.flags, segment.len()));
        let keys = Keys::<K, THREADS>::of(segment, key_order, self.grid.rank(), self.grid.size());
        // SAFETY: the caller's promise, here and below: what is branched on is the same in the whole group.
        let sampled = unsafe { self.sample(&keys, (k, segment.len()), preference) };
        // SAFETY: the word is there.
        let count = unsafe { Shared::carve(4 * COUNT, 1) };
        // SAFETY: as above.
        let own = unsafe { filter(&keys, (sampled.cutoff, preference), self.candidates(), count) };
        // SAFETY: as above.
        let Some(gathered) = (unsafe { self.gather(own, k, sampled) }) else { return };
        let Gathered { mut group, candidates, mut search } = gathered;
        let (memory, listed) = self.memory();
        if let Some(candidates) = &candidates
            && group.size() == 1
            && k <= listed
        {
            // SAFETY: the launch provides the memory.
            let select = unsafe { BucketSelect::<_, THREADS, BUCKETS>::carve(memory.select(), listed) };
            // SAFETY: the caller's promise; each thread reads the candidates that it has written.
            let outcome = unsafe { select.write_best(segment, key_order, candidates, Coverage::Best) };
            let Outcome::Declined { least, greatest } = outcome else { return };
            search = Search { least, greatest, has_better: false, ..search };
        }
        let source = Remaining { candidates, keys: &keys };
        // SAFETY: the caller's promise, here and below.
        let cutoff = unsafe { refine(&mut group, &source, preference, search) };
        // SAFETY: as above.
        unsafe { self.write(segment, &mut group, &source, (cutoff, preference)) };
        self.grid.copy_barrier_count(&group);
    }

    /// Bounds the `k`-th item: by a sample that the group takes together, or by one that each block takes.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    unsafe fn sample(
        &mut self,
        keys: &Keys<'_, K, THREADS>,
        k_of_len: (u32, u32),
        preference: Preference,
    ) -> Sampled<K::Ordered> {
        // SAFETY: the launch provides the memory; scans and reductions use it in turn.
        let extremes = unsafe { Shared::carve(Self::SCRATCH, const { extremes_words(THREADS) }) };
        let (buffer, room) = self.candidates();
        let Some(of_group) = GroupSample::of(keys, k_of_len, self.grid.size(), room) else {
            // SAFETY: the caller's promise, here and below.
            return unsafe {
                sample(&mut self.grid.alone(), keys, k_of_len, preference, room, extremes, || ())
            };
        };
        let delegates = self.buffer(&self.grid);
        // SAFETY: as above; as many records as candidates have room.
        unsafe { of_group.delegate(keys, self.grid.rank(), delegates) };
        begin_stage!("barrier");
        // SAFETY: as above.
        unsafe { self.grid.sync() };
        let mut alone = self.grid.alone();
        // SAFETY: as above.
        unsafe { of_group.bound::<_, _, THREADS>(&mut alone, delegates, buffer, preference, extremes) }
    }

    /// The one of the group's two buffers that is in use between the last barrier and the next one.
    #[inline(always)]
    fn buffer(&self, group: &Grid<THREADS, BUCKETS>) -> Records<K::Ordered> {
        let (members, candidates) = (self.params.members, opaque(self.params.candidates));
        let layout = GridWorkspace::of(
            Self::POLICY,
            <K::Ordered as Scalar>::BYTES,
            self.params.groups,
            members,
            candidates,
        );
        let before = layout.buffer_bytes.wrapping_mul(u64::from(opaque(self.group)));
        let buffers = self.params.workspace.wrapping_add(layout.zeroed_bytes()).wrapping_add(before);
        // SAFETY: the launch provides the workspace, and only this group uses its part. Who reads a buffer has done so before it arrives at
        // the next barrier, and the buffer is written again after that.
        unsafe { Records::half(buffers, candidates, group.buffer_parity()) }
    }

    /// Brings the candidates together, of which this block has `own`. Returns `None` if another block goes on with the segment alone.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    unsafe fn gather(
        &mut self,
        own: u32,
        k: u32,
        sampled: Sampled<K::Ordered>,
    ) -> Option<Gathered<K::Ordered, THREADS, BUCKETS>> {
        begin_stage!("gather");
        let (candidates, capacity) = self.candidates();
        let (least, greatest) = (sampled.least.widen(), sampled.cutoff.ordered.widen());
        let (mut group, mut count) = (self.grid, own);
        let (mut total, mut overflows, mut limits) = (own, u32::from(own > capacity), (least, greatest));
        if group.size() > 1 {
            if thread::index() == 0 {
                self.grid.add(Counter::Overflows, overflows);
                if self.grid.rank() == 0 {
                    self.grid.set_limits(least, greatest);
                }
            }
            let buffer = self.buffer(&group);
            // SAFETY: the caller's promise.
            let first = unsafe { self.grid.claim_of(Counter::Candidates, own) };
            for at in strided(thread::index(), own.min(capacity), THREADS) {
                let to = first.saturating_add(at);
                if to < capacity {
                    buffer.set(to, candidates.ordered(at), candidates.index(at));
                }
            }
            begin_stage!("barrier");
            // SAFETY: as above.
            let is_last = unsafe { self.grid.sync() };
            group = self.grid;
            (total, overflows) = (group.get(Counter::Candidates), group.get(Counter::Overflows));
            // All members use the first one's limits, so that they take the same branches even if keys have changed meanwhile.
            limits = group.limits();
            if k <= total && total <= capacity {
                if !is_last {
                    return None;
                }
                buffer.copy_to(candidates, total, THREADS);
                (group, count) = (group.alone(), total);
            }
        }
        let all = Search::among_all::<K>(k);
        Some(if k <= total && overflows == 0 {
            let (least, greatest) = (K::Ordered::truncate(limits.0), K::Ordered::truncate(limits.1));
            let search = Search { least, greatest: greatest.min(all.greatest), has_better: true, ..all };
            Gathered { group, candidates: Some(Candidates { items: candidates, count }), search }
        } else {
            Gathered { group, candidates: None, search: all }
        })
    }

    /// Writes the items within the cutoff to the segment's output row.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    unsafe fn write(
        &self,
        segment: &Segment<'_, K>,
        group: &mut Grid<THREADS, BUCKETS>,
        source: &Remaining<'_, '_, K, Candidates<K::Ordered, THREADS>, THREADS>,
        cutoff: (Cutoff<K::Ordered>, Preference),
    ) {
        let key_order = source.keys.key_order;
        let ((memory, listed), capacity) = (self.memory(), self.params.candidates);
        let sorted = if segment.flags().contains(Flags::SORTED) { listed } else { 0 };
        let buffer = self.buffer(group);
        // SAFETY: the launch provides the memory for so many items.
        let sort = unsafe { SortBuffer::<K::Ordered, THREADS, ITEMS>::carve(memory.order, sorted) };
        let (is_sorted, is_alone, selected) = (sorted > 0, group.size() == 1, segment.selected());
        let store = |place, ordered, index| {
            if is_alone || !is_sorted {
                sort.set_or_write(segment, key_order, (place, ordered, index));
            } else if place < capacity {
                buffer.set(place, ordered, index);
            }
        };
        // SAFETY: the launch provides the memory; scans and reductions use it in turn.
        let scratch = unsafe { Shared::carve(Self::SCRATCH, const { block_scan_scratch(THREADS) }) };
        // SAFETY: the caller's promise, here and below: what is branched on is the same in the whole group.
        unsafe { scatter::<_, _, _, THREADS>(group, source, scratch, cutoff, store) };
        if !is_sorted {
            return;
        }
        let count = selected.min(sort.capacity);
        if !is_alone {
            // SAFETY: as above.
            if !unsafe { group.sync() } {
                return;
            }
            buffer.copy_to(sort.items, count.min(capacity), THREADS);
        }
        // SAFETY: as above.
        unsafe { block::sync() };
        // SAFETY: as above.
        unsafe { sort.write_sorted(segment, key_order, count) };
    }
}
