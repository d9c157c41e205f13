//! The keys of a short row that one thread holds in registers, as [normalised keys](super::super).
//!
//! The vectors are striped across the block: thread `t` holds vectors `t`, `t + THREADS`, and so on. A row
//! that is much shorter than the maximum is therefore still spread over many threads, and a warp skips the
//! vectors that are past the end of the row.
//!
//! A *key mask* flags some of a thread's 16 keys, with two bits per key. A comparison sets bit `2n + 1` if
//! key `n` is better than the splitter or the plateau, and bit `2n` if the key is in the splitter or on the
//! plateau.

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

/// The keys that one thread holds. Keys outside the row are −∞, except in the vectors that
/// [`for_each_vector`](Self::for_each_vector) skips.
pub(super) struct ShortRowTile<K, const THREADS: u32> {
    keys: [f32; KEYS_PER_THREAD],
    /// The number of positions from the warp's first key to the end of the row.
    remaining_len: u32,
    key_type: PhantomData<K>,
}

impl<K: Key, const THREADS: u32> ShortRowTile<K, THREADS> {
    const KEYS_PER_VECTOR: u32 = K::PER_VEC16 as u32;
    pub(super) const VECTORS_PER_THREAD: usize = KEYS_PER_THREAD / K::PER_VEC16;
    /// The number of keys that a warp loads with one vector per lane.
    const WARP_STRIDE: u32 = WARP_SIZE * Self::KEYS_PER_VECTOR;
    /// The number of keys that a block loads with one vector per thread.
    const BLOCK_STRIDE: u32 = THREADS * Self::KEYS_PER_VECTOR;

    /// Returns the position, relative to the block's first key, of the key that belongs to `bit` of the
    /// [key mask](self) of thread `thread_index`.
    #[inline(always)]
    pub(super) fn position_in_block(thread_index: u32, bit: u32) -> u32 {
        let key = bit / 2;
        thread_index * Self::KEYS_PER_VECTOR
            + (key / Self::KEYS_PER_VECTOR * Self::BLOCK_STRIDE + key % Self::KEYS_PER_VECTOR)
    }

    /// Returns whether the position just past the row's last key is in one of this warp's vectors. `len` is
    /// the number of positions from the block's first position to the end of the row.
    #[inline(always)]
    fn row_ends_in_warp(len: u32) -> bool {
        // The warp's vectors start at multiples of `BLOCK_STRIDE` from its first key. The mask clears the
        // bits that count these strides, so one comparison covers all of the thread's vectors.
        len.wrapping_sub(thread::warp_index() * Self::WARP_STRIDE)
            & !((Self::VECTORS_PER_THREAD as u32 - 1) * Self::BLOCK_STRIDE)
            < Self::WARP_STRIDE
    }

    /// Calls `visit` with the number of each of the thread's vectors, skipping those that are past the end of
    /// the row for the whole warp.
    #[inline(always)]
    pub(super) fn for_each_vector(&self, mut visit: impl FnMut(usize)) {
        let mut try_visit = |vector: usize| {
            let is_in_row =
                vector < Self::VECTORS_PER_THREAD && self.remaining_len > vector as u32 * Self::BLOCK_STRIDE;
            is_in_row.then(|| visit(vector))
        };
        // The compiler would not unroll a loop with this early exit, and would put the keys into local
        // memory.
        try_visit(0).and_then(|()| try_visit(1)).and_then(|()| try_visit(2)).and_then(|()| try_visit(3));
    }

    /// Returns the indices into the thread's `keys` that make up `vector`.
    #[inline(always)]
    pub(super) fn key_indices(vector: usize) -> impl Iterator<Item = usize> {
        (0..K::PER_VEC16).map(move |i| vector * K::PER_VEC16 + i)
    }

