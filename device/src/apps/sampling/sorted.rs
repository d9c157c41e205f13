//! Samples from the *candidates*: the best logits of a row, which a selection kernel has already selected and
//! sorted. A candidate's *rank* is its position in that list. Each thread takes a run of adjacent candidates.
//!
//! 1. The list is cut at the first candidate whose logit is −∞ or NaN, or that min-p removes.
//! 2. A prefix sum of the weights finds the top-p cutoff. If top-p refers to the whole vocabulary, an earlier
//!    pass over the row supplies the total weight.
//! 3. Each thread computes the [race entries](SamplingRule::race_entry) of its surviving tokens. The first
//!    thread that holds the smallest entry writes the token.

use super::race::BestContender;
use super::reduction::BlockReductionSlot;
use super::row_logits::RowLogits;
use super::{NO_TOKEN, needs_survivor_weight, race_for_row, rule_for_row, widen_logit, write_sampled_token};
use crate::arch::global::Global;
use crate::arch::{Scalar, thread};
use crate::primitives::segment::read_segment_scalar;
use crate::primitives::strided;
use cluster_topk_abi::params::SamplingParams;
use cluster_topk_abi::sampling::{ExponentialRace, SamplingRule, WideSum};

/// The sorted candidates and the sampling parameters of this block's row.
struct SortedCandidateRow<'p, K> {
    params: &'p SamplingParams,
    /// The row's index in the batch.
    index: u64,
    /// The candidates' logits, the largest first.
    logits: Global<K>,
    rule: SamplingRule,
    /// The number of candidates that top-k keeps. It is at most 1 for a greedy row, and 0 if no logit is
    /// above −∞.
    k: u32,
    race: ExponentialRace,
}

impl<'p, K: Scalar> SortedCandidateRow<'p, K> {
    /// Loads the parameters of this block's row.
    ///
    /// # Safety
    ///
    /// `params` must describe live device memory, and the launch must have one block per row.
    #[inline(always)]
    unsafe fn for_block(params: &'p SamplingParams) -> Self {
        let (index, pitch) = (u64::from(thread::block_index()), u64::from(params.pitch));
        let logits = Global::<K>::new(params.candidate_logits + index * pitch * u64::from(K::BYTES), pitch);
        let (race, k) = (race_for_row(params, thread::block_index()), read_segment_scalar(&params.k, index));
        let best_logit = if pitch > 0 { widen_logit(params, logits.load(0)) } else { f32::NEG_INFINITY };
        let floats = [&params.temperature, &params.min_p, &params.top_p];
        let rule = SamplingRule { best_logit, ..rule_for_row(floats, thread::block_index()) };
        Self { params, index, logits, rule, k: rule.candidate_count(k, params.max_k), race }
    }

    /// Returns the low 32 bits of a column's id, or the column itself if there are no ids.
    #[inline(always)]
    fn id_of(&self, column: u32) -> u32 {
        let SamplingParams { ids, id_pitch, logit_rows, .. } = self.params;
        if *ids == 0 {
            return column;
        }
        // SAFETY: the caller of `for_block` guarantees that `params` describes live device memory with this
        // row.
        let ids = unsafe { Global::<u64>::new(ids + self.index * id_pitch * 8, logit_rows.row_length) };
        // If the logits change while the selection runs, it may write any column. A column past the end of
        // the row is therefore not loaded, and yields `NO_TOKEN`.
        ids.load_once_if_below(column.into(), column, logit_rows.row_length as u32, NO_TOKEN.into()) as u32
    }

    /// Returns this row's part of a buffer that has one word per candidate. `address` must be such a buffer
    /// of `params`, and only one thread may write each word.
    #[inline(always)]
    fn row_slice(&self, address: u64) -> Global<u32> {
        let pitch = u64::from(self.params.pitch);
        // SAFETY: the caller of `for_block` guarantees that `params` describes live device memory with this
        // row.
        unsafe { Global::new(address + self.index * pitch * 4, pitch) }
    }
}

