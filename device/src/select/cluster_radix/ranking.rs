//! Ranking, which ends the search when few keys remain. Every block sends its remaining keys to all blocks.
//! Each block then counts, for each of its own keys, how many of all the remaining keys are better. That
//! count is the key's rank, which determines its output offset. (In this file, `rank` on its own is a block's
//! rank in the cluster, and a key's rank is called `item_rank`. An *item* is any key that is being ranked,
//! whether or not it is selected.)
//!
//! After a radix pass, the keys are sent together with the counts that the [scatter](super::scatter) needs
//! anyway. Ranking therefore takes no extra group barrier, whereas another pass would take two.
//!
//! If the output must be sorted and very few keys pass the [bound](super::bound), [`try_rank_all`] replaces
//! both the passes and the scatter, and takes one group barrier. If the keys do not fit in the blocks'
//! [receive buffers](ReceiveBuffer), it takes a second barrier, and the passes follow.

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

/// The number of lanes that share the comparisons for one item, if a block has more items than warps.
/// Otherwise each item gets a whole warp. This must be a power of two.
const LANES_PER_ITEM: u32 = 8;
/// The number of items that a lane loads at once from the receive buffer.
const LOADS_IN_FLIGHT: u32 = 4;

/// Returns the maximum number of keys that the k-th key's bucket may have for ranking to follow a radix pass.
/// That many keys fit in the receive buffer even if they all belong to one block. Keys narrower than 32 bits
/// are never ranked after a pass, because many of them are equal.
pub(super) const fn max_keys_after_pass<K: Key, T: RadixTuning>() -> u32 {
    // This is half of a block's part of the buffer in the widest cluster. The whole part would be too much,
    // because the part ends with an unused slot.
    if K::BYTES < 4 { 0 } else { ReceiveBuffer::<K>::capacity::<T>() / (2 * MAX_CLUSTER_WIDTH) }
}

/// Returns the maximum number of candidates, over all blocks, for which ranking is tried directly after the
/// bound. The attempt still fails if one block has more candidates than fit in its part of the receive
/// buffer.
pub(super) const fn max_keys_after_bound<K: Key, T: RadixTuning>() -> u32 {
    let limit = if ReceiveBuffer::<K>::capacity::<T>() < RadixSharedMemory::<K, T>::THREADS {
        ReceiveBuffer::<K>::capacity::<T>()
    } else {
        RadixSharedMemory::<K, T>::THREADS
    };
    // `bound::find` compares this limit with a count of delegates, and somewhat more keys than delegates pass
    // the bound. An eighth is therefore left as a margin.
    limit * 7 / 8
}

/// A key to be ranked. Items that compare as smaller are selected first: the better key wins, and between
/// equal keys the preferred index wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RankingItem<W> {
    ordered: W,
    /// The [tie-break preference](crate::primitives::ties): the key's index, XORed with
    /// [`RadixGroup::preference_mask`].
    preference: u32,
}

/// The buffer in which a block receives the items of all blocks. It reuses the memory of the histogram, and
/// has an equal part for each sender. The number of parts is rounded up to a power of two.
#[derive(Clone, Copy)]
struct ReceiveBuffer<K> {
    /// The items. Each takes one word if its ordered key has 32 bits, and two words if it has 64.
    words: Shared<u64>,
    /// The number of items that each block can send.
    capacity_per_block: u32,
    marker: core::marker::PhantomData<K>,
}

impl<K: Key> ReceiveBuffer<K> {
    const WORDS_PER_ITEM: u32 = if <K::Ordered as Scalar>::BYTES == 4 { 1 } else { 2 };

    /// Returns the number of items that the whole buffer can hold.
    const fn capacity<T: RadixTuning>() -> u32 {
        // Two 32-bit buckets of the histogram make one 64-bit word.
        RadixSharedMemory::<K, T>::BUCKETS / (2 * Self::WORDS_PER_ITEM)
    }