    /// Starts loading this thread's vectors, for a block whose keys start at position `first` of the row.
    /// Vectors that start past the end of the row are not loaded. With 16-bit keys, only the first two
    /// vectors of the result are used.
    ///
    /// # Safety
    ///
    /// All lanes of the warp must call this together.
    #[inline(always)]
    pub(super) unsafe fn load_vectors<const IN_CLUSTER: bool>(
        row: &FastRow<'_, K, THREADS, IN_CLUSTER>,
        first: u32,
    ) -> [Vec16; 4] {
        let (keys, end) = (Self::keys_by_position(row), row.end_position());
        let thread_position = first + Self::position_in_block(thread::index(), 0);
        // For an unaligned row with direct addressing, `select_direct` may have set `head_len` to 0 to make
        // the row fit in the registers. The vectors are then not aligned.
        let is_misaligned = row.has_flag(FastPathFlags::DIRECT_ADDRESSING | FastPathFlags::UNALIGNED)
            && keys.elements_to_align16() != 0;
        let warp_has_row_edge = || {
            let warp_position = first + thread::warp_index() * Self::WARP_STRIDE;
            // The condition is the same in all lanes. The ballot is there only because the assembler does not
            // hoist it, which keeps this code in its branch.
            warp::ballot(
                warp::FULL_MASK,
                (warp_position < row.head_len) | Self::row_ends_in_warp(end.wrapping_sub(first)),
            ) != 0
        };
        // With `PARTIAL_VECTORS`, the row's first and last vectors may extend outside the buffer.
        if is_misaligned || row.has_flag(FastPathFlags::PARTIAL_VECTORS) && warp_has_row_edge() {
            return Self::load_key_by_key(row, opaque(thread_position));
        }
        let keys = keys.slice(thread_position.into(), u64::MAX);
        from_fn(|i| match i as u32 * Self::BLOCK_STRIDE {
            offset if i < Self::VECTORS_PER_THREAD => {
                keys.load16_once_if_below(offset.into(), thread_position + offset, end)
            }
            _ => Vec16([0; 4]),
        })
    }

    /// Returns the row's keys, indexed by position. The array is not aligned to 16 bytes if `head_len` has
    /// been set to 0 to make an unaligned row fit in the registers.
    #[inline(always)]
    fn keys_by_position<const IN_CLUSTER: bool>(row: &FastRow<'_, K, THREADS, IN_CLUSTER>) -> Global<K> {
        row.keys_by_index().slice(u64::from(row.head_len).wrapping_neg(), u64::MAX)
    }

    /// Loads this thread's vectors one key at a time, without reading outside the row. `thread_position` is
    /// the position of the thread's first key.
    #[inline(always)]
    fn load_key_by_key<const IN_CLUSTER: bool>(
        row: &FastRow<'_, K, THREADS, IN_CLUSTER>,
        thread_position: u32,
    ) -> [Vec16; 4] {
        let thread_keys = Self::keys_by_position(row).slice(thread_position.into(), u64::MAX);
        let keys: [K; KEYS_PER_THREAD] = from_fn(|i| {
            let offset = Self::position_in_block(0, 2 * i as u32);
            // Load the key only if its index is below `row.len`. The index of a key in the head wraps around.
            thread_keys.load_once_if_below(
                offset.into(),
                (thread_position + offset).wrapping_sub(row.head_len),
                row.len,
                K::ZERO,
            )
        });
        from_fn(|i| pack_vector(&keys, i))
    }

    /// Unpacks the loaded `vectors` into normalised keys, and replaces the keys outside the row with −∞.
    ///
    /// `first_index` is the index of the block's first key, which wraps around if that key is in the head.
    /// `len` is the number of positions from that key to the end of the row.
    #[inline(always)]
    pub(super) fn from_vectors(
        flags: FastPathFlags,
        vectors: [Vec16; 4],
        first_index: u32,
        len: u32,
    ) -> Self {
        // Returns the 32-bit word that contains the thread's key `i`.
        let word = |i: usize| vectors[i / K::PER_VEC16].0[i * K::BYTES as usize / 4 % 4];
        let mut keys: [f32; KEYS_PER_THREAD] = if K::BYTES == 4 {
            from_fn(|i| f32::from_bits(word(i)))
        } else if flags.contains(FastPathFlags::F16_KEYS) {
            from_fn(|i| f16_to_f32((word(i) >> (i % 2 * 16)) as u16))
        } else {
            // A `bf16` is the upper half of an `f32`.
            from_fn(|i| f32::from_bits(if i % 2 == 0 { word(i) << 16 } else { word(i) & 0xffff_0000 }))
        };
        // Each of the next three branches uses an opaque value, so that the compiler keeps it as a real
        // branch, which most warps skip.
        if flags.contains(FastPathFlags::SMALLEST) {
            let sign = opaque(1 << 31);
            keys = keys.map(|key| f32::from_bits(key.to_bits() ^ sign));
        }
        let thread_index = thread::index();
        if Self::row_ends_in_warp(len) && !len.is_multiple_of(Self::WARP_STRIDE) {
            let remaining = opaque(len.saturating_sub(Self::position_in_block(thread_index, 0)));
            keys = from_fn(|i| {
                if Self::position_in_block(0, 2 * i as u32) < remaining { keys[i] } else { f32::NEG_INFINITY }
            });
        }
        // The head is shorter than a vector, so only thread 0's first vector can contain it.
        if (first_index as i32) < 0 && thread_index == 0 {
            let head_len = opaque(first_index.wrapping_neg());
            keys = from_fn(|i| {
                if i < K::PER_VEC16 - 1 && (i as u32) < head_len { f32::NEG_INFINITY } else { keys[i] }
            });
        }
        Self {
            keys,
            remaining_len: len.saturating_sub(thread::warp_index() * Self::WARP_STRIDE),
            key_type: PhantomData,
        }
    }

