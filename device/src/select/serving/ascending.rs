//! The ascending form's end of the general path: the leader writes its list in the order of the indices.
//!
//! ```text
//! count the items in buckets of adjacent indices
//! sum the counts, which gives each bucket its first place
//! group the items by bucket
//! rank each item within its bucket, and write it
//! ```
//!
//! Indexers select long runs of adjacent keys, so a bucket may be full. A bucket is *dense* if it has an item
//! for every 32 of its keys. Its items then set bits in a bitmap, and count the bits below their own. The
//! items of any other bucket compare their indices. Either way an item reads at most a word for every 32 keys
//! of a bucket, and all bitmaps together take at most a word for each item.

use super::list::{Listed, rank_undecided};
use super::place::{self, Method};
use super::write::Destination;
use super::{Memory, Row, lane, shared, thread_index};
use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use crate::arch::{Vec16, begin_stage, block, opaque, warp};
use crate::output::index_map::NarrowMap;
use crate::output::row::Part;
use crate::primitives::ordered_key::Key;
use crate::primitives::{strided, warp_exclusive_sum};
use cluster_topk_abi::params::Flags;
use core::array::from_fn;

/// What is known of a bucket once the counts are summed. It is one word, so that the atomic addition that
/// gives an item its place in the bucket also tells it the rest.
#[derive(Clone, Copy)]
struct Bucket(u32);

impl Bucket {
    const DENSE: u32 = 1 << 15;

    /// A bucket that has got no item yet.
    #[inline(always)]
    fn new(first: u32, is_dense: bool) -> Self {
        Self(first << 16 | if is_dense { Self::DENSE } else { 0 })
    }

    /// The number of items in the buckets before it.
    #[inline(always)]
    fn first(self) -> u32 {
        self.0 >> 16
    }

    #[inline(always)]
    fn is_dense(self) -> bool {
        self.0 & Self::DENSE != 0
    }

    /// The items that it has got.
    #[inline(always)]
    fn len(self) -> u32 {
        self.0 % Self::DENSE
    }
}

/// The memory in which a block puts distinct indices in order.
#[derive(Clone, Copy)]
struct Buckets<const THREADS: u32> {
    /// For each warp, the items in its threads' buckets.
    of_warps: Shared<u32>,
    /// Four for each thread: first a count, then a [`Bucket`].
    buckets: Shared<u32>,
    /// The bitmap of a dense bucket begins at its first place.
    bitmaps: Shared<u32>,
    /// The indices, bucket by bucket.
    grouped: Shared<u32>,
    /// A bucket has two to this power of keys, and at least 32.
    shift: u32,
    /// The words of its bitmap, less one.
    last_word: u32,
}

impl<const THREADS: u32> Buckets<THREADS> {
    const COUNT: u32 = Memory::ascending_buckets(THREADS);

    /// Those for `items` indices of at most `last`, from byte `start` on.
    ///
    /// # Safety
    ///
    /// There are [`ascending_bytes`](Memory::ascending_bytes) bytes, which nobody else uses.
    #[inline(always)]
    unsafe fn carve(start: u32, items: u32, last: u32) -> Self {
        let of_warps = shared::<u32>(start, WARP);
        let buckets = of_warps.slice(WARP, Self::COUNT);
        let bitmaps = buckets.slice(Self::COUNT, items.next_multiple_of(4));
        let grouped = bitmaps.slice(bitmaps.len(), items);
        let shift = (32 - Self::COUNT.ilog2()).saturating_sub(last.leading_zeros()).max(5);
        // Opaque, so that it is computed once.
        let last_word = opaque(!u32::MAX.wrapping_shl(shift - 5));
        Self { of_warps, buckets, bitmaps, grouped, shift, last_word }
    }

    /// Clears the counts and the bitmaps. A barrier follows.
    #[inline(always)]
    fn clear(self) {
        let index = thread_index();
        let zeros = Vec16([0; 4]);
        self.buckets.store16(4 * index, zeros);
        if index < WARP {
            self.of_warps.store(index, 0);
        }
        strided(4 * index, self.bitmaps.len(), 4 * THREADS).for_each(|at| self.bitmaps.store16(at, zeros));
    }

    #[inline(always)]
    fn bucket_of(self, index: u32) -> u32 {
        index.wrapping_shr(self.shift)
    }

    /// The word with the bit of `index`, which lies in that dense `bucket`.
    #[inline(always)]
    fn word_of(self, bucket: Bucket, index: u32) -> u32 {
        bucket.first() + ((index / 32) & self.last_word)
    }

    /// Groups the items, whose indices `index_of` gives.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, behind the barrier that follows [`clear`](Self::clear).
    #[inline(always)]
    unsafe fn group(self, index_of: impl Fn(u32) -> u32) {
        let own_items = || strided(thread_index(), self.grouped.len(), THREADS);
        for at in own_items() {
            let bucket = self.bucket_of(index_of(at));
            self.buckets.add(bucket, 1);
            self.of_warps.add(bucket / (4 * WARP), 1);
        }
        block::sync();
        self.sum_counts();
        block::sync();
        for at in own_items() {
            let index = index_of(at);
            let bucket = Bucket(self.buckets.fetch_add(self.bucket_of(index), 1));
            self.grouped.store(bucket.first() + bucket.len(), index);
            if bucket.is_dense() {
                // The indices are distinct, so adding a bit sets it.
                self.bitmaps.add(self.word_of(bucket, index), 1 << (index % 32));
            }
        }
        block::sync();
    }

