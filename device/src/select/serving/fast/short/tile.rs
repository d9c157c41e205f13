//! The keys that a thread holds, as `f32` of which the largest are the best.
//!
//! The threads of a block hold adjacent vectors, and then the next ones. So a short row has one vector in
//! each of many threads, whatever its bound is, and a warp skips the vectors that lie behind the row.

use super::super::buckets::ROUNDING_BIAS;
use super::super::row::{F32_ORDER, FastRow, item_value_to_key};
use super::splitter::BUCKETS;
use crate::arch::float::{f16_to_f32, max_or_nan, multiply_add, multiply_add_saturated};
use crate::arch::global::Global;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{Vec16, begin_stage, opaque, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::vectors::pack_vector;
use crate::select::serving::group::ServingGroup;
use crate::select::serving::keys::{BiasedMinMax, select_element};
use crate::select::serving::memory::GroupExchange;
use cluster_topk_abi::params::{FastPathFlags, FastPathParams};
use core::array::from_fn;
use core::marker::PhantomData;

const KEYS_PER_THREAD: usize = FastPathParams::KEYS_PER_THREAD as usize;

type ShortRowBuckets = super::super::buckets::FastBuckets<BUCKETS>;

/// A thread's keys. Those outside the row are −∞, in the vectors of which its warp has any key.
pub(super) struct ShortRowTile<K, const THREADS: u32> {
    keys: [f32; KEYS_PER_THREAD],
    /// How far the row ends behind its warp's first key.
    remaining_len: u32,
    key_type: PhantomData<K>,
}

impl<K: Key, const THREADS: u32> ShortRowTile<K, THREADS> {
    const KEYS_PER_VECTOR: u32 = K::PER_VEC16 as u32;
    pub(super) const VECTORS_PER_THREAD: usize = KEYS_PER_THREAD / K::PER_VEC16;
    /// The keys of one vector of all lanes, and of all threads.
    const WARP_STRIDE: u32 = WARP_SIZE * Self::KEYS_PER_VECTOR;
    const BLOCK_STRIDE: u32 = THREADS * Self::KEYS_PER_VECTOR;

    /// The place in its block of the key of thread `thread_index` that has this `bit` of the
    /// [marks](Self::marks).
    #[inline(always)]
    pub(super) fn position_in_block(thread_index: u32, bit: u32) -> u32 {
        let nth = bit / 2;
        thread_index * Self::KEYS_PER_VECTOR
            + (nth / Self::KEYS_PER_VECTOR * Self::BLOCK_STRIDE + nth % Self::KEYS_PER_VECTOR)
    }

    /// Whether a row that ends so many keys behind the block's first does so in a vector of this warp.
    #[inline(always)]
    fn row_ends_in_warp(len: u32) -> bool {
        // The bits of the vector's number are ignored.
        len.wrapping_sub(thread::warp_index() * Self::WARP_STRIDE)
            & !((Self::VECTORS_PER_THREAD as u32 - 1) * Self::BLOCK_STRIDE)
            < Self::WARP_STRIDE
    }

    /// Calls `each` with the number of each vector of which the warp has any key.
    #[inline(always)]
    pub(super) fn for_each_vector(&self, mut each: impl FnMut(usize)) {
        let mut takes = |nth: usize| {
            let is_there =
                nth < Self::VECTORS_PER_THREAD && self.remaining_len > nth as u32 * Self::BLOCK_STRIDE;
            is_there.then(|| each(nth))
        };
        // A loop with this exit would stay rolled, and put the keys into local memory.
        takes(0).and_then(|()| takes(1)).and_then(|()| takes(2)).and_then(|()| takes(3));
    }

    /// The numbers of the keys of a vector.
    #[inline(always)]
    pub(super) fn key_indices(vector: usize) -> impl Iterator<Item = usize> {
        (0..K::PER_VEC16).map(move |nth| vector * K::PER_VEC16 + nth)
    }

    /// Starts the loads of a block whose keys begin with position `first` of a row. It loads the vectors that
    /// begin before the row's end.
    ///
    /// # Safety
    ///
    /// All lanes of the warp call it together.
    #[inline(always)]
    pub(super) unsafe fn load_vectors<const IN_CLUSTER: bool>(
        row: &FastRow<'_, K, THREADS, IN_CLUSTER>,
        first: u32,
    ) -> [Vec16; 4] {
        let (keys, end) = (Self::keys_by_position(row), row.end_position());
        let own = first + Self::position_in_block(thread::index(), 0);
        let lacks_head = row.has_flag(FastPathFlags::DIRECT_ADDRESSING | FastPathFlags::UNALIGNED)
            && keys.elements_to_align16() != 0;
        let has_edge = || {
            let of_warp = first + thread::warp_index() * Self::WARP_STRIDE;
            // The lanes agree, but the assembler computes no vote ahead of its branch.
            warp::ballot(
                warp::FULL_MASK,
                (of_warp < row.head_len) | Self::row_ends_in_warp(end.wrapping_sub(first)),
            ) != 0
        };
        if lacks_head || row.has_flag(FastPathFlags::PARTIAL_VECTORS) && has_edge() {
            return Self::load_key_by_key(row, opaque(own));
        }
        let keys = keys.slice(own.into(), u64::MAX);
        from_fn(|nth| match nth as u32 * Self::BLOCK_STRIDE {
            ahead if nth < Self::VECTORS_PER_THREAD => {
                keys.load16_once_if_below(ahead.into(), own + ahead, end)
            }
            _ => Vec16([0; 4]),
        })
    }

    /// The keys of a row by their positions. They are not aligned if it lacks its head.
    #[inline(always)]
    fn keys_by_position<const IN_CLUSTER: bool>(row: &FastRow<'_, K, THREADS, IN_CLUSTER>) -> Global<K> {
        row.keys_by_index().slice(u64::from(row.head_len).wrapping_neg(), u64::MAX)
    }

    /// [Loads](Self::load_vectors) key by key, for a thread whose first one has position `own`.
    #[inline(always)]
    fn load_key_by_key<const IN_CLUSTER: bool>(
        row: &FastRow<'_, K, THREADS, IN_CLUSTER>,
        own: u32,
    ) -> [Vec16; 4] {
        let own_keys = Self::keys_by_position(row).slice(own.into(), u64::MAX);
        let keys: [K; KEYS_PER_THREAD] = from_fn(|nth| {
            let ahead = Self::position_in_block(0, 2 * nth as u32);
            own_keys.load_once_if_below(
                ahead.into(),
                (own + ahead).wrapping_sub(row.head_len),
                row.len,
                K::ZERO,
            )
        });
        from_fn(|nth| pack_vector(&keys, nth))
    }

    /// The keys of these vectors. The block's first key has `first_index`, and the row ends `len` keys behind
    /// it.
    #[inline(always)]
    pub(super) fn from_vectors(has: FastPathFlags, vectors: [Vec16; 4], first_index: u32, len: u32) -> Self {
        let word = |nth: usize| vectors[nth / K::PER_VEC16].0[nth * K::BYTES as usize / 4 % 4];
        let mut keys: [f32; KEYS_PER_THREAD] = if K::BYTES == 4 {
            from_fn(|nth| f32::from_bits(word(nth)))
        } else if has.contains(FastPathFlags::F16_KEYS) {
            from_fn(|nth| f16_to_f32((word(nth) >> (nth % 2 * 16)) as u16))
        } else {
            from_fn(|nth| {
                f32::from_bits(if nth % 2 == 0 { word(nth) << 16 } else { word(nth) & 0xffff_0000 })
            })
        };
        // Opaque, so that these stay branches that most warps skip.
        if has.contains(FastPathFlags::SMALLEST) {
            let sign = opaque(1 << 31);
            keys = keys.map(|key| f32::from_bits(key.to_bits() ^ sign));
        }
        let thread_index = thread::index();
        if Self::row_ends_in_warp(len) && !len.is_multiple_of(Self::WARP_STRIDE) {
            let left = opaque(len.saturating_sub(Self::position_in_block(thread_index, 0)));
            keys = from_fn(|nth| {
                if Self::position_in_block(0, 2 * nth as u32) < left { keys[nth] } else { f32::NEG_INFINITY }
            });
        }
        if (first_index as i32) < 0 && thread_index == 0 {
            let head = opaque(first_index.wrapping_neg());
            keys = from_fn(|nth| {
                if nth < K::PER_VEC16 - 1 && (nth as u32) < head { f32::NEG_INFINITY } else { keys[nth] }
            });
        }
        Self {
            keys,
            remaining_len: len.saturating_sub(thread::warp_index() * Self::WARP_STRIDE),
            key_type: PhantomData,
        }
    }

    /// Divides the range of the group's keys. Also says whether a key is a NaN.
    ///
    /// Keys of a magnitude from `huge` on do not count. Its lower end comes from a quarter of the keys, with
    /// a margin.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    pub(super) unsafe fn choose_buckets<const IN_CLUSTER: bool>(
        &self,
        group: ServingGroup<THREADS, IN_CLUSTER>,
        huge: f32,
        exchange: &mut GroupExchange,
    ) -> (ShortRowBuckets, bool) {
        let mut extremes = BiasedMinMax::EMPTY;
        if self.remaining_len > 0 {
            let (mut least, mut greatest) = (huge, -huge);
            self.for_each_vector(|vector| {
                for nth in Self::key_indices(vector) {
                    greatest = max_or_nan(greatest, self.keys[nth]);
                    #[allow(clippy::disallowed_methods, reason = "the greatest keeps a NaN")]
                    if nth.is_multiple_of(5) {
                        least = least.min(if self.keys[nth] > -huge { self.keys[nth] } else { huge });
                    }
                }
            });
            let greatest = if greatest >= huge { -huge } else { greatest };
            // Opaque, so that this stays a branch.
            let [min, biased_max] = [least, greatest].map(|key| F32_ORDER.ordered(opaque(key.to_bits())));
            extremes = BiasedMinMax { min, biased_max };
        }
        let BiasedMinMax { min, biased_max } = group.reduce_min_max(extremes, exchange);
        begin_stage!("count");
        let [least, greatest] = [min, biased_max].map(|ordered| f32::from_bits(F32_ORDER.bits(ordered)));
        (ShortRowBuckets::from_max_and_span(greatest, greatest - least, 0.875), greatest.is_nan())
    }

    /// Adds the keys to the block's histogram.
    ///
    /// # Safety
    ///
    /// A barrier has followed its clearing.
    #[inline(always)]
    pub(super) unsafe fn add_to_histogram(
        &self,
        buckets: ShortRowBuckets,
        histogram: &mut SharedRegion<u32>,
    ) {
        // So the bits of a rounded bucket are its index.
        let first = ROUNDING_BIAS.to_bits();
        let counts = histogram.get_mut().slice(first.wrapping_neg(), first + BUCKETS);
        self.for_each_vector(|vector| {
            Self::key_indices(vector)
                .for_each(|nth| counts.add(buckets.biased_bucket_of(self.keys[nth]).to_bits(), 1))
        });
    }

    /// The keys of better buckets than `splitter`, and those of that one. Key `n` has bit `2n + 1` of the
    /// former or bit `2n` of the latter.
    #[inline(always)]
    pub(super) fn compare_to_splitter(&self, buckets: ShortRowBuckets, splitter: u32) -> [u32; 2] {
        if self.remaining_len == 0 {
            return [0; 2];
        }
        // The buckets are computed again: there are no registers to keep them in.
        let buckets = buckets.rematerialize();
        // Floats are exact here, and have units of twice the integers' rate. A key gives 1, ½ or 0.
        let middle = multiply_add(f32::from_bits(ROUNDING_BIAS.to_bits() + splitter), 0.5, 0.5);
        let mut halves = [ROUNDING_BIAS; 2];
        self.for_each_vector(|vector| {
            for nth in Self::key_indices(vector) {
                let mark = multiply_add_saturated(buckets.biased_bucket_of(self.keys[nth]), -0.5, middle);
                let (half, in_half) = (nth / (KEYS_PER_THREAD / 2), nth % (KEYS_PER_THREAD / 2));
                halves[half] = multiply_add(mark, (2 << (2 * in_half)) as f32, halves[half]);
            }
        });
        let [low, high] = halves.map(f32::to_bits);
        [0xaaaa_aaaa, 0x5555_5555].map(|bits| (high << 16 | low & 0xffff) & bits)
    }

    /// The marks of the keys that are better than the key that is [`ordered`](Self::ordered) so, and of those
    /// that equal it.
    #[inline(always)]
    pub(super) fn compare_to_key(&self, ordered: u32) -> [u32; 2] {
        let other = item_value_to_key(ordered);
        #[allow(clippy::float_cmp, reason = "ties are exact")]
        let mark = |key: f32| if key > other { 2 } else { u32::from(key == other) };
        let mut marks = 0;
        self.for_each_vector(|vector| {
            Self::key_indices(vector).for_each(|nth| marks |= mark(self.keys[nth]) << (2 * nth))
        });
        [0xaaaa_aaaa, 0x5555_5555].map(|bits| marks & bits)
    }

    /// The marks of this thread's keys that lie before key `place` of its block.
    #[inline(always)]
    pub(super) fn mask_before(place: u32) -> u32 {
        let left = place.saturating_sub(thread::index() * Self::KEYS_PER_VECTOR);
        let turn = Self::BLOCK_STRIDE;
        !u32::MAX.unbounded_shl(
            2 * (left / turn * Self::KEYS_PER_VECTOR + (left % turn).min(Self::KEYS_PER_VECTOR)),
        )
    }

    /// The ordered key that has this `bit` of the marks. The least is the best.
    #[inline(always)]
    pub(super) fn ordered_key_at_bit(&self, bit: u32) -> u32 {
        let fours =
            from_fn(|four| select_element(from_fn(|nth| self.keys[4 * four + nth].to_bits()), bit / 2));
        !F32_ORDER.ordered(select_element(fours, bit / 8))
    }
}