    /// Chooses buckets that cover the range of the group's keys. Also returns whether any key is a NaN.
    ///
    /// Keys with a magnitude of at least `outlier_magnitude` do not count towards the range. The lower end of
    /// the range is estimated from a quarter of the keys, so the buckets extend somewhat below it.
    ///
    /// # Safety
    ///
    /// The conditions of [`ServingGroup::reduce_min_max`] apply, with `exchange` as its memory.
    #[inline(always)]
    pub(super) unsafe fn choose_buckets<const IN_CLUSTER: bool>(
        &self,
        group: ServingGroup<THREADS, IN_CLUSTER>,
        outlier_magnitude: f32,
        exchange: &mut GroupExchange,
    ) -> (ShortRowBuckets, bool) {
        let mut extremes = BiasedMinMax::EMPTY;
        if self.remaining_len > 0 {
            // The range starts empty. Only keys 0, 5, 10 and 15 contribute to the minimum.
            let (mut min_key, mut max_key) = (outlier_magnitude, -outlier_magnitude);
            self.for_each_vector(|vector| {
                for i in Self::key_indices(vector) {
                    max_key = max_or_nan(max_key, self.keys[i]);
                    #[allow(clippy::disallowed_methods, reason = "`min` may drop a NaN: `max_key` keeps it")]
                    if i.is_multiple_of(5) {
                        min_key = min_key.min(if self.keys[i] > -outlier_magnitude {
                            self.keys[i]
                        } else {
                            outlier_magnitude
                        });
                    }
                }
            });
            // A thread whose best key is an outlier contributes nothing to the maximum. A NaN is kept.
            let max_key = if max_key >= outlier_magnitude { -outlier_magnitude } else { max_key };
            // The opaque values keep the compiler from removing the enclosing branch. No bias is added, so
            // `biased_max` is the plain maximum.
            let [min, biased_max] = [min_key, max_key].map(|key| F32_ORDER.ordered(opaque(key.to_bits())));
            extremes = BiasedMinMax { min, biased_max };
        }
        let BiasedMinMax { min, biased_max } = group.reduce_min_max(extremes, exchange);
        begin_stage!("count");
        let [min_key, max_key] = [min, biased_max].map(|ordered| f32::from_bits(F32_ORDER.bits(ordered)));
        // The estimated range takes the upper seven eighths of the buckets.
        (ShortRowBuckets::from_max_and_span(max_key, max_key - min_key, 0.875), max_key.is_nan())
    }

    /// Adds this thread's keys to the block's histogram.
    ///
    /// # Safety
    ///
    /// The histogram must have been cleared, and a barrier must have followed.
    #[inline(always)]
    pub(super) unsafe fn add_to_histogram(
        &self,
        buckets: ShortRowBuckets,
        histogram: &mut SharedRegion<u32>,
    ) {
        // `biased_bucket_of` returns an `f32` whose bits are `bias_bits + bucket`. Start the array
        // `bias_bits` elements early, so that these bits can be used directly as the index.
        let bias_bits = ROUNDING_BIAS.to_bits();
        let counts = histogram.get_mut().slice(bias_bits.wrapping_neg(), bias_bits + BUCKETS);
        self.for_each_vector(|vector| {
            Self::key_indices(vector)
                .for_each(|i| counts.add(buckets.biased_bucket_of(self.keys[i]).to_bits(), 1))
        });
    }

