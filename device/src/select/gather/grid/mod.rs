//! The grid version of gather. It supports any k, and any number of blocks, which exchange results through
//! global memory.
//!
//! 1. *Sample.* Every block estimates a bound on the k-th item from the same sample of the keys. If there are
//!    many blocks, they take a larger sample together.
//! 2. *Filter.* All keys are read once. Each block keeps the keys of its part that pass the bound, which are
//!    its candidates.
//! 3. *Gather.* If the candidates of all blocks fit in one block's buffer, the last block to reach the
//!    barrier takes them all and continues alone. Otherwise each block continues with its own candidates.
//! 4. *Select.* A block that continues alone tries to select, sort and write the items in one pass. If that
//!    succeeds, the remaining steps are skipped.
//! 5. *Refine.* Histograms of the candidates find the k-th item.
//! 6. *Scatter.* The blocks write the selected items to the output row. If this kernel has to sort the
//!    output, one block gathers, sorts and writes them instead.
//!
//! For large k, the launch can ask for a *partition* in place of the first three steps. A partition is also
//! the fallback if the bound was wrong, or if a block has more candidates than its buffer can hold.
//!
//! The group consists of the blocks that answer a [`RollCall`], so it may be smaller than the launch planned.
//! A short segment is handled by one block alone.
//!
//! A second kernel, compiled with `HAS_OPTIONS`, can also compare magnitudes and write the k-th key. It is
//! separate because much of a call's time goes into fetching instructions that run only once. In a combined
//! kernel, plain calls would pay even for the code that they skip.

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

/// The most keys for each thread of a block in segments that one block of a group selects from alone.
const SINGLE_BLOCK_MAX_KEYS_PER_THREAD: u32 = 16;

/// About the clock cycles that one block needs for a byte of keys.
const CYCLES_PER_BYTE: f32 = 1.0 / 16.0;

/// Selects from the segment of this block's group.
///
/// There is no loop over segments. With one, the compiler computes much in advance and spills it, which
/// delays the first load by microseconds.
///
/// # Safety
///
/// `THREADS` and `BUCKETS` make a [`GridPolicy`]. Launched with a group for each segment, of as many blocks
/// of `THREADS` threads as [`KernelParams`] says, and the dynamic shared memory of [`GridMemory`].
/// A group has at most `THREADS / 2` blocks. A block has room for at
/// least `THREADS` candidates. `params` describes live device memory, and the part of the workspace that
/// [`GridWorkspace`] names is zero.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32, const BUCKETS: u32, const HAS_OPTIONS: bool>(
    params: &KernelParams,
) {
    // The fill goes by a block's place in the launch, since a block that is too late for the roll call does it, too.
    let launched = GatherMember::for_grid(params.launch.members);
    let segment = segment_or_return!(launched, params, true);
    // One block alone takes less time for a short segment than a barrier between several.
    let expected_blocks = if segment.len() <= const { SINGLE_BLOCK_MAX_KEYS_PER_THREAD * THREADS } {
        1
    } else {
        launched.group_size
    };
    if launched.rank >= expected_blocks {
        return;
    }
    let single_block_cycles = segment.len() as f32 * const { K::BYTES as f32 * CYCLES_PER_BYTE };
    let roll_call = RollCall { expected_blocks, single_block_cycles };
    let group_index = launched.segment_index;
    // An `Option` of the worker would hold `params`, which the compiler would then copy to local memory.
    let Some(grid) =
        GridWorker::<K, THREADS, BUCKETS, HAS_OPTIONS>::join_group(params, group_index, roll_call)
    else {
        return;
    };
    let mut worker = GridWorker::<K, THREADS, BUCKETS, HAS_OPTIONS> {
        params,
        grid,
        group_index,
        marker: core::marker::PhantomData,
    };
    // SAFETY: the whole group is here.
    unsafe { worker.select_as_group(&segment, segment.selected_count()) };
}

/// A block of the kernel: its parameters and its place in its group.
///
/// Offsets into memory are computed from [`opaque`] values where they are used. Otherwise the compiler
/// computes them in advance and keeps them in registers.
struct GridWorker<'p, K, const THREADS: u32, const BUCKETS: u32, const HAS_OPTIONS: bool> {
    params: &'p KernelParams,
    grid: GridGroup<THREADS, BUCKETS>,
    /// The number of its group.
    group_index: u32,
    marker: core::marker::PhantomData<K>,
}