    #[inline(always)]
    fn new<T: RadixTuning>(memory: RadixSharedMemory<K, T>, group: &RadixGroup<K, T>) -> Self {
        // Each block's part ends with one unused slot. Otherwise all parts would start in the same bank of
        // shared memory.
        let capacity_per_block = (const { Self::capacity::<T>() }
            >> group.width().next_power_of_two().trailing_zeros())
        .saturating_sub(1);
        Self { words: memory.histogram.cast(), capacity_per_block, marker: core::marker::PhantomData }
    }

    /// Returns the offset in [`Self::words`] of the item that block `rank` has sent to `slot`.
    #[inline(always)]
    fn word_offset(self, rank: u32, slot: u32) -> u32 {
        (rank * (self.capacity_per_block + 1) + slot) * Self::WORDS_PER_ITEM
    }

    /// Loads the item that block `rank` has sent to `slot`.
    #[inline(always)]
    fn get(self, rank: u32, slot: u32) -> RankingItem<K::Ordered> {
        let offset = self.word_offset(rank, slot);
        if Self::WORDS_PER_ITEM == 1 {
            let word = self.words.load(offset);
            RankingItem { ordered: K::Ordered::truncate(word >> 32), preference: word as u32 }
        } else {
            let pair: Vec16 = self.words.load16(offset);
            RankingItem {
                ordered: K::Ordered::truncate(pair.get::<u64>(0)),
                preference: pair.get::<u64>(1) as u32,
            }
        }
    }

    /// Stores `item` in the receive buffer of block `rank`, in `slot` of the part that belongs to this block.
    #[inline(always)]
    fn send<T: RadixTuning>(
        self,
        group: &RadixGroup<K, T>,
        rank: u32,
        slot: u32,
        item: RankingItem<K::Ordered>,
    ) {
        let offset = self.word_offset(group.rank(), slot);
        let (first_word, second_word) = Self::pack_item(item);
        if group.is_single_block() {
            self.words.store(offset, first_word);
            if const { Self::WORDS_PER_ITEM > 1 } {
                self.words.store(offset + 1, second_word);
            }
        } else {
            // SAFETY: block `rank` has started, because the group barriers of a pass precede this call. It
            // does not exit before the group barrier that follows.
            let peer = unsafe { self.words.map_to_rank(rank) };
            peer.store(offset, first_word);
            if const { Self::WORDS_PER_ITEM > 1 } {
                peer.store(offset + 1, second_word);
            }
        }
    }

    /// Packs an item into words. The second word is used only if [`Self::WORDS_PER_ITEM`] is 2.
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

/// Sends this block's keys in `interval` to all blocks, and returns whether this thread has sent any. The
/// caller must then execute a block barrier, followed by [`send_count`].
///
/// # Safety
///
/// All threads of the group must call this together, at most once, and after a radix pass, whose barriers
/// show that all blocks have started. A block barrier must have followed the previous sweep over the keys. No
/// thread may still be reading a histogram, because the keys overwrite the histograms.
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
    let is_in_interval = |key: K| {
        let ordered = range.key_order.ordered(key);
        ordered >= interval.min && ordered <= interval.max
    };
    let send = |key, index: u32| {
        let slot = memory.state.fetch_add(state_word::SENT_COUNT, 1);
        if slot < receive_buffer.capacity_per_block {
            has_sent = true;
            let item =
                RankingItem { ordered: range.key_order.ordered(key), preference: index ^ preference_mask };
            for rank in 0..group.width() {
                receive_buffer.send(group, rank, slot, item);
            }
        }
    };
    candidates.for_each_matching(is_in_interval, send);
    has_sent
}

/// Tells block `rank` how many keys this block has sent with [`send_keys_in_interval`]. One thread calls this
/// for each receiving block, after a block barrier.
///
/// The count is clamped to this block's part of the receive buffer. If the keys change while the kernel runs,
/// the interval can contain more keys than the last pass counted.
#[inline(always)]
pub(super) fn send_count<K: Key, T: RadixTuning>(
    memory: RadixSharedMemory<K, T>,
    group: &RadixGroup<K, T>,
    rank: u32,
) {
    let capacity = ReceiveBuffer::<K>::new(memory, group).capacity_per_block;
    store_count(memory, group, rank, memory.state.load(state_word::SENT_COUNT).min(capacity));
}