/// Samples a token from one row per block.
///
/// # Safety
///
/// The kernel must be launched with one block of [`SamplingParams::threads`] threads per row, and at least
/// [`SamplingParams::REDUCTION_BYTES`] of dynamic shared memory. If top-p refers to the whole vocabulary, the
/// block must have [`SamplingParams::MAX_THREADS`] threads. `params` must describe live device memory.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &SamplingParams) {
    let row = SortedCandidateRow::<K>::for_block(params);
    let SortedCandidateRow { rule, k, race, .. } = row;
    let [vocabulary_slot, top_p_slot, survivor_slot, winner_slot, writer_slot, ..] =
        BlockReductionSlot::all_slots();
    // The best candidate always survives top-p, so a row with one candidate needs no pass over the
    // vocabulary.
    let vocabulary_weight = (params.is_top_p_over_vocabulary != 0 && rule.top_p < 1.0 && k > 1).then(|| {
        RowLogits::<K>::for_group(&params.logit_rows, params.is_bf16)
            .total_fixed_weight(rule, vocabulary_slot)
    });
    let [columns, survivors, probabilities] =
        [params.candidate_columns, params.survivors, params.probabilities]
            .map(|address| row.row_slice(address));
    let logit = |rank: u32| super::widen_logit(params, row.logits.load(rank.into()));
    // This id does not include the offset `params.first_id`, because the race and `write_sampled_token` add
    // it themselves.
    let id_at = |rank: u32| row.id_of(columns.load(rank.into()));
    // `max(1)` shows the compiler that the divisor is not 0, so that it emits no check.
    let run_length = k.div_ceil(params.threads.max(1));
    let run_start = (thread::index() * run_length).min(k);
    let run_end = (run_start + run_length).min(k);
    let add_weight =
        |run_weight: WideSum, rank: u32| run_weight.plus(WideSum::from_u64(rule.fixed_weight(logit(rank))));

    let (mut survivors_end, mut run_weight) = (run_start, WideSum::default());
    while survivors_end < run_end && rule.passes_min_p(logit(survivors_end)) {
        run_weight = add_weight(run_weight, survivors_end);
        survivors_end += 1;
    }
    if rule.top_p < 1.0 {
        let [weight_before, candidate_weight] =
            top_p_slot.prefix_sums(params.threads, run_weight.0).map(WideSum);
        // At most one thread has the top-p cutoff within its run. The threads after it keep no token.
        let (limit, min_p_end) =
            (rule.top_p_limit(vocabulary_weight.unwrap_or(candidate_weight)), survivors_end);
        if weight_before.plus(run_weight).exceeds(limit) {
            (survivors_end, run_weight) = (run_start, WideSum::default());
            while survivors_end < min_p_end && !weight_before.plus(run_weight).exceeds(limit) {
                run_weight = add_weight(run_weight, survivors_end);
                survivors_end += 1;
            }
        }
    }
    let mut survivor_weight = WideSum::default();
    if params.survivors != 0 || needs_survivor_weight(params) {
        // Element 1 of the scan's result is the total.
        survivor_weight = WideSum(survivor_slot.prefix_sums(params.threads, run_weight.0)[1]);
    }

    let mut thread_best = BestContender::NONE;
    // `consider` uses a token's column only to choose between equal race entries. The candidates are sorted,
    // so their ranks can stand in for their columns.
    (run_start..survivors_end)
        .for_each(|rank| thread_best.consider((rule, race), logit(rank), [rank, id_at(rank)]));
    let winning_entry = winner_slot.reduce_min_u64(params.threads, thread_best.race_entry);
    let mut is_writer = thread_best.race_entry == winning_entry;
    // Several threads can hold the winning entry: columns with the same id can have the same entry, and if no
    // token survives, every thread has `NO_ENTRY`. The lowest such thread writes the result.
    if (params.ids != 0) | (winning_entry == ExponentialRace::NO_ENTRY) {
        let index_if_tied = if is_writer { thread::index() } else { u32::MAX };
        is_writer = writer_slot.reduce_min(params.threads, index_if_tied) == thread::index();
    }
    if is_writer {
        write_sampled_token(params, thread::block_index(), (thread_best, rule.best_logit), || {
            rule.log_probability(thread_best.logit, survivor_weight)
        });
    }
    // If the call asks for them, write the survivors and their probabilities, and pad the rest of both rows.
    if params.survivors != 0 {
        for rank in run_start..survivors_end {
            survivors.store(rank.into(), race.token_id(id_at(rank)));
            probabilities.store(rank.into(), rule.probability(logit(rank), survivor_weight).to_bits());
        }
        let clear = |rank: u32| {
            survivors.store(rank.into(), NO_TOKEN);
            probabilities.store(rank.into(), 0);
        };
        (survivors_end..run_end).for_each(clear);
        strided(k + thread::index(), params.pitch, params.threads).for_each(clear);
    }
}
