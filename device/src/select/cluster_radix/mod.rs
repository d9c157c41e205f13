//! Radix selection of the k best keys by one thread-block cluster, for segments of any length.
//!
//! 1. *Load.* Each block divides its part of the segment into *chunks*. One bulk copy brings a chunk into a
//!    *stage*, a buffer of the same size in shared memory (`load`). Chunks that get no stage are read from
//!    global memory whenever a pass needs them.
//! 2. *Bound.* The best key of each small group of keys is the group's *delegate*. A histogram of the
//!    delegates, merged across the cluster, gives a bound on the k-th key (`bound`). Keys that pass the bound
//!    go to a candidate buffer (`candidates`).
//! 3. *Radix passes.* Each pass counts the candidates in a histogram over the interval that contains the k-th
//!    key, and narrows the interval to one bucket. The passes end when the selected keys are known
//!    (`passes`).
//! 4. *Scatter.* The blocks exchange how many items each has selected, which gives every item its output
//!    offset. They then write their items (`scatter`).
//! 5. *Sort.* For sorted output, the blocks instead send their items to one block, which sorts and writes
//!    them (`destination`).
//!
//! | file | contents |
//! | --- | --- |
//! | `tuning`, `memory` | compile-time parameters; the arrays in shared memory |
//! | `tile`, `chunk_range`, `ring`, `sweep` | a block's keys, and the loops over them |
//! | `group`, `pass_result`, `histogram` | cooperation between blocks: the barrier, the leader and merged histograms |
//! | `load`, `bound`, `candidates`, `passes` | the search for the k-th key |
//! | `ranking` | the end of the search, which compares the last few keys with each other |
//! | `sample`, `large_k` | the search when k is too large for the candidate buffers |
//! | `scatter` | the output offsets, for which the blocks exchange their counts |
//! | `selected`, `scatter_by_warps` | the loops that write a block's selected items; the second is for large k |
//! | `tie_cutoff` | which ties a block selects, if the call asks for a deterministic set |
//! | `output_row`, `destination` | coalesced writes to the output row; the buffer in which the output is sorted |
//!
//! The planner chooses among three kernels:
//!
//! * `radix_resident` keeps as many keys as fit in shared memory, and reloads the rest from global memory in
//!   every pass. With a fixed cluster size of 8 blocks it is the *portable* kernel.
//! * `radix_ring` streams all chunks through a ring of stages. That is faster when keys are read more than
//!   once and several blocks share an SM.
//! * `radix_large_k` also streams, and adds the search for large k.
//!
//! **Cluster barriers.** A pass takes two barriers: one before the leader reads the sum of the histograms,
//! and one before the other blocks read the leader's result. Finding the bound counts as a pass. Each round
//! of the scatter takes one barrier, and sorted output takes one more. A block may access another block's
//! shared memory only after that block has started, which takes one further barrier. `radix_large_k` does not
//! need this barrier, because its first such access comes after the first barrier of a pass. If one block
//! does all the work, there are no cluster barriers.
//!
//! **The keys must not change while the kernel runs.** If they do, the counts of different sweeps contradict
//! each other, and the result is arbitrary. Even so, every loop terminates and no access is out of bounds,
//! because neither property relies on the counts:
//!
//! * Each pass leaves a smaller interval
//!   ([`KeyInterval::narrowed`](crate::primitives::interval::KeyInterval::narrowed)).
//! * Every value that determines which barriers follow is read from the leader, so all blocks agree on it.
//! * Every address that is computed from a count is checked where it is used. An output offset is checked
//!   against k, and an index into a buffer or a histogram is checked against its length.
//!
//! Delegates come from Gaihre et al., "Dr. Top-k: delegate-centric Top-k on GPUs", SC '21.

mod bound;
mod candidates;
mod chunk_range;
mod destination;
mod group;
mod histogram;
mod large_k;
mod load;
mod memory;
mod output_row;
mod pass_result;
mod passes;
mod ranking;
mod ring;
mod sample;
mod scatter;
mod scatter_by_warps;
mod selected_items;
mod sweep;
#[cfg(all(test, not(target_arch = "nvptx64")))]
mod tests;
mod tie_cutoff;
mod tile;
mod tuning;

pub use tuning::{DefaultTuning, LargeKTuning, RadixTuning, RingTuning, StreamedTuning};

use crate::arch::{begin_stage, block, cluster, thread};
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use chunk_range::ChunkRange;
use cluster_topk_abi::params::{Flags, KernelParams};
use cluster_topk_abi::partition::{
    ClusterPartition, DelegateGroups, ScanOrder, SegmentSplit, fits_single_block,
};
use destination::Destination;
use group::RadixGroup;
use memory::RadixSharedMemory;
use passes::RemainingWork;

