//! Finds the top-k and top-p cutoffs of an unsorted row.
//!
//! One pass builds a histogram of the tokens by weight, with the count and the total fixed-point weight of
//! each bucket. For each filter, the search then finds the bucket that contains the cutoff, and runs a
//! quickselect on the tokens of that bucket.
//!
//! The buckets are logarithmic. An *octave* is a range over which the weight halves, and each octave is
//! divided into equal buckets. Bucket 0 holds the weight 1, and later buckets hold lighter tokens.

use super::{HostLogitRow, LOGITS_PER_BLOCK, compute_weights};
use crate::cpu::runtime::scratch::{try_filled_vec, try_reserve};
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, dispatch};
use crate::error::Error;
use crate::logit::Logit;
use cluster_topk_abi::logits::{is_above_neg_infinity, to_descending_key};
use cluster_topk_abi::sampling::{CutoffLimit, FilterRule, SamplingRule, TokenSums, WideSum};

/// The number of fraction bits in an `f32`. The significand has one more bit, which is implicit.
const FRACTION_BITS: u32 = f32::MANTISSA_DIGITS - 1;
/// A weight that is this many octaves below 1 has a fixed-point weight of 0.
const MAX_OCTAVES: u32 = 64;
/// For weights up to this many octaves below 1, the fixed-point weight keeps all bits of the significand.
const EXACT_OCTAVES: u32 = SamplingRule::weight_to_fixed(1.0).ilog2() - FRACTION_BITS;
/// The maximum number of fraction bits that select a weight's bucket within its octave.
const MAX_SUBDIVISION_BITS: u32 = 5;
/// A *packed counter* holds the sum of its tokens' [`significant_bits`] in this many low bits, and the token
/// count in the bits above. Adding a token therefore takes a single addition.
const COUNTER_WEIGHT_BITS: u32 = 40;
/// The number of tokens that a packed counter can take before its weight could overflow.
const MAX_TOKENS_PER_COUNTER: usize = 1 << (COUNTER_WEIGHT_BITS - f32::MANTISSA_DIGITS);
/// The number of packed counters for each bucket. Adjacent tokens often fall into the same bucket. They use
/// different counters, so that their additions do not depend on each other.
const COUNTERS_PER_BUCKET: usize = 2;
/// A shorter row gets no histogram. All of its tokens are in bucket 0.
const MIN_LEN_FOR_HISTOGRAM: usize = 96;

/// The scratch memory for finding cutoffs in rows of one length.
pub(crate) struct HostCutoffSearch {
    /// The bucket of each token. All weights in a bucket have the same floating-point exponent, except in the
    /// last bucket, whose fixed-point weights are all 0, and in a row that is too short for a histogram.
    token_buckets: Vec<u16>,
    /// Each octave has 2^`subdivision_bits` buckets.
    subdivision_bits: u32,
    packed_counters: Vec<[u64; COUNTERS_PER_BUCKET]>,
    histogram: Vec<TokenSums>,
    /// The sort key and the fixed-point weight of each token in the bucket that was gathered last.
    bucket_tokens: Vec<(u64, u64)>,
    /// Set if `bucket_tokens` could not grow. The search then returns a meaningless cutoff, and its caller
    /// reports this error instead.
    allocation_error: Option<Error>,
}

impl HostCutoffSearch {
    /// Returns the search in `cache`, first creating it for rows of `length` tokens if `cache` is empty.
    pub(crate) fn get_or_create(cache: &mut Option<Self>, length: usize) -> Result<&mut Self, Error> {
        match cache {
            Some(search) => Ok(search),
            None => Ok(cache.insert(Self::new(length)?)),
        }
    }

    fn new(length: usize) -> Result<Self, Error> {
        // Shorter rows get fewer buckets, because a fine histogram would take longer to process than the row
        // itself.
        let subdivision_bits = (length / 1024).max(1).ilog2().min(MAX_SUBDIVISION_BITS);
        let bucket_count =
            if length < MIN_LEN_FOR_HISTOGRAM { 0 } else { (MAX_OCTAVES << subdivision_bits) as usize + 1 };
        let packed_counters = try_filled_vec([0; COUNTERS_PER_BUCKET], bucket_count)?;
        let histogram = try_filled_vec(TokenSums::default(), bucket_count.max(1))?;
        // `GatherBucketOp` reads the buckets of 64 tokens at a time.
        let token_buckets = try_filled_vec(0, length.next_multiple_of(64))?;
        Ok(Self {
            token_buckets,
            subdivision_bits,
            packed_counters,
            histogram,
            bucket_tokens: Vec::new(),
            allocation_error: None,
        })
    }

