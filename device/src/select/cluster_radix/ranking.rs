//! Ranking: the end of the search if few keys are left. Every block sends its remaining keys to all blocks.
//! Then it counts for each of its own keys how many of all keys precede it: the key's rank, and so its output
//! offset.
//!
//! After a pass, the keys are sent together with the counts that the [scatter](super::scatter) needs in any
//! case. So ranking takes no further barrier of the group, where a pass takes two. Right after the bound,
//! [`try_rank_all`] replaces both the passes and the scatter, with one barrier. If the keys do not fit the
//! receive buffers, it takes another barrier, and the passes follow.

use super::candidates::RadixCandidates;
use super::group::RadixGroup;
use super::memory::{RadixSharedMemory, state_word};
use super::tuning::RadixTuning;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, Vec16, block, thread, warp};
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use cluster_topk_abi::arch::MAX_CLUSTER_WIDTH;
use cluster_topk_abi::params::Flags;

/// Lanes that share the comparisons of an item if there are more items than warps: a power of two.
const LANES_PER_ITEM: u32 = 8;
/// Items that a lane loads at once.
const LOADS_IN_FLIGHT: u32 = 4;

/// After a pass, the keys of its bucket are ranked if there are up to this many: they then fit the receive
/// buffer even if all are in one block. Keys of less than 32 bits are not ranked, since many of them are
/// equal.
pub(super) const fn max_keys_after_pass<K: Key, T: RadixTuning>() -> u32 {
    if K::BYTES < 4 { 0 } else { ReceiveBuffer::<K>::capacity::<T>() / (2 * MAX_CLUSTER_WIDTH) }
}

/// After a bound, ranking is tried if all blocks together have up to this many candidates. It fails if one
/// block has more than its part of the receive buffer holds.
pub(super) const fn max_keys_after_bound<K: Key, T: RadixTuning>() -> u32 {
    let all = if ReceiveBuffer::<K>::capacity::<T>() < RadixSharedMemory::<K, T>::THREADS {
        ReceiveBuffer::<K>::capacity::<T>()
    } else {
        RadixSharedMemory::<K, T>::THREADS
    };
    all * 7 / 8
}

/// A key to be ranked. Items compare as they are selected: better keys first, and among ties the preferred
/// ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RankingItem<W> {
    ordered: W,
    /// The index, by exclusive or with [`RadixGroup::preference_mask`].
    preference: u32,
}

/// Where a block receives the items of all blocks: in the memory of the histogram, which is not needed any
/// more.
#[derive(Clone, Copy)]
struct ReceiveBuffer<K> {
    /// One word for an item with an ordered key of 32 bits, two for one of 64.
    words: Shared<u64>,
    /// The number of items that each block can send.
    capacity_per_block: u32,
    marker: core::marker::PhantomData<K>,
}

impl<K: Key> ReceiveBuffer<K> {
    const WORDS_PER_ITEM: u32 = if <K::Ordered as Scalar>::BYTES == 4 { 1 } else { 2 };

    /// The number of items that it holds.
    const fn capacity<T: RadixTuning>() -> u32 {
        RadixSharedMemory::<K, T>::BUCKETS / (2 * Self::WORDS_PER_ITEM)
    }

    #[inline(always)]
    fn new<T: RadixTuning>(memory: RadixSharedMemory<K, T>, group: &RadixGroup<K, T>) -> Self {
        // One place of each block stays free, so that the blocks' first items do not all lie in one memory
        // bank.
        let capacity_per_block = (const { Self::capacity::<T>() }
            >> group.width().next_power_of_two().trailing_zeros())
        .saturating_sub(1);
        Self { words: memory.histogram.cast(), capacity_per_block, marker: core::marker::PhantomData }
    }

    /// The first word of item `at` of block `rank`.
    #[inline(always)]
    fn word_offset(self, rank: u32, at: u32) -> u32 {
        (rank * (self.capacity_per_block + 1) + at) * Self::WORDS_PER_ITEM
    }

