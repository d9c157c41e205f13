//! The search among the unsorted tokens of a row. One histogram of their weights serves top-k and top-p;
//! each then selects among the tokens of one bucket.

use super::{HostLogitRow, LOGITS_PER_BLOCK, compute_weights};
use crate::cpu::runtime::scratch::{try_filled_vec, try_reserve};
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, dispatch};
use crate::error::Error;
use crate::logit::Logit;
use cluster_topk_abi::logits::{is_above_neg_infinity, to_descending_key};
use cluster_topk_abi::sampling::{CutoffLimit, FilterRule, SamplingRule, TokenSums, WideSum};

/// The bits of a float's fraction. Its significand has one more.
const FRACTION_BITS: u32 = f32::MANTISSA_DIGITS - 1;
/// A weight that is so many halvings below 1 has no units.
const MAX_OCTAVES: u32 = 64;
/// Down to so many the units have all bits of its significand.
const EXACT_OCTAVES: u32 = SamplingRule::weight_to_fixed(1.0).ilog2() - FRACTION_BITS;
/// The most bits of a weight's fraction that tell its bucket.
const MAX_SUBDIVISION_BITS: u32 = 5;
/// A tally has the units of its tokens in so many low bits, and their number above these. So a token takes
/// one addition.
const COUNTER_WEIGHT_BITS: u32 = 40;
/// The significands of so many tokens fit there.
const MAX_TOKENS_PER_COUNTER: usize = 1 << (COUNTER_WEIGHT_BITS - f32::MANTISSA_DIGITS);
/// Neighbouring tokens often share a bucket. With a tally each, their additions do not wait for each other.
const COUNTERS_PER_BUCKET: usize = 2;
/// Shorter rows have a single bucket.
const MIN_LEN_FOR_HISTOGRAM: usize = 96;

/// Scratch memory for the search of rows of one length.
pub(crate) struct HostCutoffSearch {
    /// That of each token. Bucket 0 has the weight 1, and no other has weights of two exponents.
    token_buckets: Vec<u16>,
    /// Each halving of the weight has two to this power of them.
    subdivision_bits: u32,
    packed_counters: Vec<[u64; COUNTERS_PER_BUCKET]>,
    histogram: Vec<TokenSums>,
    /// The places and the units of a bucket's tokens.
    bucket_tokens: Vec<(u64, u64)>,
    /// Why there was no room for these. A selection then finds any token.
    allocation_error: Option<Error>,
}

impl HostCutoffSearch {
    /// That in a thread's `place`, where it is made when the first row needs it.
    pub(crate) fn get_or_create(place: &mut Option<Self>, length: usize) -> Result<&mut Self, Error> {
        match place {
            Some(search) => Ok(search),
            None => Ok(place.insert(Self::new(length)?)),
        }
    }

