//! The tokens and the units of each of 1,024 buckets, and the search for the bucket that holds a limit.
//!
//! A thread has a bucket, so a warp has a *run* of 32. The sums of the runs follow the buckets. One warp can
//! then find a limit in two steps: its run, and its bucket.

use super::state::{CutoffBucket, CutoffState};
use crate::apps::sampling::tile::{LogitTile, for_each_flagged, item_mask_where};
use crate::apps::sampling::{THREADS, group};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP_SIZE;
use crate::arch::warp::{self, FULL_MASK};
use crate::arch::{block, opaque};
use crate::primitives::region::SharedRegion;
use crate::primitives::rematerialize;
use crate::primitives::strided;
use cluster_topk_abi::params::CutoffSearchLayout;
use cluster_topk_abi::sampling::{CutoffLimit, TokenSums, WideSum};
use core::array::from_fn;

/// The buckets of the run from this one on count as one. Most logits of a language model lie there, and
/// additions to one word would wait for each other. So each lane has its own.
pub(super) const TAIL_BUCKET: u32 = MIN_P_REJECTED_BUCKET - WARP_SIZE;

/// The last run has the units that min-p refuses, again in a bucket for each lane. No limit lies there.
const MIN_P_REJECTED_BUCKET: u32 = THREADS - WARP_SIZE;

/// The tokens, and the three words of the units from the lowest on.
type BucketWords = [u32; 4];

/// The bucket of the tail to which this thread adds.
#[inline(always)]
pub(super) fn lane_tail_bucket() -> u32 {
    TAIL_BUCKET + rematerialize::thread_index() % WARP_SIZE
}

/// The bucket to which this thread adds the units that min-p refuses.
#[inline(always)]
pub(super) fn lane_rejected_bucket() -> u32 {
    MIN_P_REJECTED_BUCKET + rematerialize::thread_index() % WARP_SIZE
}

pub(super) struct CutoffHistogram {
    /// Each of the [`BucketWords`], for all buckets and runs.
    words: SharedRegion<u32>,
}

impl CutoffHistogram {
    /// Both.
    ///
    /// # Safety
    ///
    /// That of [`Memory::new`](super::Memory::new).
    #[inline(always)]
    pub(super) unsafe fn new_pair() -> [Self; 2] {
        const BYTES: u32 = CutoffSearchLayout::HISTOGRAM_BYTES;
        [0, BYTES].map(|offset| Self {
            words: SharedRegion::new(CutoffSearchLayout::HISTOGRAMS_OFFSET + offset, BYTES / 4),
        })
    }

    #[inline(always)]
    fn load(&self, bucket: u32) -> BucketWords {
        let words = self.words.get();
        [0, 1, 2, 3].map(|part| words.load(word_index(part, bucket)))
    }

    #[inline(always)]
    fn store(&mut self, bucket: u32, new: BucketWords) {
        let words = self.words.get_mut();
        (0..).zip(&new).for_each(|(part, &word)| words.store(word_index(part, bucket), word));
    }

    /// Empties this thread's bucket. A barrier is to follow.
    #[inline(always)]
    pub(super) fn clear(&mut self) {
        self.store(rematerialize::thread_index(), [0; 4]);
    }

    /// Adds a number of tokens to each of these buckets.
    #[inline(always)]
    pub(super) fn add_tokens<const N: usize>(&mut self, buckets: [u32; N], tokens: [u32; N]) {
        let words = self.words.get_mut();
        (0..N).for_each(|nth| words.add(word_index(0, buckets[nth]), tokens[nth]));
    }

    /// Adds the units of a token. The branches spare the words with nothing to add, which matters if the
    /// lanes share a bucket.
    #[inline(always)]
    pub(super) fn add_fixed_weight(&mut self, bucket: u32, units: u64) {
        let (words, mut left) = (self.words.get_mut(), units);
        for part in 1..4 {
            left = if left as u32 == 0 { left >> 32 } else { add_low_half(words, part, bucket, left) };
        }
    }

    /// Adds the units of a token to each of these buckets, word by word, so that no addition waits for the
    /// one before it.
    #[inline(always)]
    pub(super) fn add_tile_weights(&mut self, buckets: LogitTile<u32>, units: LogitTile<u64>) {
        let words = self.words.get_mut();
        // A weight has 24 bits, so its units have room for a carry.
        let middles: LogitTile<u64> = from_fn(|nth| add_low_half(words, 1, buckets[nth], units[nth]));
        let carries: LogitTile<u64> = from_fn(|nth| add_low_half(words, 2, buckets[nth], middles[nth]));
        if carries.iter().fold(0, |any, &carry| any | carry as u32) != 0 {
            let marks = item_mask_where(carries, |carry| opaque(carry as u32));
            for_each_flagged(buckets, marks, |bucket, _| words.add(word_index(3, bucket), 1));
        }
    }