    /// Returns the cutoff for sampling from a row, and the total weight of the survivors, as described in
    /// [`SamplingRule::find_cutoff_and_weight`]. `rule.best_logit` must be the row's largest logit.
    pub(crate) fn find_cutoff_and_weight<K: Logit>(
        &mut self,
        row: HostLogitRow<'_, K>,
        (rule, k, vocabulary_weight): (SamplingRule, u32, Option<WideSum>),
    ) -> Result<(u64, WideSum), Error> {
        let (row_sums, finder) = self.begin_search(SearchedTokens { row, rule, needs_nonzero_weight: true });
        let cutoff_and_weight = rule.find_cutoff_and_weight((k, row_sums, vocabulary_weight), finder);
        self.allocation_error.take().map_or(Ok(cutoff_and_weight), Err)
    }

    /// Returns the cutoff for filtering a row, as described in [`FilterRule::find_cutoff`].
    pub(crate) fn find_filter_cutoff<K: Logit>(
        &mut self,
        row: HostLogitRow<'_, K>,
        rule: FilterRule,
        vocabulary_weight: Option<WideSum>,
    ) -> Result<u64, Error> {
        let (row_sums, finder) =
            self.begin_search(SearchedTokens { row, rule: rule.sampling, needs_nonzero_weight: false });
        let count_ties_after = |sort_key: Option<u64>| {
            let Some(sort_key) = sort_key else { return 0 };
            // A sort key has the token in its low half, and the `to_descending_key` of its logit in its high
            // half.
            let later_tokens = sort_key as u32 as usize + 1..row.length;
            let is_tie = |&token: &usize| u64::from(to_descending_key(row.logit(token))) == sort_key >> 32;
            later_tokens.filter(is_tie).count() as u32
        };
        let cutoff = rule.find_cutoff((row_sums, vocabulary_weight), finder, count_ties_after);
        self.allocation_error.take().map_or(Ok(cutoff), Err)
    }

    /// Builds the histogram of a row. Returns the sums of all its tokens, and a closure that acts as a
    /// [`CutoffFinder`](cluster_topk_abi::sampling::CutoffFinder).
    fn begin_search<K: Logit>(
        &mut self,
        tokens: SearchedTokens<'_, K>,
    ) -> (TokenSums, impl FnMut(CutoffLimit) -> (u64, WideSum)) {
        // The search for top-p often ends in the same bucket as the search for top-k, and then reuses its
        // tokens.
        let mut gathered_bucket = None;
        if self.packed_counters.is_empty() {
            dispatch(GatherBucketOp { search: self, tokens, bucket: 0 });
            (self.histogram[0], gathered_bucket) = (sum_tokens(&self.bucket_tokens), Some(0));
        } else {
            dispatch(BuildHistogramOp { search: self, tokens });
        }
        let row_sums = self.histogram.iter().fold(TokenSums::default(), |total, &sums| total.plus(sums));
        let finder = move |limit| {
            let (mut before, mut bucket) = (TokenSums::default(), 0);
            while !before.plus(self.histogram[bucket]).exceeds(limit) {
                before = before.plus(self.histogram[bucket]);
                bucket += 1;
            }
            if gathered_bucket.replace(bucket) != Some(bucket) {
                dispatch(GatherBucketOp { search: self, tokens, bucket: bucket as u16 });
            }
            if self.allocation_error.is_some() {
                return (0, WideSum::default());
            }
            // Quickselect: keep the half that contains the cutoff token. `before` sums all tokens before
            // `remaining`.
            let mut remaining = &mut self.bucket_tokens[..];
            while remaining.len() > 1 {
                let half = remaining.len() / 2;
                remaining.select_nth_unstable_by_key(half, |&(sort_key, _)| sort_key);
                let (better, worse) = remaining.split_at_mut(half);
                let with_better = before.plus(sum_tokens(better));
                (remaining, before) =
                    if with_better.exceeds(limit) { (better, before) } else { (worse, with_better) };
            }
            (remaining[0].0, before.fixed_weight)
        };
        (row_sums, finder)
    }
}

fn sum_tokens(tokens: &[(u64, u64)]) -> TokenSums {
    let fixed_weight =
        tokens.iter().map(|&(_, weight)| WideSum::from_u64(weight)).fold(WideSum::default(), WideSum::plus);
    TokenSums { token_count: tokens.len() as u32, fixed_weight }
}

