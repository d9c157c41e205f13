//! The grid version of gather. It supports any k, and any number of blocks, which exchange results through
//! global memory.
//!
//! 1. *Sample.* Every block estimates a bound on the k-th item from the same sample of the keys. If there are
//!    many blocks, they take a larger sample together.
//! 2. *Filter.* All keys are read once. Each block keeps the keys of its portion that pass the bound, which
//!    are its candidates.
//! 3. *Gather.* If the candidates of all blocks fit in one block's buffer, the last block to reach the
//!    barrier takes them all and continues alone. Otherwise each block continues with its own candidates.
//! 4. *Select.* A block that continues alone tries to select, sort and write the items with a single
//!    histogram. If that succeeds, the remaining steps are skipped. The kernel with options does not try
//!    this, nor does a block whose shared memory has no space for k selected items.
//! 5. *Refine.* Histograms of the candidates find the k-th item.
//! 6. *Scatter.* The blocks write the selected items to the output row. If this kernel has to sort the
//!    output, one block gathers, sorts and writes them instead.
//!
//! For large k, the launch can ask for a *partition* in place of the first three steps. It counts the keys in
//! a histogram, writes those that are certain to be selected, and keeps only the keys near the k-th key as
//! candidates (see the module `partition`). A partition is also the fallback if fewer than k keys pass the
//! bound, or if a block has more candidates than its buffer can hold.
//!
//! Blocks can wait for each other only if they run at the same time. Each block therefore first registers
//! itself in a [`RollCall`]. The *group* that works on a segment consists of the blocks that do so before a
//! timeout, and may be smaller than the launch planned. A short segment is handled by one block alone.
//!
//! A second kernel, compiled with `HAS_OPTIONS`, can also compare magnitudes and write the k-th key. It is
//! separate because much of a call's time goes into fetching instructions that run only once. In a combined
//! kernel, calls without options would pay even for the code that they skip.

mod kth;
mod partition;
mod steps;

use super::candidates::find_candidates;
use super::prologue::{GatherMember, segment_or_return};
use crate::arch::{Scalar, opaque};
use crate::group::{GridGroup, Group, RollCall};
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::signs::SignMode;
use crate::primitives::ties::TiePreference;
use crate::source::GlobalKeys;
use crate::stages::refine::{KthSearch, refine};
use crate::stages::select::{BucketSelect, BucketSelectOutcome};
use cluster_topk_abi::params::{Flags, KernelParams, ValueKind};
use cluster_topk_abi::policy::{GridMemory, GridPolicy, GridWorkspace};
use core::ops::ControlFlow;

/// If a segment has at most this many times `THREADS` keys, a single block selects from it alone.
const SINGLE_BLOCK_MAX_KEYS_PER_THREAD: u32 = 16;

/// The approximate number of clock cycles that a single block needs per byte of keys. The roll call derives
/// its timeout from this estimate.
const CYCLES_PER_BYTE: f32 = 1.0 / 16.0;