    #[inline(always)]
    fn get(self, rank: u32, at: u32) -> RankingItem<K::Ordered> {
        let first = self.word_offset(rank, at);
        if Self::WORDS_PER_ITEM == 1 {
            let word = self.words.load(first);
            RankingItem { ordered: K::Ordered::truncate(word >> 32), preference: word as u32 }
        } else {
            let both: Vec16 = self.words.load16(first);
            RankingItem {
                ordered: K::Ordered::truncate(both.get::<u64>(0)),
                preference: both.get::<u64>(1) as u32,
            }
        }
    }

    /// Stores item `at` of this block in the receive buffer of block `rank`.
    #[inline(always)]
    fn send<T: RadixTuning>(
        self,
        group: &RadixGroup<K, T>,
        rank: u32,
        at: u32,
        item: RankingItem<K::Ordered>,
    ) {
        let first = self.word_offset(group.rank(), at);
        let (one, two) = Self::pack_item(item);
        if group.is_single_block() {
            self.words.store(first, one);
            if const { Self::WORDS_PER_ITEM > 1 } {
                self.words.store(first + 1, two);
            }
        } else {
            // SAFETY: a pass has gone before, with its barriers of the group, and one follows that all wait
            // for.
            let peer = unsafe { self.words.map_to_rank(rank) };
            peer.store(first, one);
            if const { Self::WORDS_PER_ITEM > 1 } {
                peer.store(first + 1, two);
            }
        }
    }

    /// The words of an item. The second is used only if items take two.
    #[inline(always)]
    fn pack_item(RankingItem { ordered, preference }: RankingItem<K::Ordered>) -> (u64, u64) {
        let wide = ordered.widen();
        if Self::WORDS_PER_ITEM == 1 {
            (wide << 32 | u64::from(preference), 0)
        } else {
            (wide, preference.into())
        }
    }
}

/// Sends this block's keys within the interval to all blocks, and returns whether this thread has sent any.
/// [`send_count`] is to follow a barrier of the block.
///
/// # Safety
///
/// All threads of the group call it together. Nobody reads the histograms any more, since the keys are stored
/// over them. A barrier of the block has followed the last pass.
#[inline(always)]
pub(super) unsafe fn send_keys_in_interval<K: Key, T>(
    candidates: &RadixCandidates<'_, '_, K, T>,
    group: &RadixGroup<K, T>,
    interval: KeyInterval<K::Ordered>,
) -> bool
where
    T: RadixTuning,
{
    let range = candidates.range;
    let (memory, receive_buffer, preference_mask) =
        (range.memory, ReceiveBuffer::<K>::new(range.memory, group), group.preference_mask());
    let mut has_sent = false;
    let is_within = |key: K| {
        let ordered = range.key_order.ordered(key);
        ordered >= interval.min && ordered <= interval.max
    };
    let send = |key, index: u32| {
        let at = memory.state.fetch_add(state_word::SENT_COUNT, 1);
        if at < receive_buffer.capacity_per_block {
            has_sent = true;
            let item =
                RankingItem { ordered: range.key_order.ordered(key), preference: index ^ preference_mask };
            for rank in 0..group.width() {
                receive_buffer.send(group, rank, at, item);
            }
        }
    };
    candidates.for_each_matching(is_within, send);
    has_sent
}

/// Sends block `rank` the number of keys that this block has sent by [`send`]. One thread for each block,
/// after a barrier of this block.
///
/// It is never more than the receive buffer holds, although keys that change while the kernel runs can be
/// more than the last pass has counted.
#[inline(always)]
pub(super) fn send_count<K: Key, T: RadixTuning>(
    memory: RadixSharedMemory<K, T>,
    group: &RadixGroup<K, T>,
    rank: u32,
) {
    let per_block = ReceiveBuffer::<K>::new(memory, group).capacity_per_block;
    store_count(memory, group, rank, memory.state.load(state_word::SENT_COUNT).min(per_block));
}