/// Returns the bucket of a weight. A lower logit never gets an earlier bucket, even though rounding can raise
/// its weight by one ulp. A test checks this for every exponent.
#[inline(always)]
fn bucket_of(weight: f32, subdivision_bits: u32) -> u32 {
    // The top bits of a float are its exponent and its leading fraction bits, so they fall by 1 from each
    // bucket to the next.
    let [bits_of_one, weight_bits] =
        [1.0, weight].map(|weight| weight.to_bits() >> (FRACTION_BITS - subdivision_bits));
    bits_of_one.wrapping_sub(weight_bits).min(MAX_OCTAVES << subdivision_bits)
}

/// Returns how many low bits are zero in the fixed-point weight of every token in `bucket`. The remaining
/// bits fit in the significand of an `f32`.
#[inline(always)]
const fn trailing_zero_bits(bucket: u32, subdivision_bits: u32) -> u32 {
    EXACT_OCTAVES.saturating_sub(bucket.div_ceil(1 << subdivision_bits))
}

/// Returns the fixed-point form of `weight` without its [`trailing_zero_bits`]. Unlike the full 64-bit value,
/// this fits in a vector lane of the same size as the float.
#[inline(always)]
const fn significant_bits(weight: f32) -> u32 {
    let octave = (1f32.to_bits() >> FRACTION_BITS).wrapping_sub(weight.to_bits() >> FRACTION_BITS);
    ((weight.to_bits() % (1 << FRACTION_BITS)) | (1 << FRACTION_BITS))
        .unbounded_shr(octave.saturating_sub(EXACT_OCTAVES))
}

/// Describes which tokens of a row take part in a search.
#[derive(Clone, Copy)]
struct SearchedTokens<'a, K> {
    row: HostLogitRow<'a, K>,
    rule: SamplingRule,
    /// If set, only tokens with a nonzero fixed-point weight take part. Otherwise all tokens above −∞ do.
    needs_nonzero_weight: bool,
}

impl<K> SearchedTokens<'_, K> {
    #[inline(always)]
    const fn includes(&self, logit: f32, weight_bits: u32) -> bool {
        (weight_bits > 0) | (!self.needs_nonzero_weight & is_above_neg_infinity(logit))
    }
}

/// Fills `token_buckets` and `histogram`.
struct BuildHistogramOp<'s, 'a, K> {
    search: &'s mut HostCutoffSearch,
    tokens: SearchedTokens<'a, K>,
}

impl<K: Logit> SimdOp for BuildHistogramOp<'_, '_, K> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) {
        let Self {
            search: HostCutoffSearch { token_buckets, subdivision_bits, packed_counters, histogram, .. },
            tokens,
        } = self;
        let SearchedTokens { row, rule, .. } = tokens;
        let subdivision_bits = *subdivision_bits;
        let mut buffer = [0.0; LOGITS_PER_BLOCK];
        let mut weights = [0.0; LOGITS_PER_BLOCK];
        let mut terms = [0u32; LOGITS_PER_BLOCK];
        let counters = packed_counters.as_flattened_mut();
        histogram.fill(TokenSums::default());
        for (first, buckets) in
            (0..row.length).step_by(LOGITS_PER_BLOCK).zip(token_buckets.chunks_mut(LOGITS_PER_BLOCK))
        {
            let logits = row.load_block(first, &mut buffer);
            let weights = compute_weights(rule, logits, &mut weights);
            for (((term, bucket), &weight), &logit) in
                terms.iter_mut().zip(&mut *buckets).zip(weights).zip(logits)
            {
                let weight_bits = significant_bits(weight);
                *bucket = bucket_of(weight, subdivision_bits) as u16;
                // Bit 31 says whether the token takes part in the search. The next loop moves that bit to the
                // counter's token count.
                *term = weight_bits | u32::from(tokens.includes(logit, weight_bits)) << 31;
            }
            terms[logits.len()..].fill(0);
            for (terms, buckets) in terms.as_chunks::<16>().0.iter().zip(buckets.as_chunks::<16>().0) {
                let terms = terms
                    .map(|term| u64::from(term % (1 << 31)) | u64::from(term >> 31) << COUNTER_WEIGHT_BITS);
                for (i, (term, &bucket)) in terms.into_iter().zip(buckets).enumerate() {
                    counters[usize::from(bucket) * COUNTERS_PER_BUCKET + i % COUNTERS_PER_BUCKET] += term;
                }
            }
            if (first + LOGITS_PER_BLOCK).is_multiple_of(MAX_TOKENS_PER_COUNTER)
                || first + LOGITS_PER_BLOCK >= row.length
            {
                flush_counters(counters, subdivision_bits, histogram);
            }
        }
    }
}