    /// Turns this thread's counts into [`Bucket`]s.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, between two barriers.
    #[inline(always)]
    unsafe fn sum_counts(self) {
        let index = thread_index();
        let counts = self.buckets.load16(4 * index).0;
        let of_earlier_warp = self.of_warps.load_below(lane(), lane(), index / WARP, 0);
        let mut first =
            warp::reduce_add(warp::ALL, of_earlier_warp) + warp_exclusive_sum(counts.iter().sum());
        let buckets = counts.map(|count| {
            let bucket = Bucket::new(first, count > self.last_word);
            first += count;
            bucket.0
        });
        self.buckets.store16(4 * index, Vec16(buckets));
    }

    /// How many of the grouped indices are less than this one. Even if keys have changed, and some index is
    /// there twice, that is fewer than all.
    #[inline(always)]
    fn rank(self, index: u32) -> u32 {
        let bucket = Bucket(self.buckets.load(self.bucket_of(index)));
        let first = bucket.first();
        if bucket.is_dense() {
            let word = self.word_of(bucket, index);
            let in_word = self.bitmaps.load(word) & !(u32::MAX << (index % 32));
            strided(first, word, 1)
                .fold(first + in_word.count_ones(), |rank, at| rank + self.bitmaps.load(at).count_ones())
        } else {
            strided(first, first + bucket.len(), 1)
                .fold(first, |rank, at| rank + u32::from(self.grouped.load(at) < index))
        }
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<K, THREADS, IN_CLUSTER> {
    /// Writes the row in ascending order.
    ///
    /// # Safety
    ///
    /// All threads of the leader call it together, with what the group has listed. Nobody uses the slots.
    #[inline(always)]
    pub(super) unsafe fn write_ascending(&self, Listed { part, undecided, wanted }: Listed) {
        let all = part.all;
        let list = self.listed();
        let preference = self.preference();
        let is_in_order = place::method_and_reader(self.nth).0 == Method::FIRST_KEYS;
        let buckets = Buckets::<THREADS>::carve(self.params.plan.memory.slots, all, preference.greatest());
        if !is_in_order {
            rank_undecided::<THREADS>(self.undecided(), undecided, wanted, |rank, _, listed| {
                list.store(part.len + rank, listed);
            });
            begin_stage!("order");
            buckets.clear();
            block::sync();
            buckets.group(|at| preference.index_of(list.load(at).min(preference.greatest())));
        }
        // Items are taken bucket by bucket, so that the lanes of a warp write near each other.
        let index_at = |at| if is_in_order { at } else { buckets.grouped.load(at) };
        let rank = |index| if is_in_order { index } else { buckets.rank(index) };

        begin_stage!("write");
        let row = self.afresh();
        let Destination { map, indices, finished_from } = row.destination(all);
        if let Some(map) = map {
            if const { THREADS < 1024 } {
                row.write_ranked::<4>(map, indices, index_at, rank);
            } else {
                row.write_ranked::<2>(map, indices, index_at, rank);
            }
        } else {
            for index in strided(thread_index(), all, THREADS).map(index_at) {
                list.store(rank(index), preference.of_index(index));
            }
            block::sync();
            row.afresh().write_any(Part::whole(all));
            self.afresh().write_kth(all);
        }
        if all < finished_from {
            self.afresh().finish(all);
        }
    }

    /// Writes indices of 32 bits, with or without keys, `N` for each thread at a time.
    ///
    /// # Safety
    ///
    /// `indices` is the output row. For each of its places `index_at` gives an index in the window, whose
    /// `rank` is such a place.
    #[inline(always)]
    unsafe fn write_ranked<const N: usize>(
        &self,
        map: NarrowMap<'_>,
        indices: Global<u32>,
        index_at: impl Fn(u32) -> u32,
        rank: impl Fn(u32) -> u32,
    ) {
        let all = indices.len() as u32;
        let writes_keys = self.params.call.flags.contains(Flags::WRITE_KEYS);
        for next in strided(thread_index(), all, N as u32 * THREADS) {
            // Beyond the end the last item is loaded again: without a branch all loads are in flight
            // together.
            let places: [u32; N] = from_fn(|nth| next + nth as u32 * THREADS);
            let items = places.map(|at| index_at(at.min(all - 1)));
            let entries = map.entries(items);
            let is_item = |nth: usize| nth == 0 || places[nth] < all;
            let ranks: [u32; N] = from_fn(|nth| if is_item(nth) { rank(items[nth]) } else { 0 });
            let own = || (0..N).filter(|&nth| is_item(nth));
            if writes_keys {
                let (keys, keys_out) = self.afresh().keys_and_output(items);
                own().for_each(|nth| keys_out.store(ranks[nth].into(), keys[nth]));
            }
            own().for_each(|nth| indices.store(ranks[nth].into(), map.translated(items[nth], entries[nth])));
        }
    }
}