    fn new(length: usize) -> Result<Self, Error> {
        // A short row would take less time than a fine histogram.
        let subdivision_bits = (length / 1024).max(1).ilog2().min(MAX_SUBDIVISION_BITS);
        let count =
            if length < MIN_LEN_FOR_HISTOGRAM { 0 } else { (MAX_OCTAVES << subdivision_bits) as usize + 1 };
        let (packed_counters, histogram) = (
            try_filled_vec([0; COUNTERS_PER_BUCKET], count)?,
            try_filled_vec(TokenSums::default(), count.max(1))?,
        );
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

    /// [`SamplingRule::survivors`]. The best token has the logit that `rule` says.
    pub(crate) fn find_cutoff_and_weight<K: Logit>(
        &mut self,
        row: HostLogitRow<'_, K>,
        (rule, k, vocabulary): (SamplingRule, u32, Option<WideSum>),
    ) -> Result<(u64, WideSum), Error> {
        let (all, find) = self.begin_search(SearchedTokens { row, rule, needs_nonzero_weight: true });
        let survivors = rule.find_cutoff_and_weight((k, all, vocabulary), find);
        self.allocation_error.take().map_or(Ok(survivors), Err)
    }

    /// The place of the last token that a filter leaves.
    pub(crate) fn find_filter_cutoff<K: Logit>(
        &mut self,
        row: HostLogitRow<'_, K>,
        rule: FilterRule,
        vocabulary: Option<WideSum>,
    ) -> Result<u64, Error> {
        let (all, find) =
            self.begin_search(SearchedTokens { row, rule: rule.sampling, needs_nonzero_weight: false });
        let last = rule.find_cutoff((all, vocabulary), find, |place| {
            let Some(place) = place else { return 0 };
            let behind = place as u32 as usize + 1..row.length;
            behind.filter(|&token| u64::from(to_descending_key(row.logit(token))) == place >> 32).count()
                as u32
        });
        self.allocation_error.take().map_or(Ok(last), Err)
    }

    /// The sums of the tokens, and the selection among them that [`SamplingRule::survivors`] describes.
    fn begin_search<K: Logit>(
        &mut self,
        tokens: SearchedTokens<'_, K>,
    ) -> (TokenSums, impl FnMut(CutoffLimit) -> (u64, WideSum)) {
        // The members stay for the next selection, which often finds the same bucket.
        let mut listed = None;
        if self.packed_counters.is_empty() {
            dispatch(GatherBucketOp { search: self, tokens, bucket: 0 });
            (self.histogram[0], listed) = (sum_tokens(&self.bucket_tokens), Some(0));
        } else {
            dispatch(BuildHistogramOp { search: self, tokens });
        }
        let all = self.histogram.iter().fold(TokenSums::default(), |all, &sums| all.plus(sums));
        let find = move |limit| {
            let (mut before, mut bucket) = (TokenSums::default(), 0);
            while !before.plus(self.histogram[bucket]).exceeds(limit) {
                before = before.plus(self.histogram[bucket]);
                bucket += 1;
            }
            if listed.replace(bucket) != Some(bucket) {
                dispatch(GatherBucketOp { search: self, tokens, bucket: bucket as u16 });
            }
            if self.allocation_error.is_some() {
                return (0, WideSum::default());
            }
            let mut left = &mut self.bucket_tokens[..];
            while left.len() > 1 {
                let half = left.len() / 2;
                left.select_nth_unstable_by_key(half, |&(place, _)| place);
                let (better, worse) = left.split_at_mut(half);
                let through = before.plus(sum_tokens(better));
                (left, before) = if through.exceeds(limit) { (better, before) } else { (worse, through) };
            }
            (left[0].0, before.fixed_weight)
        };
        (all, find)
    }
}

fn sum_tokens(members: &[(u64, u64)]) -> TokenSums {
    let fixed_weight =
        members.iter().map(|&(_, units)| WideSum::from_u64(units)).fold(WideSum::default(), WideSum::plus);
    TokenSums { token_count: members.len() as u32, fixed_weight }
}

/// A bucket that does not fall as the logit does, though a weight may by its last bit. A test tries all.
#[inline(always)]
fn bucket_of(weight: f32, fineness: u32) -> u32 {
    let [one, own] = [1.0, weight].map(|weight| weight.to_bits() >> (FRACTION_BITS - fineness));
    one.wrapping_sub(own).min(MAX_OCTAVES << fineness)
}

/// So many low bits of the units of each token in a bucket are 0. The others are at most a significand.
#[inline(always)]
const fn trailing_zero_bits(bucket: u32, fineness: u32) -> u32 {
    EXACT_OCTAVES.saturating_sub(bucket.div_ceil(1 << fineness))
}

/// The units of a weight without their [`trailing_zero_bits`]. Unlike the units, they take no more room than it.
#[inline(always)]
const fn significant_bits(weight: f32) -> u32 {
    let halvings = (1f32.to_bits() >> FRACTION_BITS).wrapping_sub(weight.to_bits() >> FRACTION_BITS);
    ((weight.to_bits() % (1 << FRACTION_BITS)) | (1 << FRACTION_BITS))
        .unbounded_shr(halvings.saturating_sub(EXACT_OCTAVES))
}

/// The tokens of a row that a search counts.
#[derive(Clone, Copy)]
struct SearchedTokens<'a, K> {
    row: HostLogitRow<'a, K>,
    rule: SamplingRule,
    /// Whether only those with units count, or all that are possible.
    needs_nonzero_weight: bool,
}

impl<K> SearchedTokens<'_, K> {
    #[inline(always)]
    const fn includes(&self, logit: f32, units: u32) -> bool {
        (units > 0) | (!self.needs_nonzero_weight & is_above_neg_infinity(logit))
    }
}