#[inline(always)]
fn store_count<K: Key, T: RadixTuning>(
    memory: RadixSharedMemory<K, T>,
    group: &RadixGroup<K, T>,
    rank: u32,
    count: u32,
) {
    if group.is_single_block() {
        memory.sent_counts().store(0, count);
    } else {
        // SAFETY: as for the items that are counted: see `ReceiveBuffer::send`.
        unsafe { memory.sent_counts().map_to_rank(rank) }.store(group.rank(), count);
    }
}

/// Ranks all candidates and writes the selected ones in order, if every block's candidates fit the receive
/// buffer. Returns whether they did; if not, nothing has changed.
///
/// # Safety
///
/// All threads of the group call it together, after a bound and before any pass over keys.
#[inline(always)]
pub(super) unsafe fn try_rank_all<K: Key, T>(
    candidates: &RadixCandidates<'_, '_, K, T>,
    group: &RadixGroup<K, T>,
) -> bool
where
    T: RadixTuning,
{
    let range = candidates.range;
    let has_sent = send_all_candidates(candidates, group);
    // Thread 0 fences for its block, whose threads have all read the bound in the leader's memory.
    group.sync(has_sent || thread::index() == 0);
    // SAFETY: all has been sent.
    if unsafe { all_candidates_fit(range.memory, group) } {
        let segment = range.segment();
        let store = |rank, index, key| segment.write_key(rank, index, key);
        rank_sent_keys(candidates, group, segment.selected_count(), store);
        return true;
    }
    for bucket in strided(
        thread::index(),
        const { RadixSharedMemory::<K, T>::BUCKETS },
        const { RadixSharedMemory::<K, T>::THREADS },
    ) {
        range.memory.histogram.store(bucket, 0);
    }
    // SAFETY: the counts are the same in the whole group.
    unsafe { block::sync() };
    // Thread 0 fences for its block, which has cleared its histogram.
    group.sync(thread::index() == 0);
    false
}

/// Sends all candidates of this block to all blocks if they fit the receive buffer, and their number in any
/// case. Returns whether this thread has sent anything. Any thread; the group's histograms are empty.
#[inline(always)]
fn send_all_candidates<K: Key, T>(
    candidates: &RadixCandidates<'_, '_, K, T>,
    group: &RadixGroup<K, T>,
) -> bool
where
    T: RadixTuning,
{
    let range = candidates.range;
    let (memory, receive_buffer, preference_mask) =
        (range.memory, ReceiveBuffer::<K>::new(range.memory, group), group.preference_mask());
    let count = candidates.buffered_count().unwrap_or(u32::MAX);
    let mut has_sent = false;
    if count <= receive_buffer.capacity_per_block {
        // One thread for each pair of a candidate and a block.
        let log_width = group.width().next_power_of_two().trailing_zeros();
        for pair in strided(thread::index(), count << log_width, const { RadixSharedMemory::<K, T>::THREADS })
        {
            let (at, rank) = (pair >> log_width, pair & ((1 << log_width) - 1));
            if rank < group.width() {
                has_sent = true;
                let (key, index) = candidates.item(at);
                let item = RankingItem {
                    ordered: range.key_order.ordered(key),
                    preference: index ^ preference_mask,
                };
                receive_buffer.send(group, rank, at, item);
            }
        }
    }
    if thread::index() < group.width() {
        has_sent = true;
        store_count(memory, group, thread::index(), count);
    }
    has_sent
}

/// Whether every block's candidates have fitted the receive buffer.
///
/// # Safety
///
/// All threads of the block call it together, after the barrier of the group that follows [`send_all_candidates`].
#[inline(always)]
unsafe fn all_candidates_fit<K: Key, T: RadixTuning>(
    memory: RadixSharedMemory<K, T>,
    group: &RadixGroup<K, T>,
) -> bool {
    let lane = thread::lane();
    let fits = lane >= group.width()
        || memory.sent_counts().load(lane) <= ReceiveBuffer::<K>::new(memory, group).capacity_per_block;
    // SAFETY: the whole block is here, so the whole warp is.
    let all_fit = unsafe { warp::all(warp::FULL_MASK, fits) };
    // True in every lane, which ptxas does not know. If it takes the branch on the result for uniform, it
    // abandons a convergence barrier there, and the shuffles of `rank_sent_keys` may run with a part of the
    // warp: see "Abandoned barriers" in docs/maintainers/device-code.md.
    let depends_on_lane = warp::lanes_below() != u32::MAX;
    all_fit & depends_on_lane
}

