//! A histogram with the token count and the fixed-point weight of 1,024 buckets, and the search for the
//! bucket that contains the cutoff token.
//!
//! Each thread is responsible for one bucket, so each warp has a *run* of 32 buckets. The sums of the runs
//! are stored after the [`THREADS`] buckets, so those of run `i` have the index `THREADS + i`. One warp can
//! then locate the cutoff in two steps: first its run, then its bucket.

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

/// The first bucket of the *tail*, which holds all logits that are too low for the earlier buckets.
///
/// The tail is a run of 32 buckets that the search treats as a single bucket. Most logits of a language model
/// fall into it, and atomic additions to a single word would be serialised, so each lane adds to its own
/// bucket of the run.
pub(super) const TAIL_BUCKET: u32 = MIN_P_REJECTED_BUCKET - WARP_SIZE;

/// The first bucket of the last run, which collects the weight of the tokens that min-p removes. As in the
/// tail, each lane adds to its own bucket. A cutoff is never in this run.
const MIN_P_REJECTED_BUCKET: u32 = THREADS - WARP_SIZE;

/// The contents of a bucket: its token count, followed by the low, middle and high words of its 96-bit
/// weight.
type BucketWords = [u32; 4];

/// Returns the bucket of the [tail](TAIL_BUCKET) to which this lane adds.
#[inline(always)]
pub(super) fn lane_tail_bucket() -> u32 {
    TAIL_BUCKET + rematerialize::thread_index() % WARP_SIZE
}

/// Returns the bucket to which this lane adds the weight of the tokens that min-p removes.
#[inline(always)]
pub(super) fn lane_rejected_bucket() -> u32 {
    MIN_P_REJECTED_BUCKET + rematerialize::thread_index() % WARP_SIZE
}

/// A histogram in shared memory that sums the token count and the fixed-point weight of each bucket.
pub(super) struct CutoffHistogram {
    /// Four arrays, one for each of the [`BucketWords`]. Each array has all buckets, followed by all runs.
    words: SharedRegion<u32>,
}

