//! The sample of a group of many blocks: each samples other keys, and gives the best key of each warp, its
//! *delegate*, to all blocks. The bound is tighter than that of a [sample](super::sample) that one block can
//! take, so that fewer candidates are left. It costs a barrier of the group.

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

/// The binary logarithm of the number of neighbouring vectors that are sampled: 128 bytes, a line of the
/// cache.
const LOG2_RUN_VECTORS: u32 = 3;

/// How a group takes its sample: a vector for each thread.
#[derive(Clone, Copy, Debug)]
pub struct GroupSample {
    layout: SampleLayout,
    group_size: u32,
    /// The rank of the delegate that bounds the item searched for.
    bound_rank: u32,
    /// All delegates.
    delegate_count: u32,
}

impl GroupSample {
    /// The sample by which `members` blocks bound the item of rank `k` of `len` keys. `None` if they are too
    /// few to gain by it, if the delegates do not fit `room`, or if so many keys of the sample are wanted
    /// that a warp often has several.
    #[inline(always)]
    pub fn new<K: Key, const THREADS: u32>(
        keys: &GlobalKeys<'_, K, THREADS>,
        k: u32,
        len: u32,
        group_size: u32,
        room: u32,
    ) -> Option<Self> {
        let delegate_count = group_size.wrapping_mul(const { warps_per_block(THREADS) });
        if group_size < GridPolicy::MIN_BLOCKS_FOR_GROUP_SAMPLE
            || keys.vector_count() == 0
            || delegate_count > room
        {
            return None;
        }
        let layout =
            SampleLayout::new(keys.vector_count(), group_size.wrapping_mul(THREADS), LOG2_RUN_VECTORS);
        let bound_rank = sample_rank(k, len, layout.count().wrapping_mul(const { K::PER_VEC16 as u32 }));
        (bound_rank <= layout.count() / const { 4 * WARP_SIZE }).then_some(Self {
            layout,
            group_size,
            bound_rank,
            delegate_count,
        })
    }

    /// Writes the delegates of block `rank` to the group's records, which are there for all after the next
    /// barrier of the group.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. There is room for the delegates of all blocks.
    #[inline(always)]
    pub unsafe fn publish_delegates<K: Key, const THREADS: u32>(
        self,
        keys: &GlobalKeys<'_, K, THREADS>,
        rank: u32,
        preference: TiePreference,
        to: GlobalRecords<K::Ordered>,
    ) {
        begin_stage!("sample");
        // Neighbouring parts go to different blocks, so that no warp has several of the best keys where these
        // lie side by side.
        let neighbour = thread::index() & const { (1 << LOG2_RUN_VECTORS) - 1 };
        let part =
            thread::index().wrapping_shr(LOG2_RUN_VECTORS).wrapping_mul(self.group_size).wrapping_add(rank);
        let nth = part.wrapping_shl(LOG2_RUN_VECTORS).wrapping_add(neighbour);
        let number = self.layout.vector_index(nth & self.layout.count().wrapping_sub(1));
        let [vector] = keys.load_vectors([number]);
        let is_sampled = nth < self.layout.count();
        let own = if is_sampled { keys.key_order.best_in_vector(vector) } else { K::Ordered::WORST };
        let best = own.warp_min();
        let lanes = warp::ballot(warp::FULL_MASK, own == best && is_sampled);
        // The preferred one of equal keys, or a bound among ties would admit far too many. Lane 0 writes for
        // a warp beyond the sample.
        let lane =
            if preference.is_reversed() { (lanes | 1).ilog2() } else { lanes.trailing_zeros() % WARP_SIZE };
        if thread::lane() == lane {
            // With the index of the vector's first key, as in a block's sample.
            to.set(
                rank * const { warps_per_block(THREADS) } + thread::warp_index(),
                best,
                keys.first_key_index(number),
            );
        }
    }

    /// Bounds the item by the delegates of all blocks.
    ///
    /// # Safety
    ///
    /// As for [`sample`](super::sample::sample), after the barrier of the group. The buffer has room for all
    /// delegates.
    #[inline(always)]
    pub unsafe fn find_bound<W, const THREADS: u32, const BUCKETS: u32>(
        self,
        block: &mut BlockGroup<THREADS, BUCKETS>,
        from: GlobalRecords<W>,
        buffer: SharedItems<W, u32>,
        preference: TiePreference,
    ) -> SampleEstimate<W>
    where
        W: OrderedKey,
    {
        begin_stage!("bound");
        let (least, greatest) = from.copy_to(buffer, self.delegate_count, THREADS);
        let delegates = CandidateSource::<_, THREADS> { items: buffer, count: self.delegate_count };
        // SAFETY: each thread reads the delegates that it has copied.
        unsafe { bound_from_sample(block, &delegates, least, greatest, self.bound_rank, preference) }
    }
}
