//! Estimates a bound from a sample that many blocks take together.
//!
//! Each block samples different keys, and publishes the best sampled key of each of its warps, which is that
//! warp's *delegate*. Every block then derives the bound from the delegates of all blocks. This costs a
//! barrier of the group, but fewer candidates pass this bound than the bound from
//! [one block's sample](super::sample). The grid kernel calls `GroupSample::new`, `publish_delegates` and,
//! after the barrier, `find_bound`.
//!
//! As in one block's sample, the segment is divided into equal *parts*, and each part contributes one *run*
//! of adjacent 16-byte vectors.

use super::sample::{SampleEstimate, SampleLayout, bound_from_sample};
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{begin_stage, warp};
use crate::group::BlockGroup;
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::records::GlobalRecords;
use crate::primitives::ties::TiePreference;
use crate::primitives::warps_per_block;
use crate::source::{CandidateSource, GlobalKeys};
use cluster_topk_abi::policy::{GridPolicy, sample_rank};

/// Base-2 logarithm of the number of adjacent vectors in each sampled run. Eight vectors are 128 bytes, which
/// is one cache line.
const LOG2_RUN_VECTORS: u32 = 3;

/// The plan for a sample that all blocks of a group take together. Each thread samples at most one vector.
#[derive(Clone, Copy, Debug)]
pub struct GroupSample {
    layout: SampleLayout,
    /// The number of blocks in the group.
    group_size: u32,
    /// The rank of the delegate that becomes the bound.
    bound_rank: u32,
    /// The number of delegates of the whole group: one per warp.
    delegate_count: u32,
}

impl GroupSample {
    /// Plans the sample with which `group_size` blocks estimate a bound on the `k`-th best of `len` keys.
    ///
    /// Returns `None` if the group is too small to benefit, if the segment has no whole vector, or if there
    /// are more than `capacity` delegates. It also returns `None` if so many sampled keys must pass the bound
    /// that a warp would often hold several of them, because a warp contributes only one.
    #[inline(always)]
    pub fn new<K: Key, const THREADS: u32>(
        keys: &GlobalKeys<'_, K, THREADS>,
        k: u32,
        len: u32,
        group_size: u32,
        capacity: u32,
    ) -> Option<Self> {
        let delegate_count = group_size.wrapping_mul(const { warps_per_block(THREADS) });
        if group_size < GridPolicy::MIN_BLOCKS_FOR_GROUP_SAMPLE
            || keys.vector_count() == 0
            || delegate_count > capacity
        {
            return None;
        }
        let layout =
            SampleLayout::new(keys.vector_count(), group_size.wrapping_mul(THREADS), LOG2_RUN_VECTORS);
        let bound_rank = sample_rank(k, len, layout.count().wrapping_mul(const { K::PER_VEC16 as u32 }));
        // The rank may be at most a quarter of the number of warps that take part in the sample.
        (bound_rank <= layout.count() / const { 4 * WARP_SIZE }).then_some(Self {
            layout,
            group_size,
            bound_rank,
            delegate_count,
        })
    }

    /// Samples this block's vectors, and writes its delegates to `records`, which is an array in global
    /// memory. The other blocks can read the delegates after the next barrier of the group.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together. `records` must have space for the delegates
    /// of all blocks.
    #[inline(always)]
    pub unsafe fn publish_delegates<K: Key, const THREADS: u32>(
        self,
        keys: &GlobalKeys<'_, K, THREADS>,
        block_rank: u32,
        preference: TiePreference,
        records: GlobalRecords<K::Ordered>,
    ) {
        begin_stage!("sample");
        // Adjacent parts of the segment go to different blocks. If the best keys are stored next to each
        // other, they are then still spread over many warps.
        let offset_in_run = thread::index() & const { (1 << LOG2_RUN_VECTORS) - 1 };
        let part = thread::index()
            .wrapping_shr(LOG2_RUN_VECTORS)
            .wrapping_mul(self.group_size)
            .wrapping_add(block_rank);
        let sample_index = part.wrapping_shl(LOG2_RUN_VECTORS).wrapping_add(offset_in_run);
        // A thread past the end of the sample wraps around to its start. That avoids a branch around the
        // load, and `is_sampled` then discards the vector.
        let vector_index = self.layout.vector_index(sample_index & self.layout.count().wrapping_sub(1));
        let [vector] = keys.load_vectors([vector_index]);
        let is_sampled = sample_index < self.layout.count();
        let lane_best = if is_sampled { keys.key_order.best_in_vector(vector) } else { K::Ordered::WORST };
        let warp_best = lane_best.warp_min();
        let best_lanes = warp::ballot(warp::FULL_MASK, lane_best == warp_best && is_sampled);
        // If several lanes hold the best key, take the lane with the preferred index. Otherwise a bound that
        // equals many keys would admit far too many of them. In a warp that has sampled nothing, `best_lanes`
        // is 0. The `| 1` and the `% WARP_SIZE` then make lane 0 write the record.
        let writer_lane = if preference.is_reversed() {
            (best_lanes | 1).ilog2()
        } else {
            best_lanes.trailing_zeros() % WARP_SIZE
        };
        if thread::lane() == writer_lane {
            // As in a single block's sample, the delegate gets the index of the first key of its vector.
            records.set(
                block_rank * const { warps_per_block(THREADS) } + thread::warp_index(),
                warp_best,
                keys.first_key_index(vector_index),
            );
        }
    }

    /// Copies the delegates of all blocks from `records` to `buffer`, and derives the bound from them.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together, after a barrier of the group that follows
    /// [`publish_delegates`](Self::publish_delegates). Nothing else may use the shared memory of `block` or
    /// `buffer`, and `buffer` must have space for all delegates.
    #[inline(always)]
    pub unsafe fn find_bound<W, const THREADS: u32, const BUCKETS: u32>(
        self,
        block: &mut BlockGroup<THREADS, BUCKETS>,
        records: GlobalRecords<W>,
        buffer: SharedItems<W, u32>,
        preference: TiePreference,
    ) -> SampleEstimate<W>
    where
        W: OrderedKey,
    {
        begin_stage!("bound");
        // `copy_to` also returns the smallest and the largest key that this thread has copied.
        let (thread_min, thread_max) = records.copy_to(buffer, self.delegate_count, THREADS);
        let delegates = CandidateSource::<_, THREADS> { items: buffer, count: self.delegate_count };
        // SAFETY: no barrier is needed, because each thread reads only the delegates that it has copied.
        unsafe { bound_from_sample(block, &delegates, thread_min, thread_max, self.bound_rank, preference) }
    }
}