impl CutoffHistogram {
    /// Creates the handles of the kernel's two histograms, without clearing them.
    ///
    /// # Safety
    ///
    /// The conditions of [`CutoffSearchMemory::new`](super::CutoffSearchMemory::new) apply.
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
        [0, 1, 2, 3].map(|word_number| words.load(word_index(word_number, bucket)))
    }

    #[inline(always)]
    fn store(&mut self, bucket: u32, values: BucketWords) {
        let words = self.words.get_mut();
        (0..)
            .zip(&values)
            .for_each(|(word_number, &word)| words.store(word_index(word_number, bucket), word));
    }

    /// Clears this thread's bucket. A barrier must follow before the histogram is used.
    #[inline(always)]
    pub(super) fn clear(&mut self) {
        self.store(rematerialize::thread_index(), [0; 4]);
    }

    /// Adds `counts[i]` to the token count of `buckets[i]`, for each `i`.
    #[inline(always)]
    pub(super) fn add_tokens<const N: usize>(&mut self, buckets: [u32; N], counts: [u32; N]) {
        let words = self.words.get_mut();
        (0..N).for_each(|i| words.add(word_index(0, buckets[i]), counts[i]));
    }

    /// Adds one token's fixed-point weight to a bucket. It skips the words to which it would add 0, which
    /// reduces contention if several lanes share the bucket.
    #[inline(always)]
    pub(super) fn add_fixed_weight(&mut self, bucket: u32, weight: u64) {
        let (words, mut remaining) = (self.words.get_mut(), weight);
        for word_number in 1..4 {
            remaining = if remaining as u32 == 0 {
                remaining >> 32
            } else {
                add_low_half(words, word_number, bucket, remaining)
            };
        }
    }

    /// Adds the fixed-point weight `weights[i]` to `buckets[i]`, for each item of a tile. It adds all low
    /// words first and then all middle words, so that no atomic addition waits for the one just before it.
    #[inline(always)]
    pub(super) fn add_tile_weights(&mut self, buckets: LogitTile<u32>, weights: LogitTile<u64>) {
        let words = self.words.get_mut();
        // A fixed-point weight is at most 2^63, so its upper half plus a carry still fits in one word. The
        // carry into the high word is therefore 0 or 1.
        let middles: LogitTile<u64> = from_fn(|i| add_low_half(words, 1, buckets[i], weights[i]));
        let carries: LogitTile<u64> = from_fn(|i| add_low_half(words, 2, buckets[i], middles[i]));
        if carries.iter().fold(0, |any, &carry| any | carry as u32) != 0 {
            // `opaque` keeps the compiler from computing the mask outside this branch.
            let carry_mask = item_mask_where(carries, |carry| opaque(carry as u32));
            for_each_flagged(buckets, carry_mask, |bucket, _| words.add(word_index(3, bucket), 1));
        }
    }

    /// Adds the fixed-point weight of `count` tokens that each have the weight 1.
    #[inline(always)]
    pub(super) fn add_weights_of_one(&mut self, bucket: u32, count: u32) {
        // The weight 1 is 2^63 in fixed point, so these words hold `count × 2^63`.
        self.add_words(bucket, [0, 0, count << 31, count >> 1]);
    }

    /// Atomically adds a token count and a 96-bit weight to a bucket, propagating the carries.
    #[inline(always)]
    fn add_words(&mut self, bucket: u32, [tokens, low, middle, high]: BucketWords) {
        let words = self.words.get_mut();
        words.add(word_index(0, bucket), tokens);
        let carry = add_low_half(words, 1, bucket, low.into());
        let carry = add_low_half(words, 2, bucket, u64::from(middle) + carry);
        words.add(word_index(3, bucket), high.wrapping_add(carry as u32));
    }

    /// Replaces each block's histogram with the sum of the histograms of the whole group. If `has_counts` is
    /// false, only the weights are merged.
    ///
    /// The buckets are divided into [`padded_width`](group::padded_width) parts, and one block sums each
    /// part. For each bucket of the part, that block has one thread per *peer* block. The thread adds the
    /// peer's bucket to the local one, and then writes the sum back to the peer.
    ///
    /// # Safety
    ///
    /// The whole group must call this together.
    #[inline(always)]
    pub(super) unsafe fn merge_across_group(&mut self, has_counts: bool) {
        if !group::has_multiple_blocks() {
            return;
        }
        group::sync();
        let words = self.words.get_mut();
        for part in strided(group::rank(), group::padded_width(), group::width()) {
            let part_size_log2 = THREADS.ilog2() - group::width_log2();
            let peer = rematerialize::thread_index() >> part_size_log2;
            let bucket = (part << part_size_log2) + rematerialize::thread_index() % (1 << part_size_log2);
            let is_remote_peer = (peer != group::rank()) & (peer < group::width());
            let mut peer_words = [0; 4];
            if is_remote_peer {
                let word = |word_number: u32| group::load_from(peer, words, word_index(word_number, bucket));
                peer_words = [if has_counts { word(0) } else { 0 }, word(1), word(2), word(3)];
                self.add_words(bucket, peer_words);
            }
            block::sync();
            for (word_number, (&sum, &peer_word)) in (0..).zip(self.load(bucket).iter().zip(&peer_words)) {
                // Skip the remote store if the peer already has this value.
                if is_remote_peer & (sum != peer_word) {
                    group::store_to(peer, words, word_index(word_number, bucket), sum);
                }
            }
        }
        group::sync();
    }

    /// Executes a block barrier to wait for all additions to the histogram, and then computes the sums of
    /// each run of 32 buckets. Only the first `used_buckets` buckets may contain tokens, and their number
    /// must be a multiple of 32.
    ///
    /// # Safety
    ///
    /// The whole block must call this together.
    #[inline(always)]
    pub(super) unsafe fn sum_runs(&mut self, used_buckets: u32) {
        block::sync();
        let bucket = rematerialize::thread_index();
        let run_sums = if bucket < used_buckets { warp_sum_words(self.load(bucket)) } else { [0; 4] };
        if bucket.is_multiple_of(WARP_SIZE) {
            self.store(THREADS + bucket / WARP_SIZE, run_sums);
        }
    }

    /// Returns the token count and the weight of a bucket. The indices from [`THREADS`] upwards give the sums
    /// of the runs.
    #[inline(always)]
    fn bucket_sums(&self, bucket: u32) -> TokenSums {
        sums_from_words(self.load(bucket))
    }

    /// Returns the sums of all buckets, excluding the weight of the tokens that min-p removes.
    ///
    /// # Safety
    ///
    /// The whole block must call this together, after [`sum_runs`](Self::sum_runs).
    #[inline(always)]
    pub(super) unsafe fn total_after_min_p(&self) -> TokenSums {
        block::sync();
        let (words, run) = (self.words.get(), rematerialize::thread_index() % WARP_SIZE);
        // Lane `i` loads the sums of run `i`. The last run, which holds the removed weight, reads as 0.
        sums_from_words(warp_sum_words([0, 1, 2, 3].map(|word_number| {
            words.load_if_below(
                word_index(word_number, THREADS + run),
                run,
                MIN_P_REJECTED_BUCKET / WARP_SIZE,
                0,
            )
        })))
    }

    /// Returns the weight of the tokens that min-p removes. Call it after
    /// [`total_after_min_p`](Self::total_after_min_p), whose barrier makes that weight visible.
    #[inline(always)]
    pub(super) fn rejected_weight(&self) -> WideSum {
        self.bucket_sums(THREADS + MIN_P_REJECTED_BUCKET / WARP_SIZE).fixed_weight
    }

    /// Finds the bucket that contains the cutoff token, records it in `state`, and returns it. `state` must
    /// already hold the search's limit, and the sums of the tokens that precede the whole histogram. If no
    /// bucket before the tail contains the cutoff token, the result is the [`TAIL_BUCKET`].
    ///
    /// # Safety
    ///
    /// The whole block must call this together, after [`sum_runs`](Self::sum_runs).
    #[inline(always)]
    pub(super) unsafe fn narrow_search(&self, state: &mut CutoffState) -> CutoffBucket {
        block::sync();
        if rematerialize::thread_index() < WARP_SIZE {
            let (bucket, preceding_sums) = self.find_cutoff_bucket(state.limit(), state.sums_before());
            warp::sync(FULL_MASK);
            if rematerialize::thread_index() == 0 {
                state.narrow_to_bucket(bucket, preceding_sums);
            }
        }
        block::sync();
        state.bucket()
    }

    /// Returns the bucket that contains the cutoff token of `limit`, and the sums of all tokens before that
    /// bucket. If no bucket before the tail contains the token, the bucket is the [`TAIL_BUCKET`].
    /// `preceding_sums` must hold the sums of the tokens that precede the whole histogram.
    ///
    /// # Safety
    ///
    /// The whole warp must call this together, and a barrier must have followed [`sum_runs`](Self::sum_runs).
    #[inline(always)]
    unsafe fn find_cutoff_bucket(
        &self,
        limit: CutoffLimit,
        mut preceding_sums: TokenSums,
    ) -> (CutoffBucket, TokenSums) {
        // The first iteration searches the runs, whose sums start at the index `THREADS`. The second searches
        // the buckets of one run. `opaque` keeps the compiler from unrolling the loop, which would duplicate
        // its code.
        let mut first_index = opaque(THREADS);
        loop {
            let lane_sums = self.bucket_sums(first_index + rematerialize::thread_index() % WARP_SIZE);
            let cutoff_lane;
            (cutoff_lane, preceding_sums) = find_cutoff_lane(lane_sums, preceding_sums, limit);
            let index = if first_index == THREADS {
                (cutoff_lane * WARP_SIZE).min(TAIL_BUCKET)
            } else {
                first_index + cutoff_lane
            };
            if (first_index != THREADS) | (index == TAIL_BUCKET) {
                // No weight is above 1, so the integer part of a bucket's weight is a lower bound on its
                // token count. This matters if the histogram does not count tokens. The weight 1 is 2^63,
                // which is 2^31 in the high half of a `WideSum`.
                let min_token_count = lane_sums.token_count.max((lane_sums.fixed_weight.0[0] >> 31) as u32);
                return (
                    CutoffBucket {
                        index,
                        token_count: warp::shuffle(FULL_MASK, min_token_count, cutoff_lane),
                    },
                    preceding_sums,
                );
            }
            first_index = opaque(index);
        }
    }
}