impl<'p, K: Key, const THREADS: u32, const BUCKETS: u32, const HAS_OPTIONS: bool>
    GridWorker<'p, K, THREADS, BUCKETS, HAS_OPTIONS>
{
    const POLICY: GridPolicy = GridPolicy { threads: THREADS, buckets: BUCKETS };

    /// This block in the group with that number, unless it is too late for the roll call.
    ///
    /// # Safety
    ///
    /// As for [`run`].
    #[inline(always)]
    unsafe fn join_group(
        params: &KernelParams,
        group: u32,
        roll_call: RollCall,
    ) -> Option<GridGroup<THREADS, BUCKETS>> {
        // Only the offsets of the first parts are needed here. They do not depend on the sizes that are 0
        // here.
        let memory = GridMemory::new(Self::POLICY, <K::Ordered as Scalar>::BYTES, 0, 0);
        let bytes = const { 4 * GridWorkspace::exchange_words(BUCKETS) as u64 };
        let exchange = params.launch.workspace.wrapping_add(u64::from(group).wrapping_mul(bytes));
        GridGroup::join(roll_call, exchange, &memory)
    }

    /// This block's shared memory, and how many selected items it has room for.
    #[inline(always)]
    fn memory_layout(&self) -> (GridMemory, u32) {
        let (candidates, listed) =
            (opaque(self.params.launch.candidate_capacity), opaque(self.params.launch.list_capacity));
        (GridMemory::new(Self::POLICY, <K::Ordered as Scalar>::BYTES, candidates, listed), listed)
    }

    /// The buffer for this block's candidates, and how many fit it.
    #[inline(always)]
    fn candidate_buffer(&self) -> (SharedItems<K::Ordered, u32>, u32) {
        let capacity = self.params.launch.candidate_capacity;
        let memory = GridMemory::new(Self::POLICY, <K::Ordered as Scalar>::BYTES, capacity, 0);
        // SAFETY: the launch provides the memory.
        (unsafe { SharedItems::carve(memory.candidates, memory.indices, capacity) }, capacity)
    }

    /// What becomes of the signs of the keys.
    #[inline(always)]
    fn signs(&self) -> SignMode {
        if HAS_OPTIONS { SignMode::from_params(self.params) } else { SignMode::KEEP }
    }

    /// The part of a segment's keys that this block reads as a member of `group`.
    #[inline(always)]
    fn block_keys<'s>(
        &self,
        segment: &Segment<'s, K>,
        group: &GridGroup<THREADS, BUCKETS>,
    ) -> GlobalKeys<'s, K, THREADS> {
        GlobalKeys::new(segment, KeyOrder::from_params(self.params), group.rank(), group.size())
            .with_sign_mode(self.signs())
    }

    /// Selects the `k` best keys of a segment, at least one.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    unsafe fn select_as_group(&mut self, segment: &Segment<'_, K>, k: u32) {
        let call = self.params;
        let (key_order, preference) =
            (KeyOrder::from_params(call), TiePreference::from_flags(call.flags, segment.len()));
        let mut filtered = None;
        if call.launch.always_partitions == 0 {
            let keys = self.block_keys(segment, &self.grid);
            // SAFETY: what is branched on is the same in the whole group.
            let sampled = unsafe { self.estimate_bound(&keys, k, segment.len(), preference) };
            let (list, room) = self.candidate_buffer();
            let own = find_candidates(&self.grid.block, &keys, sampled.cutoff, preference, list, room).count;
            let ControlFlow::Continue(gathered) = self.gather_candidates(own, k, sampled) else { return };
            filtered = gathered;
        }
        let mut gathered = match filtered {
            Some(gathered) => gathered,
            None => self.partition(segment, k),
        };
        let (memory, listed) = self.memory_layout();
        // The single pass takes each key from its ordered key, and does not tell which is the k-th.
        if !HAS_OPTIONS && gathered.group.size() == 1 && k <= listed {
            // SAFETY: the launch provides the memory.
            let select =
                unsafe { BucketSelect::<_, THREADS, BUCKETS>::carve(memory.select_memory(), listed) };
            // SAFETY: each thread reads the candidates that it has written.
            let outcome = unsafe { select.write_best(segment, key_order, &gathered.candidates) };
            let BucketSelectOutcome::Declined { min_key, max_key } = outcome else { return };
            gathered.search = KthSearch { min_key, max_key, may_have_better: false, ..gathered.search };
        }
        let cutoff = refine(&mut gathered.group, &gathered.candidates, preference, gathered.search);
        if HAS_OPTIONS && call.options.kth_keys | call.options.better_counts != 0 {
            self.write_kth(segment, &mut gathered, cutoff, preference);
        }
        if self.writes_items() {
            self.write_selected(segment, gathered, cutoff, preference);
        }
    }

    /// Whether the call has an output for the items. One for the k-th key alone has none.
    #[inline(always)]
    fn writes_items(&self) -> bool {
        !HAS_OPTIONS
            || self.params.flags.contains(Flags::WRITE_KEYS)
            || self.params.value_kind != ValueKind::None
    }
}