/// Stores `count` in block `rank`'s memory, as the number of keys that this block has sent.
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
        // SAFETY: block `rank` has started, because the group barriers of a pass precede this call. It does
        // not exit before the group barrier that follows.
        unsafe { memory.sent_counts().map_to_rank(rank) }.store(group.rank(), count);
    }
}

/// If every block's candidates fit in the receive buffer, ranks them, writes the selected ones to the output
/// row in sorted order, and returns `true`. Otherwise clears the histograms again and returns `false`, so
/// that the radix passes can follow.
///
/// # Safety
///
/// All threads of the group must call this together, after a bound has been found and before any radix pass.
/// `candidates` must be the result of `RadixCandidates::collect_within_bound` for that bound.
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
    // Thread 0 fences for its whole block, to cover all threads' reads of the bound from the leader's memory.
    group.sync(has_sent || thread::index() == 0);
    // SAFETY: all threads of the block are here, and the group barrier has followed the sends.
    if unsafe { all_candidates_fit(range.memory, group) } {
        let segment = range.segment();
        let store = |item_rank, index, key| segment.write_key(item_rank, index, key);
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
    // SAFETY: all blocks have received the same counts, so all threads of the group get here.
    unsafe { block::sync() };
    // Thread 0 fences for its whole block, which has cleared its histogram.
    group.sync(thread::index() == 0);
    false
}

/// Sends the number of this block's candidates to all blocks, and also the candidates themselves if they fit
/// in the receive buffer. Returns whether this thread has sent anything. The histograms of all blocks must be
/// unused, because the candidates overwrite them.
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
    // If the candidate buffer has overflowed, `u32::MAX` tells all blocks that the candidates do not fit.
    let count = candidates.buffered_count().unwrap_or(u32::MAX);
    let mut has_sent = false;
    if count <= receive_buffer.capacity_per_block {
        // Each thread sends one candidate to one block per iteration. The group's size is rounded up to a
        // power of two, so that a shift and a mask replace the division.
        let log2_group_size = group.width().next_power_of_two().trailing_zeros();
        for slot_and_rank in
            strided(thread::index(), count << log2_group_size, const { RadixSharedMemory::<K, T>::THREADS })
        {
            let (slot, rank) =
                (slot_and_rank >> log2_group_size, slot_and_rank & ((1 << log2_group_size) - 1));
            if rank < group.width() {
                has_sent = true;
                let (key, index) = candidates.item(slot);
                let item = RankingItem {
                    ordered: range.key_order.ordered(key),
                    preference: index ^ preference_mask,
                };
                receive_buffer.send(group, rank, slot, item);
            }
        }
    }
    if thread::index() < group.width() {
        has_sent = true;
        store_count(memory, group, thread::index(), count);
    }
    has_sent
}

/// Returns whether the candidates of every block fit in the receive buffer.
///
/// # Safety
///
/// All threads of the block must call this together, after the group barrier that follows
/// [`send_all_candidates`].
#[inline(always)]
unsafe fn all_candidates_fit<K: Key, T: RadixTuning>(
    memory: RadixSharedMemory<K, T>,
    group: &RadixGroup<K, T>,
) -> bool {
    let lane = thread::lane();
    let fits = lane >= group.width()
        || memory.sent_counts().load(lane) <= ReceiveBuffer::<K>::new(memory, group).capacity_per_block;
    // SAFETY: all threads of the block are here, so all lanes of the warp are.
    let all_fit = unsafe { warp::all(warp::FULL_MASK, fits) };
    // `depends_on_lane` is true in every lane, but ptxas cannot tell, so it must assume that the caller's
    // branch on the result diverges. If ptxas treated that branch as warp-uniform, it would not reconverge
    // the warp there, and the shuffles in `rank_sent_keys` could run with only part of the warp. See
    // "Abandoned barriers" in docs/maintainers/device-code.md.
    let depends_on_lane = warp::lanes_below() != u32::MAX;
    all_fit & depends_on_lane
}

