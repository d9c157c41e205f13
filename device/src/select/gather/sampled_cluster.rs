//! Selects the k best keys of a segment with a thread-block cluster that reads the keys once. It serves batches of segments that do not fit the
//! registers of their clusters.
//!
//! 1. *Sample.* Every block bounds the k-th item by the same sample of the keys.
//! 2. *Filter.* Each block reads its part of the keys, and keeps those within the bound, its *candidates*.
//! 3. *Gather.* It copies them to a row of its own in the shared memory of the cluster's first block.
//! 4. *Select.* The first block selects from all candidates, and writes the k best. If the bound was wrong, or a row is too short, it selects
//!    from all keys instead. With keys in random order that happens in about one of a million segments.
//!
//! All keys of a short segment are candidates: the first block selects from them alone.
//!
//! If keys change while the kernel runs, the result is arbitrary, but every loop ends and no access is out of bounds.

use super::deliver::cluster::Rows;
use super::finish::{BUCKETS, Header, select_candidates};
use crate::arch::shared::Shared;
use crate::arch::{Scalar, begin_stage, block, cluster, fence, opaque, thread};
use crate::group::Grid;
use crate::primitives::extremes::extremes_words;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use crate::source::{Keys, Source};
use crate::stages::bound::sample::{Sampled, sample};
use crate::stages::cutoff::{Cutoff, Preference};
use crate::stages::filter::filter;
use crate::stages::select::Coverage;
use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::params::LaunchParams;
use cluster_topk_abi::policy::{ClusterFilter, ClusterLists, GridMemory, RegisterTile};

/// Where the number of this block's candidates lies among the words at the front of shared memory.
const COUNT: u32 = 2;

/// The most keys for each thread of a block in segments that one block selects from alone. With more, a cluster takes less time.
const SHORT: u32 = 4;

/// Bytes that each block has brought to the L2 cache while it takes the sample: about as many as the memory can send meanwhile.
const PREFETCHED: u32 = 64 << 10;

/// Selects segment `cluster index`.
///
/// # Safety
///
/// Launched with one cluster per segment and blocks of `THREADS` threads, at least 32; both the width of the cluster and `THREADS` are powers of
/// two. The launch provides the dynamic shared memory of [`ClusterLists::of_filter`] for rows of [`LaunchParams::candidates`](cluster_topk_abi::params::LaunchParams::candidates) candidates, together at
/// least `THREADS`, and for [`LaunchParams::listed`](cluster_topk_abi::params::LaunchParams::listed) selected items, at least k. `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32>(params: &KernelParams) {
    // The width is a power of two, which saves a division.
    let (rank, log_width) = (cluster::rank(), cluster::width().trailing_zeros());
    let number = thread::block_index() >> log_width;
    if number >= params.num_segments {
        return;
    }
    // SAFETY: the caller's promise.
    let segment = unsafe { Segment::<K>::of(params, number.into()) };
    segment.fill(rank * THREADS + thread::index(), THREADS << log_width);
    if segment.selected() == 0 {
        return;
    }
    let cluster = Cluster::<K, THREADS> { params, rank, log_width, of: core::marker::PhantomData };
    if segment.len() <= cluster.rows().all().1.min(const { SHORT * THREADS }) {
        if rank == 0 {
            // SAFETY: the whole block is here.
            unsafe { cluster.take_all(&segment) };
        }
    } else {
        // SAFETY: the whole cluster is here, here and below: what is branched on is the same in all its blocks.
        unsafe { cluster.gather(&segment) };
        begin_stage!("barrier");
        // SAFETY: as above.
        unsafe { cluster::arrive_relaxed() };
        // SAFETY: as above, and each thread has just arrived.
        unsafe { cluster::wait() };
    }
    if rank == 0 {
        // Computed again, since keeping it would take registers that the steps before need.
        // SAFETY: the caller's promise.
        let segment = unsafe { Segment::<K>::of(params, opaque(number).into()) };
        // This block has written its own row and header without a fence.
        // SAFETY: the whole block is here.
        unsafe { block::sync() };
        // SAFETY: as above, and all rows are complete.
        unsafe { cluster.select(&segment) };
    }
}

/// A cluster, as a block of it sees it.
struct Cluster<'p, K, const THREADS: u32> {
    params: &'p KernelParams,
    rank: u32,
    log_width: u32,
    of: core::marker::PhantomData<K>,
}

