//! Radix selection of the k best keys by one thread-block cluster, for segments of any length.
//!
//! 1. *Load.* Each block divides its portion of the segment into *chunks*. One bulk copy brings a chunk into
//!    a *stage*, a buffer of the same size in shared memory (`load`). Chunks that get no stage are read from
//!    global memory whenever a pass needs them.
//! 2. *Bound.* The best of the few keys that a thread holds at a time is their *delegate*. A histogram of the
//!    delegates, merged across the cluster, gives a bound on the k-th key (`bound`). Keys that pass the bound
//!    go to a candidate buffer (`candidates`). If there are too few delegates, this step finds no bound.
//! 3. *Radix passes.* Each pass counts the candidates in a histogram over the interval that contains the k-th
//!    key, and narrows the interval to one bucket. The passes end when the selected keys are known
//!    (`passes`).
//! 4. *Scatter.* The blocks exchange how many items each has selected, which gives every item its output
//!    offset. They then write their items (`scatter`).
//! 5. *Sort.* For sorted output, the blocks instead send their items to one block, which sorts and writes
//!    them (`destination`).
//!
//! The *group* is the blocks of the cluster that work on the segment, and a *group barrier* synchronises
//! them. One block of the group, the *leader*, sums the blocks' histograms and sorts the output. A *sweep* is
//! one loop of a block over its keys. In this module, a *stage* is always a buffer for one chunk, and is
//! unrelated to `crate::stages`.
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
//! | `selected_items`, `scatter_by_warps` | the loops that write a block's selected items; the second is for large k |
//! | `tie_cutoff` | which ties a block selects, if the call asks for a deterministic set |
//! | `output_row`, `destination` | coalesced writes to the output row; the buffer in which the output is sorted |
//!
//! The planner chooses among three kernels:
//!
//! * `radix_resident` keeps as many keys as fit in shared memory (the *resident* keys), and reloads the
//!   others from global memory in every sweep. Its *portable* version has a fixed cluster size of 8 blocks,
//!   which every GPU with clusters supports.
//! * `radix_ring` streams all chunks through a ring of stages. That is faster than `radix_resident` when keys
//!   are read more than once and several blocks share an SM.
//! * `radix_large_k` also streams, and replaces the bound with an estimate from a sample. This is the *search
//!   for large k*.
//!
//! **Cluster barriers.** A pass takes two barriers: one before the leader reads the sum of the histograms,
//! and one before the other blocks read the leader's result. Finding the bound counts as a pass. The scatter
//! takes one barrier (two if the search for large k writes some items early), and sorted output takes one
//! more. A block may access another block's shared memory only after that block has started, and waiting for
//! that takes one further barrier. `radix_large_k` does not need this barrier, because its first remote
//! access comes after the first barrier of a pass. If one block does all the work, there are no cluster
//! barriers.
//!
//! **The keys must not change while the kernel runs.** If they do, the counts of different sweeps contradict
//! each other, and the result is arbitrary. Even so, every loop terminates and no access is out of bounds,
//! because neither property relies on the counts:
//!
//! * Each pass leaves a smaller interval
//!   ([`KeyInterval::narrow_to_bucket`](crate::primitives::interval::KeyInterval::narrow_to_bucket)).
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