/// Finds the bucket of each token, and the histogram.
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
        let (SearchedTokens { row, rule, .. }, fineness) = (tokens, *subdivision_bits);
        let (mut room, mut weights, mut terms) =
            ([0.0; LOGITS_PER_BLOCK], [0.0; LOGITS_PER_BLOCK], [0u32; LOGITS_PER_BLOCK]);
        let tallies = packed_counters.as_flattened_mut();
        histogram.fill(TokenSums::default());
        for (first, buckets) in
            (0..row.length).step_by(LOGITS_PER_BLOCK).zip(token_buckets.chunks_mut(LOGITS_PER_BLOCK))
        {
            let logits = row.load_block(first, &mut room);
            let weights = compute_weights(rule, logits, &mut weights);
            for (((term, bucket), &weight), &logit) in
                terms.iter_mut().zip(&mut *buckets).zip(weights).zip(logits)
            {
                let units = significant_bits(weight);
                *bucket = bucket_of(weight, fineness) as u16;
                *term = units | u32::from(tokens.includes(logit, units)) << 31;
            }
            terms[logits.len()..].fill(0);
            for (terms, buckets) in terms.as_chunks::<16>().0.iter().zip(buckets.as_chunks::<16>().0) {
                let terms = terms
                    .map(|term| u64::from(term % (1 << 31)) | u64::from(term >> 31) << COUNTER_WEIGHT_BITS);
                for (nth, (term, &bucket)) in terms.into_iter().zip(buckets).enumerate() {
                    tallies[usize::from(bucket) * COUNTERS_PER_BUCKET + nth % COUNTERS_PER_BUCKET] += term;
                }
            }
            if (first + LOGITS_PER_BLOCK).is_multiple_of(MAX_TOKENS_PER_COUNTER)
                || first + LOGITS_PER_BLOCK >= row.length
            {
                flush_counters(tallies, fineness, histogram);
            }
        }
    }
}

/// Leaves the tallies at 0.
fn flush_counters(tallies: &mut [u64], fineness: u32, histogram: &mut [TokenSums]) {
    for (bucket, (tallies, sums)) in
        (0..).zip(tallies.as_chunks_mut::<COUNTERS_PER_BUCKET>().0.iter_mut().zip(histogram))
    {
        let tally: u64 = core::mem::take(tallies).iter().sum();
        if tally > 0 {
            let units =
                u128::from(tally % (1 << COUNTER_WEIGHT_BITS)) << trailing_zero_bits(bucket, fineness);
            let fixed_weight = WideSum([(units >> 32) as u64, (units as u32).into()]);
            *sums = sums.plus(TokenSums { token_count: (tally >> COUNTER_WEIGHT_BITS) as u32, fixed_weight });
        }
    }
}

/// Finds the members of a bucket.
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
            let behind_row = (first + 64usize).saturating_sub(tokens.row.length);
            let mut found = RankPredicate::Equal(bucket).bitmask(simd, buckets) & u64::MAX >> behind_row;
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
        // In a loop of their own the units are computed in vectors.
        for (place, units) in &mut *bucket_tokens {
            *units = tokens.rule.fixed_weight_after_min_p(SamplingRule::logit_from_sort_key(*place));
        }
        if tokens.needs_nonzero_weight {
            bucket_tokens.retain(|&(_, units)| units > 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_topk_abi::logits::exp;

    /// The exponent of a weight does not fall as its logit rises, since each of its steps is rounded
    /// correctly.
    #[test]
    fn no_lighter_token_lies_in_an_earlier_bucket() {
        let bucket = |bits: u32| bucket_of(exp(-f32::from_bits(bits)), MAX_SUBDIVISION_BITS);
        // Exponents nearer to 0 give the weight 1, and those further off no units.
        let [nearest, furthest] = [1e-8f32, 50.0].map(f32::to_bits);
        assert_eq!([nearest, furthest].map(bucket), [0, MAX_OCTAVES << MAX_SUBDIVISION_BITS]);
        let mut before = 0;
        for bits in nearest..furthest {
            let own = bucket(bits);
            assert!(own >= before, "{}", f32::from_bits(bits));
            before = own;
        }
    }

    #[test]
    fn a_tally_loses_no_unit() {
        for weight in (0..=1f32.to_bits()).rev().step_by(4099).map(f32::from_bits).chain([0.0, 0.5]) {
            for fineness in [0, MAX_SUBDIVISION_BITS] {
                let units = u64::from(significant_bits(weight))
                    << trailing_zero_bits(bucket_of(weight, fineness), fineness);
                assert_eq!(units, SamplingRule::weight_to_fixed(weight), "{weight}");
            }
        }
    }
}
