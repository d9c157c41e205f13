//! The sample of a group of many blocks: each samples other keys, and gives the best key of each warp, its
//! *delegate*, to all blocks. The bound is tighter than that of a [sample](super::sample) that one block can
//! take, so that fewer candidates are left. It costs a barrier of the group.

use super::sample::{Parts, Sampled, bound};
use crate::arch::thread::{self, WARP};
use crate::arch::{begin_stage, warp};
use crate::group::Block;
use crate::primitives::items::Items;
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::records::Records;
use crate::primitives::ties::Preference;
use crate::primitives::warps;
use crate::source::{Candidates, Keys};
use cluster_topk_abi::policy::{GridPolicy, sample_rank};

/// The binary logarithm of the number of neighbouring vectors that are sampled: 128 bytes, a line of the
/// cache.
const NEIGHBOURS: u32 = 3;

/// How a group takes its sample: a vector for each thread.
#[derive(Clone, Copy, Debug)]
pub struct GroupSample {
    parts: Parts,
    members: u32,
    /// The rank of the delegate that bounds the item searched for.
    rank: u32,
    /// All delegates.
    delegates: u32,
}

impl GroupSample {
    /// The sample by which `members` blocks bound the item of rank `k` of `len` keys. `None` if they are too
    /// few to gain by it, if the delegates do not fit `room`, or if so many keys of the sample are wanted
    /// that a warp often has several.
    #[inline(always)]
    pub fn of<K: Key, const THREADS: u32>(
        keys: &Keys<'_, K, THREADS>,
        k: u32,
        len: u32,
        members: u32,
        room: u32,
    ) -> Option<Self> {
        let delegates = members.wrapping_mul(const { warps(THREADS) });
        if members < GridPolicy::SAMPLING_TOGETHER || keys.vectors() == 0 || delegates > room {
            return None;
        }
        let parts = Parts::of(keys.vectors(), members.wrapping_mul(THREADS), NEIGHBOURS);
        let rank = sample_rank(k, len, parts.count().wrapping_mul(const { K::PER_VEC16 as u32 }));
        (rank <= parts.count() / const { 4 * WARP }).then_some(Self { parts, members, rank, delegates })
    }

    /// Writes the delegates of block `rank` to the group's records, which are there for all after the next
    /// barrier of the group.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. There is room for the delegates of all blocks.
    #[inline(always)]
    pub unsafe fn delegate<K: Key, const THREADS: u32>(
        self,
        keys: &Keys<'_, K, THREADS>,
        rank: u32,
        preference: Preference,
        to: Records<K::Ordered>,
    ) {
        begin_stage!("sample");
        // Neighbouring parts go to different blocks, so that no warp has several of the best keys where these
        // lie side by side.
        let neighbour = thread::index() & const { (1 << NEIGHBOURS) - 1 };
        let part = thread::index().wrapping_shr(NEIGHBOURS).wrapping_mul(self.members).wrapping_add(rank);
        let nth = part.wrapping_shl(NEIGHBOURS).wrapping_add(neighbour);
        let number = self.parts.vector(nth & self.parts.count().wrapping_sub(1));
        let [vector] = keys.load([number]);
        let is_sampled = nth < self.parts.count();
        let own = if is_sampled { keys.key_order.best_of(vector) } else { K::Ordered::WORST };
        let best = own.warp_min();
        let lanes = warp::ballot(warp::ALL, own == best && is_sampled);
        // The preferred one of equal keys, or a bound among ties would admit far too many. Lane 0 writes for
        // a warp beyond the sample.
        let lane = if preference.is_reversed() { (lanes | 1).ilog2() } else { lanes.trailing_zeros() % WARP };
        if thread::lane() == lane {
            // With the index of the vector's first key, as in a block's sample.
            to.set(rank * const { warps(THREADS) } + thread::warp_index(), best, keys.index_of(number));
        }
    }

    /// Bounds the item by the delegates of all blocks.
    ///
    /// # Safety
    ///
    /// As for [`sample`](super::sample::sample), after the barrier of the group. The buffer has room for all
    /// delegates.
    #[inline(always)]
    pub unsafe fn bound<W, const THREADS: u32, const BUCKETS: u32>(
        self,
        block: &mut Block<THREADS, BUCKETS>,
        from: Records<W>,
        buffer: Items<W, u32>,
        preference: Preference,
    ) -> Sampled<W>
    where
        W: OrderedKey,
    {
        begin_stage!("bound");
        let (least, greatest) = from.copy_to(buffer, self.delegates, THREADS);
        let delegates = Candidates::<_, THREADS> { items: buffer, count: self.delegates };
        // SAFETY: each thread reads the delegates that it has copied.
        unsafe { bound(block, &delegates, least, greatest, self.rank, preference) }
    }
}