/// Ranks this block's keys among all that were sent, and calls `store` with the rank, the index and the key
/// of each that is among the `k` best. Ties are ranked by preference, or by index if the output is sorted.
///
/// # Safety
///
/// All threads of the block call it together, after the barrier of the group that follows [`send_all_candidates`] or
/// [`send_count`].
#[inline(always)]
pub(super) unsafe fn rank_sent_keys<K: Key, T>(
    candidates: &RadixCandidates<'_, '_, K, T>,
    group: &RadixGroup<K, T>,
    k: u32,
    store: impl Fn(u32, u32, K),
) where
    T: RadixTuning,
{
    let range = candidates.range;
    let memory = range.memory;
    let (receive_buffer, counts, preference_mask) =
        (ReceiveBuffer::<K>::new(memory, group), memory.sent_counts(), group.preference_mask());
    let own = counts.load(group.rank());
    // `sharing` neighbouring lanes share the comparisons of an item: several lanes for each block, or several
    // blocks for each lane.
    let sharing = if own <= const { RadixSharedMemory::<K, T>::THREADS / thread::WARP_SIZE } {
        thread::WARP_SIZE
    } else {
        LANES_PER_ITEM
    };
    let log_lanes = (sharing >> group.width().next_power_of_two().trailing_zeros()).max(1).trailing_zeros();
    let lane = thread::lane() & (sharing - 1);
    let (first_rank, ranks) = (lane >> log_lanes, sharing >> log_lanes);
    let (first, step) = (lane & ((1 << log_lanes) - 1), 1 << log_lanes);
    // If larger indices are preferred, selected ties are ranked in reverse, and sorted output wants them by
    // ascending index.
    let reverses_ties = preference_mask != 0 && range.flags().contains(Flags::SORTED);
    let mut first_of_warp = (thread::index() - thread::lane()) >> sharing.trailing_zeros();
    while first_of_warp < own {
        let at = first_of_warp + (thread::lane() >> sharing.trailing_zeros());
        // Lanes beyond the last item stay with the warp, and compare that again.
        let item = receive_buffer.get(group.rank(), at.min(own - 1));
        let (mut before, mut better, mut equal) = (0u32, 0u32, 0u32);
        for rank in strided(first_rank, group.width(), ranks) {
            let count = counts.load(rank);
            let mut number = first;
            while number < count {
                for nth in 0..LOADS_IN_FLIGHT {
                    let number = number + nth * step;
                    let other = receive_buffer.get(rank, number.min(count - 1));
                    let is_valid = number < count;
                    before += u32::from(is_valid & (other < item));
                    if reverses_ties {
                        better += u32::from(is_valid & (other.ordered < item.ordered));
                        equal += u32::from(is_valid & (other.ordered == item.ordered));
                    }
                }
                number += LOADS_IN_FLIGHT * step;
            }
        }
        let mut distance = 1;
        while distance < sharing {
            // SAFETY: the whole warp is here: its first item is the same for all of it.
            before += unsafe { warp::shuffle_xor(warp::FULL_MASK, before, distance) };
            if reverses_ties {
                // SAFETY: so is whether ties are reversed.
                better += unsafe { warp::shuffle_xor(warp::FULL_MASK, better, distance) };
                equal += warp::shuffle_xor(warp::FULL_MASK, equal, distance);
            }
            distance *= 2;
        }
        if lane == 0 && at < own && before < k {
            if reverses_ties {
                before = better + ((better + equal).min(k) - 1 - before);
            }
            let index = item.preference ^ preference_mask;
            store(before, index, range.load_key(index));
        }
        first_of_warp += const { RadixSharedMemory::<K, T>::THREADS } >> sharing.trailing_zeros();
    }
}