/// The grid kernel's entry point. Each group of blocks selects from one segment.
///
/// The kernel deliberately has no loop over segments. With such a loop, the compiler computes many values in
/// advance and spills them, which delays the first load by microseconds.
///
/// # Safety
///
/// * `THREADS` and `BUCKETS` must form a valid [`GridPolicy`].
/// * The kernel must be launched with one group per segment. Each group must have `params.launch.members`
///   blocks of `THREADS` threads, and that number of blocks must be at most `THREADS / 2`.
/// * The launch must provide the dynamic shared memory of [`GridMemory`], with space for at least `THREADS`
///   candidates per block.
/// * `params` must describe live device memory, and the first [`GridWorkspace::zeroed_bytes`] of the
///   workspace must be zero.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32, const BUCKETS: u32, const HAS_OPTIONS: bool>(
    params: &KernelParams,
) {
    // `launched_member` is this block's position in the launch, before the roll call assigns the ranks. The
    // work of padding the output row is divided by that position, because blocks that miss the roll call
    // write their portion of the padding too.
    let launched_member = GatherMember::for_grid(params.launch.members);
    let segment = segment_or_return!(launched_member, params, /* fills_padding */ true);
    // For a short segment, one block finishes sooner than several blocks could pass a barrier.
    let expected_blocks = if segment.len() <= const { SINGLE_BLOCK_MAX_KEYS_PER_THREAD * THREADS } {
        1
    } else {
        launched_member.group_size
    };
    if launched_member.rank >= expected_blocks {
        return;
    }
    let single_block_cycles = segment.len() as f32 * const { K::BYTES as f32 * CYCLES_PER_BYTE };
    let roll_call = RollCall { expected_blocks, single_block_cycles };
    let group_index = launched_member.segment_index;
    // `join_block_group` returns only the group. An `Option` of the whole worker would contain `params`,
    // which the compiler would then copy to local memory.
    let Some(grid) =
        GridWorker::<K, THREADS, BUCKETS, HAS_OPTIONS>::join_block_group(params, group_index, roll_call)
    else {
        return;
    };
    let mut worker = GridWorker::<K, THREADS, BUCKETS, HAS_OPTIONS> {
        params,
        grid,
        group_index,
        marker: core::marker::PhantomData,
    };
    // SAFETY: every thread of every block that has answered the roll call gets here.
    unsafe { worker.select_as_group(&segment, segment.selected_count()) };
}

/// The state of one block of the grid kernel: the kernel's parameters and the block's group.
///
/// The methods recompute memory offsets at each use, from values that pass through [`opaque`]. Otherwise the
/// compiler would compute the offsets in advance and keep them in registers.
struct GridWorker<'p, K, const THREADS: u32, const BUCKETS: u32, const HAS_OPTIONS: bool> {
    params: &'p KernelParams,
    /// The blocks that have answered the roll call.
    grid: GridGroup<THREADS, BUCKETS>,
    /// The index of the block's group, which is also the index of its segment.
    group_index: u32,
    marker: core::marker::PhantomData<K>,
}