    /// Returns two [key masks](self): the keys in better buckets than bucket number `splitter`, and the keys
    /// in that bucket.
    #[inline(always)]
    pub(super) fn compare_to_splitter(&self, buckets: ShortRowBuckets, splitter: u32) -> [u32; 2] {
        if self.remaining_len == 0 {
            return [0; 2];
        }
        // `rematerialize` makes the compiler compute the keys' buckets again, because there are no registers
        // in which to keep them.
        let buckets = buckets.rematerialize();
        // The masks are built with float arithmetic, which is exact here and has twice the throughput of
        // integer arithmetic. `comparison` is `(splitter - bucket + 1) / 2`, clamped to the range from 0 to
        // 1. That is 1 for a better key, ½ for a key in the splitter, and 0 for a worse key.
        let middle = multiply_add(f32::from_bits(ROUNDING_BIAS.to_bits() + splitter), 0.5, 0.5);
        // Each half accumulates the 16 mask bits of eight keys in the low bits of its mantissa. Multiplying
        // `comparison` by `2 << 2n` gives bit `2n + 1` for a better key, and bit `2n` for a key in the
        // splitter.
        let mut halves = [ROUNDING_BIAS; 2];
        self.for_each_vector(|vector| {
            for i in Self::key_indices(vector) {
                let comparison = multiply_add_saturated(buckets.biased_bucket_of(self.keys[i]), -0.5, middle);
                let (half, in_half) = (i / (KEYS_PER_THREAD / 2), i % (KEYS_PER_THREAD / 2));
                halves[half] = multiply_add(comparison, (2 << (2 * in_half)) as f32, halves[half]);
            }
        });
        let [low, high] = halves.map(f32::to_bits);
        // The odd bits flag the better keys, and the even bits the keys in the splitter.
        [0xaaaa_aaaa, 0x5555_5555].map(|bits| (high << 16 | low & 0xffff) & bits)
    }

    /// Returns two [key masks](self): the keys that are better than the key with `item_value`, and the keys
    /// that equal it.
    #[inline(always)]
    pub(super) fn compare_to_key(&self, item_value: u32) -> [u32; 2] {
        let pivot = item_value_to_key(item_value);
        #[allow(clippy::float_cmp, reason = "a tie means exact equality")]
        let compare = |key: f32| if key > pivot { 2 } else { u32::from(key == pivot) };
        let mut mask = 0;
        self.for_each_vector(|vector| {
            Self::key_indices(vector).for_each(|i| mask |= compare(self.keys[i]) << (2 * i))
        });
        // The odd bits flag the better keys, and the even bits the equal keys.
        [0xaaaa_aaaa, 0x5555_5555].map(|bits| mask & bits)
    }

    /// Returns a [key mask](self) with both bits set for each of this thread's keys that precede `position`,
    /// which is relative to the block's first key.
    #[inline(always)]
    pub(super) fn mask_before(position: u32) -> u32 {
        let remaining = position.saturating_sub(thread::index() * Self::KEYS_PER_VECTOR);
        let stride = Self::BLOCK_STRIDE;
        // One of the thread's vectors precedes `position` for each whole stride. The rest of the distance
        // covers a part or all of the next vector.
        !u32::MAX.unbounded_shl(
            2 * (remaining / stride * Self::KEYS_PER_VECTOR
                + (remaining % stride).min(Self::KEYS_PER_VECTOR)),
        )
    }

    /// Returns the item value of the key that belongs to `bit` of a [key mask](self).
    #[inline(always)]
    pub(super) fn item_value_at_bit(&self, bit: u32) -> u32 {
        // Pick key `bit / 2` in two steps of one out of four. Indexing would force the keys into local
        // memory.
        let quad_keys =
            from_fn(|quad| select_element(from_fn(|i| self.keys[4 * quad + i].to_bits()), bit / 2));
        !F32_ORDER.ordered(select_element(quad_keys, bit / 8))
    }
}
