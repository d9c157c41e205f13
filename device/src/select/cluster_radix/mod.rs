//! Selects the k best keys of a segment with one thread-block cluster, for segments of any length. In five
//! steps:
//!
//! 1. *Load.* Each block divides its part of the segment into *chunks*. One bulk copy brings a chunk to a
//!    *stage*, a buffer of that size in shared memory (`load`). Chunks for which there is no stage are read
//!    from global memory when a pass needs them.
//! 2. *Bound.* The best key of each small group of keys is its *delegate*. A histogram of the delegates,
//!    merged over the cluster, bounds the k-th key (`bound`). Keys within the bound go to a candidate buffer
//!    (`candidates`).
//! 3. *Radix passes.* Each pass counts the candidates in a histogram over the interval that holds the k-th
//!    key, and narrows the interval to one bucket, until it is known which keys are selected (`passes`).
//! 4. *Scatter.* Blocks exchange how many items they have selected, which gives every item its output offset,
//!    and write their items (`scatter`).
//! 5. *Sort.* If the output is sorted, blocks send their items to one block instead, which sorts and writes
//!    them (`destination`).
//!
//! | file | what it has |
//! | --- | --- |
//! | `tuning`, `memory` | compile-time parameters; the arrays in shared memory |
//! | `tile`, `chunk_range`, `ring`, `sweep` | a block's keys, and the loops over them |
//! | `group`, `pass_result`, `histogram` | the blocks together: barrier, leader, merged histograms |
//! | `load`, `bound`, `candidates`, `passes` | the search for the k-th key |
//! | `ranking` | the end of the search if few keys are left: all of them compared with each other |
//! | `sample`, `large_k` | the search for a k that is too large for candidate buffers |
//! | `scatter` | the output offsets, for which blocks exchange their counts |
//! | `selected`, `scatter_by_warps` | the loops that write a block's selected items; the second is for large k |
//! | `cutoff` | which ties a block selects, if the call asks for a deterministic set |
//! | `output_row`, `destination` | coalesced writes to the output row; the buffer in which sorted output is sorted |
//!
//! There are three kernels, and the planner chooses. `radix_resident` loads the keys that do not fit shared
//! memory from global memory in every pass; with a fixed width of 8 blocks it is the *portable* kernel.
//! `radix_ring` streams all chunks through a ring of stages, which is faster if keys are read more
//! than once while several blocks share a multiprocessor. `radix_large_k` does that, too, and has the search
//! for large k.
//!
//! **Barriers of the cluster.** A pass takes two: one before the leader reads the sum of the histograms, one
//! before the other blocks read its result. The bound is such a pass. Each round of the scatter takes one,
//! and sorted output one more. Before the first access to another block's memory, all blocks must have
//! started: one more barrier makes sure of it, except in `radix_large_k`, which accesses that memory only
//! after the first barrier of a pass. If one block does all the work, there are none.
//!
//! **Keys must not change while the kernel runs.** If they do, the counts of different sweeps contradict each
//! other, and the result is arbitrary. But every loop ends, and no access is out of bounds, because neither
//! relies on the counts: each pass leaves a smaller
//! interval ([`KeyInterval::narrowed`](crate::primitives::interval::KeyInterval::narrowed)); all blocks read
//! from the leader what decides which barriers follow; and an address that comes from a count is checked
//! where it is used, an output offset against k, a place in a buffer or a histogram against its length.
//!
//! The delegates are those of Gaihre et al., "Dr. Top-k: delegate-centric Top-k on GPUs", SC '21.

mod bound;
mod candidates;
mod chunk_range;
mod cutoff;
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
mod selected;
mod sweep;
#[cfg(all(test, not(target_arch = "nvptx64")))]
mod tests;
mod tile;
mod tuning;

pub use tuning::{DefaultTuning, LargeK, Streamed, Streaming, Tuning};

use crate::arch::{begin_stage, block, cluster, thread};
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use chunk_range::ChunkRange;
use cluster_topk_abi::params::{Flags, KernelParams};
use cluster_topk_abi::partition::{ClusterPartition, KeyGroups, ScanOrder, SegmentSplit, fits_single_block};
use destination::Destination;
use group::Group;
use memory::Memory;
use passes::Remaining;

/// Selects segment `cluster index`.
///
/// # Safety
///
/// Launched with one cluster per segment, blocks of the policy's threads, and dynamic shared memory for
/// `params.launch.stages` stages of the policy's [`TileGeometry`](cluster_topk_abi::layout::TileGeometry);
/// `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Key, T: Tuning>(params: &KernelParams) {
    let threads = const { T::POLICY.threads_per_block };
    let (number, rank, width) = (cluster::index(), cluster::rank(), cluster::width());
    if number >= params.num_segments {
        return;
    }
    let segment = Segment::<K>::of(params, number.into());
    let (len, k) = (segment.len(), segment.selected());
    let (thread_of_cluster, threads_of_cluster) = (rank * threads + thread::index(), width * threads);
    segment.fill(thread_of_cluster, threads_of_cluster);
    // SAFETY: the launch provides the memory.
    let memory = unsafe { Memory::<K, T>::carve(params.launch.stages) };
    let destination = Destination::of(params, memory, k);
    if k == len && !destination.sorts() {
        // All keys are selected, or there are none.
        for offset in strided(thread_of_cluster, k, threads_of_cluster) {
            segment.write(offset, offset);
        }
        return;
    }
    if k == 0 {
        return;
    }

    let geometry = const { Memory::<K, T>::GEOMETRY };
    let split = if segment.is_contiguous() {
        SegmentSplit::aligned(&geometry, segment.address(), len)
    } else {
        SegmentSplit::generic(&geometry, len)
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
    let key_groups =
        KeyGroups::of(&split, &partition, K::WIDTH, params.launch.stages, const { T::POLICY.list_capacity });
    let range = ChunkRange::of(&segment, &split, &partition, rank, KeyOrder::of(params), memory);
    let group = Group::of(&partition, rank, memory);
    if k == len {
        // All keys are selected, and sorted by one block.
        for offset in strided(thread::index(), k, threads) {
            let key = segment.load_key(offset);
            destination.store(&segment, range.key_order, &group, offset, offset, key);
        }
        if thread::index() == 0 {
            segment.store(memory.segment());
        }
        // SAFETY: the whole block is here: what was branched on is the same for all its threads.
        unsafe { block::sync() };
    } else {
        let remaining = select(&segment, &range, &group, &destination, k, key_groups);
        if remaining == Remaining::Nothing || !destination.sorts() {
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
unsafe fn select<K: Key, T: Tuning>(
    segment: &Segment<'_, K>,
    range: &ChunkRange<'_, K, T>,
    group: &Group<K, T>,
    destination: &Destination<K, T>,
    k: u32,
    key_groups: KeyGroups,
) -> Remaining {
    if const { T::LARGE_K } {
        begin_stage!("large k");
        large_k::select(segment, range, group, destination, k);
        return Remaining::Sort;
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
