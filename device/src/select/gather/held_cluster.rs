//! Selects the k best keys of a segment with one thread-block cluster whose blocks hold all keys in registers. Blocks wait for each other once.
//!
//! 1. *Bound.* Each block takes [lines](SegmentLines) from everywhere in the segment, and bounds the best of its own keys by delegates, as
//!    [`block_select`](crate::select::block) does.
//! 2. *Gather.* It writes its keys within the bound, its *candidates*, to a row of its own in the shared memory of the cluster's first block: more
//!    than it is likely to have of the k best.
//! 3. *Select.* The first block selects from all candidates, and writes the k best.
//!
//! If keys change while the kernel runs, the result is arbitrary, but every loop ends and no access is out of bounds: an address that comes from a
//! count is checked where it is used.

use super::deliver::cluster::Rows;
use super::find::held::{self, write_best};
use super::finish::{Header, holds_candidates, select_best_of_blocks};
use crate::arch::shared::Shared;
use crate::arch::{Scalar, begin_stage, block, cluster, fence, opaque, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::params::LaunchParams;
use cluster_topk_abi::policy::{ClusterLists, RegisterTile, SegmentLines};

/// Selects segment `cluster index`.
///
/// # Safety
///
/// `GROUPS` divides `ITEMS`. Launched with one cluster per segment and blocks of `THREADS` threads; the width of the cluster and `THREADS` are
/// powers of two, `THREADS` at least 32. The launch provides the dynamic shared memory of [`ClusterLists`] for rows of
/// [`LaunchParams::candidates`](cluster_topk_abi::params::LaunchParams::candidates) candidates and for [`LaunchParams::listed`](cluster_topk_abi::params::LaunchParams::listed) selected items, at least k. The blocks of a cluster hold the longest
/// segment. `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Key, const ITEMS: usize, const GROUPS: usize, const THREADS: u32>(
    params: &KernelParams,
) {
    // The width is a power of two, which saves a division.
    let (rank, log_width) = (cluster::rank(), cluster::width().trailing_zeros());
    let number = thread::block_index() >> log_width;
    if number >= params.num_segments {
        return;
    }
    // SAFETY: the caller's promise.
    let segment = unsafe { Segment::<K>::of(params, number.into()) };
    let (len, k) = (segment.len(), segment.selected());
    segment.fill(rank * THREADS + thread::index(), THREADS << log_width);
    let lines = SegmentLines::of(len, rank, 1 << log_width);
    if k == 0 || lines.keys == 0 {
        // The cluster barrier does not wait for threads that have exited, and no other block uses this one's memory.
        return;
    }
    // All blocks have started once all have arrived.
    // SAFETY: all threads of the cluster that go on are here.
    unsafe { cluster::arrive_relaxed() };
    // SAFETY: at the front of the bytes that the launch provides, which the search leaves free.
    let stored = unsafe { Shared::<u64>::carve(0, Segment::<K>::WORDS) };
    if rank == 0 && thread::index() == 0 {
        // What is in shared memory takes up no registers, which the keys need.
        segment.store(stored);
    }
    let cluster = Cluster::<K, ITEMS, THREADS> { params, log_width, of: core::marker::PhantomData };
    // SAFETY: the whole block is here, and has arrived.
    unsafe { cluster.gather::<GROUPS>(&segment, lines, ClusterLists::candidates(lines, k, len)) };
    begin_stage!("barrier");
    // SAFETY: all threads of the cluster that go on are here.
    unsafe { cluster::arrive_relaxed() };
    // SAFETY: as above, and each thread has just arrived.
    unsafe { cluster::wait() };
    if rank == 0 {
        let (segment, _) = segment.load(stored);
        let (rows, width) = (cluster.rows(), 1 << log_width);
        let blocks = SegmentLines::blocks_with_keys(segment.len(), width);
        let header = (thread::index() < blocks).then(|| rows.header(thread::index()));
        let candidates = rows.source::<THREADS>(blocks);
        // What the search has left in shared memory is overwritten now.
        // SAFETY: the whole block is here.
        unsafe { block::sync() };
        let are_complete = holds_candidates(&segment, width, params.launch.candidates);
        // SAFETY: as above, all rows are complete, and the launch provides the memory.
        unsafe {
            select_best_of_blocks::<K, _, THREADS>(params, &segment, header, candidates, are_complete);
        };
    }
}

/// A cluster, as a block of it sees it.
struct Cluster<'p, K, const ITEMS: usize, const THREADS: u32> {
    params: &'p KernelParams,
    log_width: u32,
    of: core::marker::PhantomData<K>,
}

impl<K: Key, const ITEMS: usize, const THREADS: u32> Cluster<'_, K, ITEMS, THREADS> {
    const TILE: RegisterTile = RegisterTile {
        threads: THREADS,
        keys_per_thread: ITEMS as u32,
        word_bytes: <K::Ordered as Scalar>::BYTES,
    };

    /// The rows. Computed where they are used, from [`opaque`] values: otherwise the compiler computes their place in advance and keeps it in
    /// registers.
    #[inline(always)]
    fn rows(&self) -> Rows<K::Ordered> {
        let LaunchParams { candidates, listed, .. } = &self.params.launch;
        let (width, row_len) = (1 << self.log_width, opaque(*candidates));
        let memory = ClusterLists::of_tile(Self::TILE, width, row_len, opaque(*listed));
        // SAFETY: the launch provides the memory.
        unsafe { Rows::carve(&memory, self.log_width, row_len) }
    }

    /// Writes this block's row: its `wanted` best keys and perhaps some more.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, after they have arrived at a barrier of the cluster, on which it waits.
    #[inline(always)]
    unsafe fn gather<const GROUPS: usize>(&self, segment: &Segment<'_, K>, lines: SegmentLines, wanted: u32) {
        let (call, row) = (self.params, ClusterRow { cluster: self, rank: lines.rank });
        // SAFETY: the caller's promise, and the launch provides the memory.
        let written =
            unsafe { write_best::<K, _, ITEMS, GROUPS, THREADS>(call, segment, lines, &row, wanted) };
        if thread::index() == 0 {
            let header = Header::of(&written, lines, call.flags, segment.len());
            // SAFETY: the first block has started, and does not exit before all blocks have arrived at the barrier that follows.
            unsafe { self.rows().set_header(lines.rank, header) };
        }
        if thread::index() < written.count.max(1) {
            // The first block sees what this thread has written once it has passed the barrier that follows.
            fence::cluster();
        }
    }
}

/// The row of a block, in the shared memory of the first one.
struct ClusterRow<'c, 'p, K, const ITEMS: usize, const THREADS: u32> {
    cluster: &'c Cluster<'p, K, ITEMS, THREADS>,
    rank: u32,
}

impl<K: Key, const ITEMS: usize, const THREADS: u32> held::CandidateRow<K::Ordered>
    for ClusterRow<'_, '_, K, ITEMS, THREADS>
{
    #[inline(always)]
    fn room(&self) -> u32 {
        self.cluster.params.launch.candidates
    }

    #[inline(always)]
    unsafe fn wait(&self) {
        // SAFETY: the caller's promise, and each thread has arrived.
        unsafe { cluster::wait() };
    }

    #[inline(always)]
    fn write(&self, at: u32, (ordered, index): (K::Ordered, u32)) {
        // SAFETY: the first block has started, and does not exit before all blocks have arrived at the barrier that follows.
        unsafe { self.cluster.rows().write(self.rank, at, ordered, index) };
    }
}