/// Ranks the keys that this block has sent among the keys that all blocks have sent, and calls
/// `store(item_rank, index, key)` for each of them that is among the `k` best.
///
/// The tie-break preference decides which equal keys are selected. It also orders them, unless the output is
/// sorted, in which case they are ordered by ascending index.
///
/// # Safety
///
/// All threads of the block must call this together, after the group barrier that follows
/// [`send_all_candidates`] or [`send_count`]. After `send_all_candidates`, [`all_candidates_fit`] must have
/// returned `true`, because the counts are used as lengths without a check.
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
    let item_count = counts.load(group.rank());
    // Several adjacent lanes share the comparisons for one item, and divide the sending blocks among them.
    // For example, with 8 lanes per item, each of 2 senders gets 4 lanes, whereas with 16 senders each lane
    // gets 2 senders.
    let lanes_per_item = if item_count <= const { RadixSharedMemory::<K, T>::THREADS / thread::WARP_SIZE } {
        thread::WARP_SIZE
    } else {
        LANES_PER_ITEM
    };
    let log_lanes_per_sender =
        (lanes_per_item >> group.width().next_power_of_two().trailing_zeros()).max(1).trailing_zeros();
    let lane_in_item = thread::lane() & (lanes_per_item - 1);
    let (first_sender, sender_step) =
        (lane_in_item >> log_lanes_per_sender, lanes_per_item >> log_lanes_per_sender);
    let (first_slot, slot_step) =
        (lane_in_item & ((1 << log_lanes_per_sender) - 1), 1 << log_lanes_per_sender);
    // If larger indices are preferred, equal keys are ranked by descending index. Sorted output needs them by
    // ascending index, so the selected ones must be reversed.
    let reverses_ties = preference_mask != 0 && range.flags().contains(Flags::SORTED);
    let mut warp_first_slot = (thread::index() - thread::lane()) >> lanes_per_item.trailing_zeros();
    while warp_first_slot < item_count {
        let slot = warp_first_slot + (thread::lane() >> lanes_per_item.trailing_zeros());
        // Lanes past the last item must still take part in the shuffles, so they repeat the last item.
        let item = receive_buffer.get(group.rank(), slot.min(item_count - 1));
        let (mut item_rank, mut better_count, mut equal_count) = (0u32, 0u32, 0u32);
        for sender in strided(first_sender, group.width(), sender_step) {
            let count = counts.load(sender);
            let mut other_slot = first_slot;
            while other_slot < count {
                for i in 0..LOADS_IN_FLIGHT {
                    let other_slot = other_slot + i * slot_step;
                    let other_item = receive_buffer.get(sender, other_slot.min(count - 1));
                    let is_valid = other_slot < count;
                    item_rank += u32::from(is_valid & (other_item < item));
                    if reverses_ties {
                        better_count += u32::from(is_valid & (other_item.ordered < item.ordered));
                        equal_count += u32::from(is_valid & (other_item.ordered == item.ordered));
                    }
                }
                other_slot += LOADS_IN_FLIGHT * slot_step;
            }
        }
        // Sum the counts over the lanes that share the item.
        let mut distance = 1;
        while distance < lanes_per_item {
            // SAFETY: the loop conditions are warp-uniform, so all lanes are here.
            item_rank += unsafe { warp::shuffle_xor(warp::FULL_MASK, item_rank, distance) };
            if reverses_ties {
                // SAFETY: `reverses_ties` is warp-uniform too.
                better_count += unsafe { warp::shuffle_xor(warp::FULL_MASK, better_count, distance) };
                equal_count += warp::shuffle_xor(warp::FULL_MASK, equal_count, distance);
            }
            distance *= 2;
        }
        if lane_in_item == 0 && slot < item_count && item_rank < k {
            if reverses_ties {
                // The selected items with this key have the ranks from `better_count` up to the end of the
                // equal keys, or up to `k`. Mirror the item's rank within that range.
                item_rank = better_count + ((better_count + equal_count).min(k) - 1 - item_rank);
            }
            let index = item.preference ^ preference_mask;
            store(item_rank, index, range.load_key(index));
        }
        warp_first_slot += const { RadixSharedMemory::<K, T>::THREADS } >> lanes_per_item.trailing_zeros();
    }
}