/// Adds the packed counters to the histogram, and resets them to 0.
fn flush_counters(counters: &mut [u64], subdivision_bits: u32, histogram: &mut [TokenSums]) {
    for (bucket, (counters, sums)) in
        (0..).zip(counters.as_chunks_mut::<COUNTERS_PER_BUCKET>().0.iter_mut().zip(histogram))
    {
        let counter: u64 = core::mem::take(counters).iter().sum();
        if counter > 0 {
            let wide_weight = u128::from(counter % (1 << COUNTER_WEIGHT_BITS))
                << trailing_zero_bits(bucket, subdivision_bits);
            let fixed_weight = WideSum([(wide_weight >> 32) as u64, (wide_weight as u32).into()]);
            *sums =
                sums.plus(TokenSums { token_count: (counter >> COUNTER_WEIGHT_BITS) as u32, fixed_weight });
        }
    }
}

/// Fills `bucket_tokens` with those tokens of one bucket that take part in the search.
struct GatherBucketOp<'s, 'a, K> {
    search: &'s mut HostCutoffSearch,
    tokens: SearchedTokens<'a, K>,
    bucket: u16,
}

impl<K: Logit> SimdOp for GatherBucketOp<'_, '_, K> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self {
            search: HostCutoffSearch { token_buckets, bucket_tokens, allocation_error, .. },
            tokens,
            bucket,
        } = self;
        bucket_tokens.clear();
        for (first, buckets) in (0..).step_by(64).zip(token_buckets.as_chunks::<64>().0) {
            let bits_past_end = (first + 64usize).saturating_sub(tokens.row.length);
            let mut found = RankPredicate::Equal(bucket).bitmask(simd, buckets) & u64::MAX >> bits_past_end;
            if found == 0 {
                continue;
            }
            if let Err(error) = try_reserve(bucket_tokens, found.count_ones() as usize) {
                *allocation_error = Some(error);
                return;
            }
            while found != 0 {
                let token = first + found.trailing_zeros() as usize;
                found &= found - 1;
                let logit = tokens.row.logit(token);
                if is_above_neg_infinity(logit) {
                    bucket_tokens.push((SamplingRule::sort_key(logit, token as u32), 0));
                }
            }
        }
        // The weights are computed in a separate loop, so that the compiler can vectorise it.
        for (sort_key, fixed_weight) in &mut *bucket_tokens {
            *fixed_weight =
                tokens.rule.fixed_weight_after_min_p(SamplingRule::logit_from_sort_key(*sort_key));
        }
        if tokens.needs_nonzero_weight {
            bucket_tokens.retain(|&(_, fixed_weight)| fixed_weight > 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_topk_abi::logits::exp;

    /// Testing all exponents covers all logits. Each step from a logit to its exponent is correctly rounded,
    /// so the exponent never falls as the logit rises.
    #[test]
    fn a_lower_exponent_never_gets_an_earlier_bucket() {
        let bucket = |bits: u32| bucket_of(exp(-f32::from_bits(bits)), MAX_SUBDIVISION_BITS);
        // Exponents nearer to 0 give the weight 1, and those further from 0 give a fixed-point weight of 0.
        let [nearest, furthest] = [1e-8f32, 50.0].map(f32::to_bits);
        assert_eq!([nearest, furthest].map(bucket), [0, MAX_OCTAVES << MAX_SUBDIVISION_BITS]);
        let mut previous = 0;
        for bits in nearest..furthest {
            let current = bucket(bits);
            assert!(current >= previous, "{}", f32::from_bits(bits));
            previous = current;
        }
    }

    #[test]
    fn significant_bits_preserve_the_fixed_point_weight() {
        for weight in (0..=1f32.to_bits()).rev().step_by(4099).map(f32::from_bits).chain([0.0, 0.5]) {
            for subdivision_bits in [0, MAX_SUBDIVISION_BITS] {
                let restored = u64::from(significant_bits(weight))
                    << trailing_zero_bits(bucket_of(weight, subdivision_bits), subdivision_bits);
                assert_eq!(restored, SamplingRule::weight_to_fixed(weight), "{weight}");
            }
        }
    }
}