/// Selects segment `cluster index`.
///
/// # Safety
///
/// Launched with one cluster per segment, blocks of the policy's threads, and dynamic shared memory for
/// `params.launch.stages` stages of the policy's [`TileGeometry`](cluster_topk_abi::layout::TileGeometry);
/// `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Key, T: RadixTuning>(params: &KernelParams) {
    let threads = const { T::POLICY.threads_per_block };
    let (number, rank, width) = (cluster::index(), cluster::rank(), cluster::width());
    if number >= params.num_segments {
        return;
    }
    let segment = Segment::<K>::new(params, number.into());
    let (len, k) = (segment.len(), segment.selected_count());
    let (thread_of_cluster, threads_of_cluster) = (rank * threads + thread::index(), width * threads);
    segment.fill_padding(thread_of_cluster, threads_of_cluster);
    // SAFETY: the launch provides the memory.
    let memory = unsafe { RadixSharedMemory::<K, T>::carve(params.launch.stages) };
    let destination = Destination::new(params, memory, k);
    if k == len && !destination.sorts_output() {
        // All keys are selected, or there are none.
        for offset in strided(thread_of_cluster, k, threads_of_cluster) {
            segment.write_by_index(offset, offset);
        }
        return;
    }
    if k == 0 {
        return;
    }

    let geometry = const { RadixSharedMemory::<K, T>::GEOMETRY };
    let split = if segment.is_contiguous() {
        SegmentSplit::aligned(&geometry, segment.address(), len)
    } else {
        SegmentSplit::without_edges(&geometry, len)
    };
    let is_single = k == len
        || fits_single_block(&geometry, len, params.launch.stages, params.launch.single_block_max_seg_size);
    let scan = scan_order(params.flags);
    let partition = ClusterPartition::new(
        &split,
        if is_single { 1 } else { width },
        params.launch.min_chunks_per_block,
        scan,
    );
    if partition.is_idle(rank) {
        // The cluster barrier does not wait for threads that have exited, and no other block uses this one's
        // memory.
        return;
    }
    let key_groups = DelegateGroups::new(
        &split,
        &partition,
        K::WIDTH,
        params.launch.stages,
        const { T::POLICY.list_capacity },
    );
    let range = ChunkRange::new(&segment, &split, &partition, rank, KeyOrder::from_params(params), memory);
    let group = RadixGroup::new(&partition, rank, memory);
    if k == len {
        // All keys are selected, and sorted by one block.
        for offset in strided(thread::index(), k, threads) {
            let key = segment.load_key(offset);
            destination.store(&segment, range.key_order, &group, offset, offset, key);
        }
        if thread::index() == 0 {
            segment.store_to_shared(memory.segment_words());
        }
        // SAFETY: the whole block is here: what was branched on is the same for all its threads.
        unsafe { block::sync() };
    } else {
        let remaining = select(&segment, &range, &group, &destination, k, key_groups);
        if remaining == RemainingWork::Nothing || !destination.sorts_output() {
            return;
        }
        // SAFETY: every thread may have stored items in the leader's memory.
        unsafe { group.sync(true) };
        if !group.is_leader() {
            return;
        }
    }
    begin_stage!("order");
    // SAFETY: the whole block is here, after a barrier.
    unsafe { destination.write_sorted(&range.segment(), range.key_order) };
}

/// Steps 1 to 4.
///
/// # Safety
///
/// All threads of every block that works on the segment call it together.
#[inline(always)]
unsafe fn select<K: Key, T: RadixTuning>(
    segment: &Segment<'_, K>,
    range: &ChunkRange<'_, K, T>,
    group: &RadixGroup<K, T>,
    destination: &Destination<K, T>,
    k: u32,
    key_groups: DelegateGroups,
) -> RemainingWork {
    if const { T::USES_LARGE_K_SEARCH } {
        begin_stage!("large k");
        large_k::select(segment, range, group, destination, k);
        return RemainingWork::SortIfRequested;
    }
    begin_stage!("load");
    load::start(segment, range, group);
    begin_stage!("bound");
    let start = bound::find(range, group, destination, k, key_groups);
    begin_stage!("refine");
    passes::select(range, group, destination, start)
}

/// The order in which blocks get their output offsets: [`ScanOrder::of`] of the contract that the flags stand
/// for.
fn scan_order(flags: Flags) -> ScanOrder {
    if flags.contains(Flags::DETERMINISTIC) && !flags.contains(Flags::PREFER_LARGER_INDEX) {
        ScanOrder::Ascending
    } else {
        ScanOrder::Descending
    }
}