    /// Adds the units of so many tokens of the weight 1.
    #[inline(always)]
    pub(super) fn add_weights_of_one(&mut self, bucket: u32, count: u32) {
        self.add_words(bucket, [0, 0, count << 31, count >> 1]);
    }

    #[inline(always)]
    fn add_words(&mut self, bucket: u32, [tokens, low, middle, high]: BucketWords) {
        let words = self.words.get_mut();
        words.add(word_index(0, bucket), tokens);
        let carry = add_low_half(words, 1, bucket, low.into());
        let carry = add_low_half(words, 2, bucket, u64::from(middle) + carry);
        words.add(word_index(3, bucket), high.wrapping_add(carry as u32));
    }

    /// Makes the histogram of each block the sum of those of the group. Each rank below the
    /// [padded width](group::padded_width) has a part of the buckets, which one block adds up, with a thread
    /// for each of them in each block. Unless the histogram `has_tokens`, it has only units.
    ///
    /// # Safety
    ///
    /// The whole group calls it together.
    #[inline(always)]
    pub(super) unsafe fn merge_across_group(&mut self, has_tokens: bool) {
        if !group::has_multiple_blocks() {
            return;
        }
        group::sync();
        let words = self.words.get_mut();
        for rank in strided(group::rank(), group::padded_width(), group::width()) {
            let bits = THREADS.ilog2() - group::width_log2();
            let peer = rematerialize::thread_index() >> bits;
            let bucket = (rank << bits) + rematerialize::thread_index() % (1 << bits);
            let is_other = (peer != group::rank()) & (peer < group::width());
            let mut theirs = [0; 4];
            if is_other {
                let word = |part: u32| group::load_from(peer, words, word_index(part, bucket));
                theirs = [if has_tokens { word(0) } else { 0 }, word(1), word(2), word(3)];
                self.add_words(bucket, theirs);
            }
            block::sync();
            for (part, (&sum, &old)) in (0..).zip(self.load(bucket).iter().zip(&theirs)) {
                if is_other & (sum != old) {
                    group::store_to(peer, words, word_index(part, bucket), sum);
                }
            }
        }
        group::sync();
    }

    /// Adds up each run, once all tokens are there. They lie in the first `used` buckets, which are whole
    /// runs.
    ///
    /// # Safety
    ///
    /// The whole block calls it together.
    #[inline(always)]
    pub(super) unsafe fn sum_runs(&mut self, used: u32) {
        block::sync();
        let bucket = rematerialize::thread_index();
        let run = if bucket < used { warp_sum_words(self.load(bucket)) } else { [0; 4] };
        if bucket.is_multiple_of(WARP_SIZE) {
            self.store(THREADS + bucket / WARP_SIZE, run);
        }
    }

    /// The sums of a bucket.
    #[inline(always)]
    fn bucket_sums(&self, bucket: u32) -> TokenSums {
        sums_from_words(self.load(bucket))
    }

    /// The sums of all buckets, without the units that min-p refuses.
    ///
    /// # Safety
    ///
    /// The whole block calls it together, after [`sum_runs`](Self::sum_runs).
    #[inline(always)]
    pub(super) unsafe fn total_after_min_p(&self) -> TokenSums {
        block::sync();
        let (words, run) = (self.words.get(), rematerialize::thread_index() % WARP_SIZE);
        sums_from_words(warp_sum_words([0, 1, 2, 3].map(|part| {
            words.load_if_below(word_index(part, THREADS + run), run, MIN_P_REJECTED_BUCKET / WARP_SIZE, 0)
        })))
    }

    /// The units that min-p refuses. It follows [`total_after_min_p`](Self::total_after_min_p).
    #[inline(always)]
    pub(super) fn rejected_weight(&self) -> WideSum {
        self.bucket_sums(THREADS + MIN_P_REJECTED_BUCKET / WARP_SIZE).fixed_weight
    }

    /// Narrows a target to the bucket that holds its limit, or else to the [`TAIL_BUCKET`].
    ///
    /// # Safety
    ///
    /// The whole block calls it together, after [`sum_runs`](Self::sum_runs).
    #[inline(always)]
    pub(super) unsafe fn narrow_search(&self, target: &mut CutoffState) -> CutoffBucket {
        block::sync();
        if rematerialize::thread_index() < WARP_SIZE {
            let (bucket, before) = self.find_cutoff_bucket(target.limit(), target.sums_before());
            warp::sync(FULL_MASK);
            if rematerialize::thread_index() == 0 {
                target.narrow_to_bucket(bucket, before);
            }
        }
        block::sync();
        target.bucket()
    }

