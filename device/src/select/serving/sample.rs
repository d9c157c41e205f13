//! The bound that the keys of a streamed row are filtered by.
//!
//! All blocks of a row take the same sample, so they get the same bound without an exchange. A thread loads four keys in each *round*, and keeps the
//! best of each of its four *columns*. That can only loosen the bound. Nothing but the time depends on the sample: the filter's counts show a bad one.

use super::fill::{Extremes, Vectors, load_key};
use super::group::Group;
use super::search::{Buckets, among_ties, bucket_of};
use super::{Memory, Row, own, shared};
use crate::arch::global::Global;
use crate::arch::thread::WARP;
use crate::arch::{Vec16, begin_stage, block, opaque, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use crate::primitives::ties::Preference;
use crate::stages::cutoff::Cutoff;
use cluster_topk_abi::params::{Flags, Sample};
use cluster_topk_abi::scrambled;
use core::array::from_fn;

/// The adjacent keys that the first attempt samples together: whole sectors. Runs of 8 keys took an H200 0.7 µs longer.
const RUN: u32 = 32;
/// The rounds whose loads are in flight together.
const ROUNDS: usize = 4;
const BUCKETS: u32 = 8 * WARP;
/// A column without a key.
const NOTHING: u64 = u64::MAX;

/// What a sample says about a row.
#[derive(Clone, Copy)]
pub(super) struct Bound {
    /// The keys within it are the *candidates*.
    pub(super) cutoff: Cutoff<u32>,
    /// The range over which they are counted. Better ones count as the least, and worse ones not at all.
    pub(super) least: u32,
    pub(super) greatest: u32,
}

/// One of `0..count`, by the high bits of a `hash`.
#[inline(always)]
pub(super) fn drawn(hash: u32, count: u32) -> u32 {
    ((u64::from(hash) * u64::from(count)) >> 32) as u32
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<K, THREADS, IN_CLUSTER> {
    /// Starts the loads of the four sampled keys from `number` on. Returns them as they lie in memory, and a bit for each that is there.
    ///
    /// Adjacent keys may resemble each other, so later attempts sample single keys, and other ones each time.
    #[inline(always)]
    fn load_round(&self, window: &Segment<'_, K>, step: u32, attempt: u32, number: u32) -> (Vec16, u32) {
        let (vectors, len, mask) =
            (Vectors::of(window, window.params.key_element_stride == 1), window.len(), &window.mask);
        if attempt > 0 || vectors.count == 0 {
            let indices: [u32; 4] = from_fn(|nth| number + nth as u32)
                .map(|key| key * step + drawn(scrambled(key ^ attempt << 30), step));
            let [a, b, c, d] = indices.map(|index| load_key(window, index.min(len - 1)));
            let is_there = |index| index < len && (!mask.is_there || mask.bit(index));
            let there = (0..4).fold(0, |bits, nth| bits | u32::from(is_there(indices[nth])) << nth);
            return (
                Vec16(if K::BYTES == 4 { [a, b, c, d] } else { [a >> 16 | b, c >> 16 | d, 0, 0] }),
                there,
            );
        }
        let (run, end) = (number / RUN, vectors.count * Vectors::<K>::KEYS);
        let at = (run * step + drawn(scrambled(!run), step)) * RUN + number % RUN;
        let keys = if K::BYTES == 4 {
            vectors.keys.load16_once_below(at.into(), at, end)
        } else {
            // SAFETY: these are the same keys, which begin at a multiple of 16 bytes.
            let fours = unsafe {
                Global::<u64>::new(window.address() + u64::from(vectors.head * K::BYTES), (end / 4).into())
            };
            let four = fours.load_once_below((at / 4).into(), at, end, 0);
            Vec16([four as u32, (four >> 32) as u32, 0, 0])
        };
        (
            keys,
            if at >= end {
                0
            } else if mask.is_there {
                mask.bits(vectors.head + at, 4)
            } else {
                15
            },
        )
    }

    /// Samples `window`, and starts the stream meanwhile. Returns the columns: an ordered key, and behind it what orders the rounds by preference.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    #[inline(always)]
    pub(super) unsafe fn sample(&self, window: &Segment<'_, K>, step: u32, attempt: u32) -> [u64; 4] {
        begin_stage!("sample");
        let (order, mut columns, mut first) = (&self.params.order, [NOTHING; 4], 0);
        let has_keys = |round: u32| round * 4 * THREADS * step < window.len();
        let number = |round: u32| 4 * (round * THREADS + own());
        loop {
            let rounds: [_; ROUNDS] = from_fn(|nth| first + nth as u32).map(|round| {
                if has_keys(round) {
                    self.load_round(window, step, attempt, number(round))
                } else {
                    (Vec16([0; 4]), 0)
                }
            });
            if first == 0 {
                // The sample is then ahead of the stream in the memory's queues. The row is remembered, and the counts are clear.
                block::sync();
                self.afresh().start_stream();
            }
            for (nth, &(keys, there)) in rounds.iter().enumerate() {
                if has_keys(first + nth as u32) {
                    let tag = u64::from(number(first + nth as u32) ^ self.reversal());
                    columns = from_fn(|column| {
                        let key = Vectors::<K>::key(keys, column);
                        let item = u64::from(order.ordered(key)) << 32 | tag;
                        if (there >> column & 1 != 0) & !order.skips(key) & (item < columns[column]) {
                            item
                        } else {
                            columns[column]
                        }
                    });
                }
            }
            first = opaque(first + ROUNDS as u32);
            if !has_keys(first) {
                return columns;
            }
        }
    }

    #[inline(always)]
    fn reversal(&self) -> u32 {
        Preference::mask(self.params.call.flags.contains(Flags::PREFER_LARGER_INDEX))
    }

    /// The bound from the item of a `rank` among the block's columns. One pass finds it, unless there are outliers or ties.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, after [`sample`](Self::sample).
    #[inline(always)]
    pub(super) unsafe fn bound(&self, columns: [u64; 4], Sample { step, mut rank }: Sample) -> Bound {
        begin_stage!("bound");
        let (order, len, slack) = (&self.params.order, self.window().len(), rank / 8 + 1);
        let (counts, mut values) =
            (shared::<u32>(Memory::SUMS, BUCKETS), columns.map(|item| (item >> 32) as u32));
        let is_within = |nth: usize, value: u32, least: u32, greatest: u32| {
            (columns[nth] as u32 != NOTHING as u32) & (value.wrapping_sub(least) <= greatest - least)
        };
        // The first range ends where each thread has a key, or each four threads: enough for the rank, and few more.
        let least = values.into_iter().fold(u32::MAX, u32::min);
        let of_four =
            [1, 2].into_iter().fold(least, |best, lanes| best.min(warp::shuffle_xor(warp::ALL, best, lanes)));
        let pivot = if 4 * rank <= THREADS && 16 * rank * step <= len { of_four } else { least };
        let mut extremes = Extremes { least, biased: pivot.wrapping_add(order.bias) };
        let (mut bound, mut pass) = (Bound { cutoff: Cutoff::ALL, least: 0, greatest: 0 }, 0);
        let (mut is_tied, mut tied) = (false, 0);
        loop {
            if own() < BUCKETS / 4 {
                counts.store16(4 * own(), Vec16([0; 4]));
            }
            let Extremes { mut least, biased } = Group::<THREADS, false>::ALONE.exchange(extremes);
            let mut greatest = biased.max(least);
            if pass == 0 {
                greatest = biased.wrapping_sub(order.bias);
                bound = Bound { least, greatest, ..bound };
            } else if least == greatest && !is_tied {
                // A key counts as if it lay at the beginning of its step.
                let index = |nth: usize| {
                    ((columns[nth] as u32 ^ self.reversal()) + nth as u32).wrapping_mul(step).min(len - 1)
                };
                values =
                    from_fn(|nth| among_ties(least, values[nth], self.preference().of_index(index(nth))));
                (is_tied, tied, least, greatest) = (true, least, 1, len);
            }
            let buckets = Buckets::of(least, greatest, order, pass < 2 && !is_tied, BUCKETS);
            (0..4)
                .filter(|&nth| is_within(nth, values[nth], least, greatest))
                .for_each(|nth| counts.add(buckets.bucket(values[nth]), 1));
            block::sync();
            let bucket = bucket_of::<8>(counts, rank);
            rank -= bucket.before;
            if bucket.index < BUCKETS {
                (least, greatest) = buckets.values(bucket.index);
                if bucket.count <= rank + slack || is_tied && least == greatest {
                    let [ordered, preference] =
                        if is_tied { [tied, greatest + step] } else { [greatest, u32::MAX] };
                    bound = Bound { cutoff: Cutoff { ordered, preference }, greatest: ordered, ..bound };
                    break;
                }
            } else if pass > 0 || greatest == u32::MAX {
                break;
            } else {
                (least, greatest) = (greatest + 1, u32::MAX);
            }
            (extremes, pass) = (Extremes::NONE, opaque(pass + 1));
            (0..4)
                .filter(|&nth| is_within(nth, values[nth], least, greatest))
                .for_each(|nth| extremes.add(values[nth], 0));
            block::sync();
        }
        // A thin sample may have none of the k best, so the range reaches beyond its best key, by a power of two at most. Empty slots lie behind it.
        let greatest = bound.greatest.min(u32::MAX - 1);
        let (least, reach) = (bound.least.min(greatest), order.kept_around_zero / 8);
        Bound { least: least.saturating_sub((greatest - least).min(reach)), greatest, ..bound }
    }
}