impl<'p, K: Key, const THREADS: u32, const BUCKETS: u32, const HAS_OPTIONS: bool>
    GridWorker<'p, K, THREADS, BUCKETS, HAS_OPTIONS>
{
    const POLICY: GridPolicy = GridPolicy { threads: THREADS, buckets: BUCKETS };

    /// Answers the roll call of group `group_index`, and returns this block's handle to that group. Returns
    /// `None` if the block is too late for the roll call.
    ///
    /// # Safety
    ///
    /// The conditions of [`run`] apply. All threads of the block must call this function together, once.
    #[inline(always)]
    unsafe fn join_block_group(
        params: &KernelParams,
        group_index: u32,
        roll_call: RollCall,
    ) -> Option<GridGroup<THREADS, BUCKETS>> {
        // Only the offsets of the first regions are needed here. They do not depend on the capacities for
        // candidates and for selected items, which can therefore both be 0.
        let memory = GridMemory::new(Self::POLICY, <K::Ordered as Scalar>::BYTES, 0, 0);
        // The workspace starts with one *exchange region* per group, for its counters and histograms.
        let exchange_bytes = const { 4 * GridWorkspace::exchange_words(BUCKETS) as u64 };
        let exchange =
            params.launch.workspace.wrapping_add(u64::from(group_index).wrapping_mul(exchange_bytes));
        GridGroup::join(roll_call, exchange, &memory)
    }

    /// Returns the layout of this block's shared memory, and the number of selected items for which the
    /// layout has space.
    #[inline(always)]
    fn memory_layout(&self) -> (GridMemory, u32) {
        let (candidate_capacity, max_selected) =
            (opaque(self.params.launch.candidate_capacity), opaque(self.params.launch.list_capacity));
        (
            GridMemory::new(Self::POLICY, <K::Ordered as Scalar>::BYTES, candidate_capacity, max_selected),
            max_selected,
        )
    }

    /// Returns the buffer for this block's candidates, and its capacity.
    #[inline(always)]
    fn candidate_buffer(&self) -> (SharedItems<K::Ordered, u32>, u32) {
        let capacity = self.params.launch.candidate_capacity;
        // The offsets of the buffer do not depend on the space for selected items, so 0 is passed for that.
        let memory = GridMemory::new(Self::POLICY, <K::Ordered as Scalar>::BYTES, capacity, 0);
        // SAFETY: the launch provides the shared memory of `GridMemory` for this capacity.
        (unsafe { SharedItems::carve(memory.candidates, memory.indices, capacity) }, capacity)
    }

    /// Returns whether keys are compared with their signs or by magnitude.
    #[inline(always)]
    fn signs(&self) -> SignMode {
        if HAS_OPTIONS { SignMode::from_params(self.params) } else { SignMode::KEEP }
    }

    /// Returns the part of the segment's keys that this block reads as a member of `group`.
    #[inline(always)]
    fn block_keys<'s>(
        &self,
        segment: &Segment<'s, K>,
        group: &GridGroup<THREADS, BUCKETS>,
    ) -> GlobalKeys<'s, K, THREADS> {
        GlobalKeys::new(segment, KeyOrder::from_params(self.params), group.rank(), group.size())
            .with_sign_mode(self.signs())
    }

    /// Selects the `k` best keys of `segment`, and writes the results. `k` must be at least 1.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this function together.
    #[inline(always)]
    unsafe fn select_as_group(&mut self, segment: &Segment<'_, K>, k: u32) {
        let params = self.params;
        let (key_order, preference) =
            (KeyOrder::from_params(params), TiePreference::from_flags(params.flags, segment.len()));
        // This stays `None` if the launch skips the filter, or if the bound fails. A partition then follows.
        let mut filter_result = None;
        if params.launch.always_partitions == 0 {
            let keys = self.block_keys(segment, &self.grid);
            // SAFETY: the branch is uniform across the group.
            let estimate = unsafe { self.estimate_bound(&keys, k, segment.len(), preference) };
            let (list, capacity) = self.candidate_buffer();
            let block_candidate_count =
                find_candidates(&self.grid.block, &keys, estimate.cutoff, preference, list, capacity).count;
            let ControlFlow::Continue(gathered) = self.gather_candidates(block_candidate_count, k, estimate)
            else {
                return;
            };
            filter_result = gathered;
        }
        let mut gathered = match filter_result {
            Some(gathered) => gathered,
            None => self.partition(segment, k),
        };
        let (memory, max_selected) = self.memory_layout();
        // A block that continues alone first tries to select with a single histogram. The kernel with options
        // cannot use this shortcut, for two reasons. The shortcut rebuilds each key from its ordered key,
        // which has lost the sign if magnitudes are compared. It also does not report which item is the k-th.
        if !HAS_OPTIONS && gathered.group.size() == 1 && k <= max_selected {
            // SAFETY: the launch provides this memory, laid out for `max_selected` items.
            let select =
                unsafe { BucketSelect::<_, THREADS, BUCKETS>::carve(memory.select_memory(), max_selected) };
            // SAFETY: the branch is uniform across the block, and each thread reads only the candidates that
            // it has written itself.
            let outcome = unsafe { select.write_best(segment, key_order, &gathered.candidates) };
            // `Declined` means that a bucket was too full, and that nothing has been written.
            let BucketSelectOutcome::Declined { min_key, max_key } = outcome else { return };
            gathered.search = KthSearch { min_key, max_key, may_have_better: false, ..gathered.search };
        }
        // The cutoff is a threshold on key and index, which exactly the selected candidates pass.
        let cutoff = refine(&mut gathered.group, &gathered.candidates, preference, gathered.search);
        // Both fields are addresses of outputs, and are 0 if the call does not have that output. Unlike in C,
        // `|` binds more tightly than `!=`.
        if HAS_OPTIONS && params.options.kth_keys | params.options.better_counts != 0 {
            self.write_kth(segment, &mut gathered, cutoff, preference);
        }
        if self.writes_items() {
            self.write_selected(segment, gathered, cutoff, preference);
        }
    }

    /// Returns whether the call has an output for the selected items. A call that asks only for the k-th key
    /// has none.
    #[inline(always)]
    fn writes_items(&self) -> bool {
        !HAS_OPTIONS
            || self.params.flags.contains(Flags::WRITE_KEYS)
            || self.params.value_kind != ValueKind::None
    }
}