    /// The bucket that holds a limit, or else the [`TAIL_BUCKET`], and the sums before it. `before` are those before
    /// all buckets.
    ///
    /// # Safety
    ///
    /// The whole warp calls it together, and a barrier has followed [`sum_runs`](Self::sum_runs).
    #[inline(always)]
    unsafe fn find_cutoff_bucket(
        &self,
        limit: CutoffLimit,
        mut before: TokenSums,
    ) -> (CutoffBucket, TokenSums) {
        // The runs, and then the buckets of one. Hidden, so that the compiler makes no copy of the round.
        let mut first = opaque(THREADS);
        loop {
            let own = self.bucket_sums(first + rematerialize::thread_index() % WARP_SIZE);
            let holder;
            (holder, before) = find_cutoff_lane(own, before, limit);
            let index = if first == THREADS { (holder * WARP_SIZE).min(TAIL_BUCKET) } else { first + holder };
            if (first != THREADS) | (index == TAIL_BUCKET) {
                // No token has a weight above 1.
                let fewest = own.token_count.max((own.fixed_weight.0[0] >> 31) as u32);
                return (
                    CutoffBucket { index, token_count: warp::shuffle(FULL_MASK, fewest, holder) },
                    before,
                );
            }
            first = opaque(index);
        }
    }
}

/// The index of one of the [`BucketWords`] of a bucket.
#[inline(always)]
const fn word_index(part: u32, bucket: u32) -> u32 {
    part * (THREADS + WARP_SIZE) + bucket
}

/// Adds the low half of `number` to a word. Returns what is left for the next: the high half, and the carry.
#[inline(always)]
fn add_low_half(words: Shared<u32>, part: u32, bucket: u32, number: u64) -> u64 {
    number.wrapping_add(words.fetch_add(word_index(part, bucket), number as u32).into()) >> 32
}

#[inline(always)]
const fn sums_from_words([token_count, low, middle, high]: BucketWords) -> TokenSums {
    TokenSums { token_count, fixed_weight: WideSum([(high as u64) << 32 | middle as u64, low as u64]) }
}

/// The sums of the lanes' words.
///
/// # Safety
///
/// The whole warp calls it together.
#[inline(always)]
unsafe fn warp_sum_words([tokens, low, middle, high]: BucketWords) -> BucketWords {
    let sum = |word: u32| warp::reduce_add(FULL_MASK, word);
    let wide_sum = |word: u32| (u64::from(sum(word >> 16)) << 16) + u64::from(sum(word & 0xffff));
    let low = wide_sum(low);
    let middle = wide_sum(middle) + (low >> 32);
    [sum(tokens), low as u32, middle as u32, sum(high).wrapping_add((middle >> 32) as u32)]
}

/// The lane whose `own` sums hold the limit, or else the last, and the sums before it. `outside` are those
/// before all lanes.
///
/// # Safety
///
/// The whole warp calls it together.
#[inline(always)]
unsafe fn find_cutoff_lane(own: TokenSums, outside: TokenSums, limit: CutoffLimit) -> (u32, TokenSums) {
    let mut through = own;
    for step in 0..WARP_SIZE.ilog2() {
        let below = shuffle_sums(through, |word| warp::shuffle_up(FULL_MASK, word, 1 << step));
        through = through.plus(if rematerialize::thread_index() % WARP_SIZE >= 1 << step {
            below
        } else {
            TokenSums::default()
        });
    }
    let through = outside.plus(through);
    let lane = warp::ballot(FULL_MASK, !through.exceeds(limit)).count_ones().min(WARP_SIZE - 1);
    let before =
        shuffle_sums(through, |word| warp::shuffle(FULL_MASK, word, lane.wrapping_sub(1) % WARP_SIZE));
    (lane, if lane == 0 { outside } else { before })
}

/// The sums of another lane, from which `shuffle` fetches a word.
#[inline(always)]
fn shuffle_sums(
    TokenSums { token_count, fixed_weight: WideSum(halves) }: TokenSums,
    shuffle: impl Fn(u32) -> u32,
) -> TokenSums {
    let wide = |half: u64| u64::from(shuffle((half >> 32) as u32)) << 32 | u64::from(shuffle(half as u32));
    TokenSums { token_count: shuffle(token_count), fixed_weight: WideSum(halves.map(wide)) }
}