/// Returns the shared-memory index of one of a bucket's four [`BucketWords`]. Each of the four arrays has
/// [`THREADS`] buckets, followed by the sums of [`WARP_SIZE`] runs.
#[inline(always)]
const fn word_index(word_number: u32, bucket: u32) -> u32 {
    word_number * (THREADS + WARP_SIZE) + bucket
}

/// Atomically adds the low 32 bits of `value` to word `word_number` of a bucket. Returns what must be added
/// to the next word: the high 32 bits of `value`, plus the carry.
#[inline(always)]
fn add_low_half(words: Shared<u32>, word_number: u32, bucket: u32, value: u64) -> u64 {
    value.wrapping_add(words.fetch_add(word_index(word_number, bucket), value as u32).into()) >> 32
}

#[inline(always)]
const fn sums_from_words([token_count, low, middle, high]: BucketWords) -> TokenSums {
    TokenSums { token_count, fixed_weight: WideSum([(high as u64) << 32 | middle as u64, low as u64]) }
}

/// Sums one bucket per lane over the warp, propagating the carries between the words of the weight.
///
/// # Safety
///
/// The whole warp must call this together.
#[inline(always)]
unsafe fn warp_sum_words([tokens, low, middle, high]: BucketWords) -> BucketWords {
    let sum = |word: u32| warp::reduce_add(FULL_MASK, word);
    // The sum of 32 words can overflow a word, so the two 16-bit halves are summed separately.
    let wide_sum = |word: u32| (u64::from(sum(word >> 16)) << 16) + u64::from(sum(word & 0xffff));
    let low = wide_sum(low);
    let middle = wide_sum(middle) + (low >> 32);
    [sum(tokens), low as u32, middle as u32, sum(high).wrapping_add((middle >> 32) as u32)]
}