impl<K: Key, const THREADS: u32> Cluster<'_, K, THREADS> {
    const POLICY: ClusterFilter =
        ClusterFilter { threads: THREADS, word_bytes: <K::Ordered as Scalar>::BYTES };

    /// The rows. Computed where they are used, from [`opaque`] values: otherwise the compiler computes their place in advance and keeps it in
    /// registers.
    #[inline(always)]
    fn rows(&self) -> Rows<K::Ordered> {
        let LaunchParams { candidates, listed, .. } = &self.params.launch;
        let (log_width, row_len) = (opaque(self.log_width), opaque(*candidates));
        let memory = ClusterLists::of_filter(Self::POLICY, 1 << log_width, row_len, opaque(*listed));
        // SAFETY: the launch provides the memory.
        unsafe { Rows::carve(&memory, log_width, row_len) }
    }

    /// Writes all keys of a segment to the rows, one after another.
    ///
    /// # Safety
    ///
    /// All threads of the first block call it together, and no other block uses the rows, which have room.
    #[inline(always)]
    unsafe fn take_all(&self, segment: &Segment<'_, K>) {
        let (rows, row_len) = (self.rows(), self.params.launch.candidates);
        let (items, _) = rows.all();
        let keys = Keys::<K, THREADS>::of(segment, KeyOrder::of(self.params), 0, 1);
        keys.each(|ordered, index| items.set(index, ordered, index));
        let rank = thread::index();
        if rank < 1 << self.log_width {
            let count = segment.len().saturating_sub(rank * row_len).min(row_len);
            // SAFETY: this is the first block.
            unsafe { rows.set_header(rank, Header { last: Cutoff::ALL, count }) };
        }
    }

    /// The memory of a block that selects, in front of the rows.
    #[inline(always)]
    fn selection_memory(&self) -> GridMemory {
        let LaunchParams { listed, .. } = &self.params.launch;
        RegisterTile::selection_memory(THREADS, Self::POLICY.word_bytes, opaque(*listed))
    }

    /// Finds this block's candidates, and writes its row.
    ///
    /// # Safety
    ///
    /// All threads of the cluster call it together.
    #[inline(always)]
    unsafe fn gather(&self, segment: &Segment<'_, K>) {
        let (len, flags) = (segment.len(), self.params.flags);
        let (key_order, preference) = (KeyOrder::of(self.params), Preference::of(flags, len));
        let keys = Keys::<K, THREADS>::of(segment, key_order, self.rank, 1 << self.log_width);
        // All blocks have started once all have arrived.
        // SAFETY: the caller's promise.
        unsafe { cluster::arrive_relaxed() };
        // SAFETY: as above.
        let sampled = unsafe { self.sample(&keys, (segment.selected(), len), preference) };

        let (row, row_len) = self.rows().own(self.rank);
        // SAFETY: the word is there.
        let count = unsafe { Shared::carve(4 * COUNT, 1) };
        // SAFETY: as above.
        let count = unsafe { filter(&keys, (sampled.cutoff, preference), (row, row_len), count) };
        begin_stage!("gather");
        // SAFETY: as above; each thread has arrived.
        unsafe { cluster::wait() };
        let rows = self.rows();
        if self.rank > 0 {
            for at in strided(thread::index(), count.min(row_len), THREADS) {
                // SAFETY: the first block has started, and does not exit before all blocks have arrived at the barrier that follows.
                unsafe { rows.write(self.rank, at, row.ordered(at), row.index(at)) };
            }
        }
        if thread::index() == 0 {
            // SAFETY: as above.
            unsafe { rows.set_header(self.rank, Header { last: sampled.cutoff, count }) };
        }
        if self.rank > 0 && thread::index() < count.max(1) {
            // The first block sees what this thread has written once it has passed the barrier that follows.
            fence::cluster();
        }
    }

    /// Bounds the `k`-th item.
    ///
    /// # Safety
    ///
    /// As for [`gather`](Self::gather).
    #[inline(always)]
    unsafe fn sample(
        &self,
        keys: &Keys<'_, K, THREADS>,
        k_of_len: (u32, u32),
        preference: Preference,
    ) -> Sampled<K::Ordered> {
        let memory = self.selection_memory();
        // SAFETY: the launch provides the memory, here and below; a group of one block does not use the exchange.
        let mut alone = unsafe { Grid::<THREADS, BUCKETS>::new(0, 1, 0, &memory) };
        // SAFETY: as above; scans and reductions use it in turn.
        let extremes = unsafe { Shared::carve(memory.scratch, const { extremes_words(THREADS) }) };
        // SAFETY: the caller's promise.
        unsafe {
            sample(&mut alone, keys, k_of_len, preference, self.rows().all().1, extremes, || {
                if thread::index() == 0 {
                    // The sample would leave the memory idle.
                    keys.prefetch(PREFETCHED);
                }
            })
        }
    }

    /// Selects from the rows, or from all keys if the rows do not have all that can be selected, and writes the items to the segment's output row.
    ///
    /// # Safety
    ///
    /// All threads of the first block call it together, after the last write to the rows.
    #[inline(always)]
    unsafe fn select(&self, segment: &Segment<'_, K>) {
        let (rows, blocks) = (self.rows(), 1 << self.log_width);
        let (mut total, mut fits) = (0u32, true);
        for rank in 0..blocks {
            let count = rows.header(rank).count;
            total = total.wrapping_add(count);
            fits &= count <= self.params.launch.candidates;
        }
        let are_complete = fits && total >= segment.selected();
        let candidates = are_complete.then(|| rows.source::<THREADS>(blocks));
        // The filter leaves no item out that is better than one that it keeps.
        // SAFETY: the caller's promise, and the launch provides the memory.
        unsafe { select_candidates::<K, _, THREADS>(self.params, segment, candidates, Coverage::Best) };
    }
}