/// The body of the kernel. Cluster `i` selects the k best keys of segment `i`.
///
/// # Safety
///
/// The launch must have one cluster per segment, `T::POLICY.threads_per_block` threads per block, and the
/// dynamic shared memory that the policy's [`TileGeometry`](cluster_topk_abi::layout::TileGeometry) needs for
/// `params.launch.stages` stages. For sorted output, the memory for sorting `params.launch.list_capacity`
/// items must follow the stages. `params` must describe live device memory.
///
/// If `T` streams its chunks, the segments must be contiguous, and there may be at most
/// `T::POLICY.pipeline_stages` stages.
#[inline(always)]
pub unsafe fn run<K: Key, T: RadixTuning>(params: &KernelParams) {
    let threads = const { T::POLICY.threads_per_block };
    let (segment_index, rank, cluster_size) = (cluster::index(), cluster::rank(), cluster::width());
    if segment_index >= params.num_segments {
        return;
    }
    let segment = Segment::<K>::new(params, segment_index.into());
    let (len, k) = (segment.len(), segment.selected_count());
    let (cluster_thread_index, cluster_thread_count) =
        (rank * threads + thread::index(), cluster_size * threads);
    segment.fill_padding(cluster_thread_index, cluster_thread_count);
    // SAFETY: the caller guarantees that the launch provides shared memory for this number of stages.
    let memory = unsafe { RadixSharedMemory::<K, T>::carve(params.launch.stages) };
    let destination = Destination::new(params, memory, k);
    if k == len && !destination.sorts_output() {
        // All keys are selected, or the segment is empty, so there is nothing to search for.
        for offset in strided(cluster_thread_index, k, cluster_thread_count) {
            // The key at index `offset` goes to the same offset of the output row.
            segment.write_by_index(offset, offset);
        }
        return;
    }
    if k == 0 {
        return;
    }

    let geometry = const { RadixSharedMemory::<K, T>::GEOMETRY };
    // Divide the segment into aligned chunks, and the few unaligned *edge* keys at each end.
    let split = if segment.is_contiguous() {
        SegmentSplit::aligned(&geometry, segment.address(), len)
    } else {
        SegmentSplit::without_edges(&geometry, len)
    };
    // If `k == len` here, the keys only have to be sorted, which one block does.
    let uses_single_block = k == len
        || fits_single_block(&geometry, len, params.launch.stages, params.launch.single_block_max_seg_size);
    let block_order = scan_order(params.flags);
    // Assign the chunks to the blocks.
    let partition = ClusterPartition::new(
        &split,
        if uses_single_block { 1 } else { cluster_size },
        params.launch.min_chunks_per_block,
        block_order,
    );
    if partition.is_idle(rank) {
        // An idle block can exit, because the cluster barrier does not wait for threads that have exited, and
        // no other block accesses an idle block's shared memory.
        return;
    }
    // Compute how many delegates the segment has, to decide later whether there are enough to give a bound.
    // The policy's `list_capacity` is the capacity of the candidate buffer.
    let delegate_groups = DelegateGroups::new(
        &split,
        &partition,
        K::WIDTH,
        params.launch.stages,
        const { T::POLICY.list_capacity },
    );
    let range = ChunkRange::new(&segment, &split, &partition, rank, KeyOrder::from_params(params), memory);
    let group = RadixGroup::new(&partition, rank, memory);
    if k == len {
        // All keys are selected, so this single block only has to sort them.
        for offset in strided(thread::index(), k, threads) {
            let key = segment.load_key(offset);
            destination.store(&segment, range.key_order, &group, offset, offset, key);
        }
        if thread::index() == 0 {
            // `range.segment()` below reloads the segment from these words.
            segment.store_to_shared(memory.segment_words());
        }
        // SAFETY: the branch conditions so far are block-uniform, so all threads of the block get here.
        unsafe { block::sync() };
    } else {
        let remaining = select(&segment, &range, &group, &destination, k, delegate_groups);
        if remaining == RemainingWork::Nothing || !destination.sorts_output() {
            return;
        }
        // SAFETY: all threads of the group get here. Every thread fences, because any of them may have stored
        // items in the leader's sort buffer.
        unsafe { group.sync(true) };
        if !group.is_leader() {
            return;
        }
    }
    begin_stage!("order");
    // SAFETY: the call asks for sorted output, and all threads of the block get here. A barrier has followed
    // the stores to the sort buffer.
    unsafe { destination.write_sorted(&range.segment(), range.key_order) };
}

/// Finds the k-th key and scatters the selected items to `destination`. These are steps 1 to 4 in the
/// [module documentation](self). Returns whether the items may still need step 5, the sort.
///
/// # Safety
///
/// All threads of the group must call this together, once, with 0 < `k` < the segment's length.
#[inline(always)]
unsafe fn select<K: Key, T: RadixTuning>(
    segment: &Segment<'_, K>,
    range: &ChunkRange<'_, K, T>,
    group: &RadixGroup<K, T>,
    destination: &Destination<K, T>,
    k: u32,
    delegate_groups: DelegateGroups,
) -> RemainingWork {
    if const { T::USES_LARGE_K_SEARCH } {
        begin_stage!("large k");
        large_k::select(segment, range, group, destination, k);
        return RemainingWork::SortIfRequested;
    }
    begin_stage!("load");
    load::start(segment, range, group);
    begin_stage!("bound");
    let initial_bound = bound::find(range, group, destination, k, delegate_groups);
    begin_stage!("refine");
    passes::select(range, group, destination, initial_bound)
}

/// Returns the order in which the blocks get their output offsets. Earlier blocks also take their ties first,
/// so the order is ascending if a deterministic set prefers smaller indices. This is what
/// [`ScanOrder::from_contract`] returns for the requirements that `flags` encode.
fn scan_order(flags: Flags) -> ScanOrder {
    if flags.contains(Flags::DETERMINISTIC) && !flags.contains(Flags::PREFER_LARGER_INDEX) {
        ScanOrder::Ascending
    } else {
        ScanOrder::Descending
    }
}