/// Returns the lane whose `lane_sums` include the cutoff token, and the sums of all tokens before that lane.
/// If no lane has the token, the result is for the last lane. `before_warp` must hold the sums of the tokens
/// that precede lane 0.
///
/// # Safety
///
/// The whole warp must call this together.
#[inline(always)]
unsafe fn find_cutoff_lane(
    lane_sums: TokenSums,
    before_warp: TokenSums,
    limit: CutoffLimit,
) -> (u32, TokenSums) {
    let mut inclusive = lane_sums;
    for step in 0..WARP_SIZE.ilog2() {
        let from_lower_lane = shuffle_sums(inclusive, |word| warp::shuffle_up(FULL_MASK, word, 1 << step));
        inclusive = inclusive.plus(if rematerialize::thread_index() % WARP_SIZE >= 1 << step {
            from_lower_lane
        } else {
            TokenSums::default()
        });
    }
    let inclusive = before_warp.plus(inclusive);
    // The sums grow from lane to lane, so the number of lanes within the limit is the index of the first lane
    // that exceeds it.
    let lane = warp::ballot(FULL_MASK, !inclusive.exceeds(limit)).count_ones().min(WARP_SIZE - 1);
    let preceding_sums =
        shuffle_sums(inclusive, |word| warp::shuffle(FULL_MASK, word, lane.wrapping_sub(1) % WARP_SIZE));
    (lane, if lane == 0 { before_warp } else { preceding_sums })
}

/// Fetches another lane's sums, using `shuffle` to fetch each 32-bit word.
#[inline(always)]
fn shuffle_sums(
    TokenSums { token_count, fixed_weight: WideSum(halves) }: TokenSums,
    shuffle: impl Fn(u32) -> u32,
) -> TokenSums {
    let shuffle_u64 =
        |half: u64| u64::from(shuffle((half >> 32) as u32)) << 32 | u64::from(shuffle(half as u32));
    TokenSums { token_count: shuffle(token_count), fixed_weight: WideSum(halves.map(shuffle_u64)) }
}
