//! Samples from the sorted candidates that a selection has written. Each thread takes a run of adjacent
//! candidates.
//!
//! 1. The list is cut at the first candidate that has no probability, or that min-p removes.
//! 2. A prefix sum of the weights finds the top-p cutoff. If top-p refers to the whole vocabulary, an earlier
//!    pass over the row supplies the total weight.
//! 3. Each remaining token computes its entry in the race. The first thread that holds the smallest entry
//!    writes the token.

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

/// This block's row.
struct SortedCandidateRow<'p, K> {
    params: &'p SamplingParams,
    index: u64,
    /// The logits of its candidates.
    logits: Global<K>,
    rule: SamplingRule,
    /// How many candidates count.
    k: u32,
    race: ExponentialRace,
}

impl<'p, K: Scalar> SortedCandidateRow<'p, K> {
    /// # Safety
    ///
    /// `params` describes live device memory.
    #[inline(always)]
    unsafe fn for_block(params: &'p SamplingParams) -> Self {
        let (number, pitch) = (u64::from(thread::block_index()), u64::from(params.pitch));
        let logits = Global::<K>::new(params.candidate_logits + number * pitch * u64::from(K::BYTES), pitch);
        let (race, k) = (race_for_row(params, thread::block_index()), read_segment_scalar(&params.k, number));
        let best_logit = if pitch > 0 { widen_logit(params, logits.load(0)) } else { f32::NEG_INFINITY };
        let floats = [&params.temperature, &params.min_p, &params.top_p];
        let rule = SamplingRule { best_logit, ..rule_for_row(floats, thread::block_index()) };
        Self { params, index: number, logits, rule, k: rule.candidate_count(k, params.max_k), race }
    }

    /// The low half of the id of a column, or the column if there are no ids.
    #[inline(always)]
    fn id_of(&self, column: u32) -> u32 {
        let SamplingParams { ids, id_pitch, logit_rows, .. } = self.params;
        if *ids == 0 {
            return column;
        }
        // SAFETY: the promise made with the row.
        let ids = unsafe { Global::<u64>::new(ids + self.index * id_pitch * 8, logit_rows.row_length) };
        // If the logits have changed under the selection, it may have written any column.
        ids.load_once_if_below(column.into(), column, logit_rows.row_length as u32, NO_TOKEN.into()) as u32
    }

    /// The row's part of a buffer with a word for each candidate. One thread writes each.
    #[inline(always)]
    fn row_slice(&self, address: u64) -> Global<u32> {
        let pitch = u64::from(self.params.pitch);
        // SAFETY: the promise made with the row.
        unsafe { Global::new(address + self.index * pitch * 4, pitch) }
    }
}

/// # Safety
///
/// Launched as [the module](super) says; `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &SamplingParams) {
    let row = SortedCandidateRow::<K>::for_block(params);
    let SortedCandidateRow { rule, k, race, .. } = row;
    let [for_vocabulary, for_admitted, for_survivors, for_winner, for_writer, ..] =
        BlockReductionSlot::all_slots();
    let vocabulary = (params.is_top_p_over_vocabulary != 0 && rule.top_p < 1.0 && k > 1).then(|| {
        RowLogits::<K>::for_group(&params.logit_rows, params.is_bf16).total_fixed_weight(rule, for_vocabulary)
    });
    let [candidates, survivors, probabilities] =
        [params.candidate_columns, params.survivors, params.probabilities]
            .map(|address| row.row_slice(address));
    let logit = |rank: u32| super::widen_logit(params, row.logits.load(rank.into()));
    // The race and `write_sampled_token` add the first id themselves.
    let token = |rank: u32| row.id_of(candidates.load(rank.into()));
    let each = k.div_ceil(params.threads.max(1));
    let first = (thread::index() * each).min(k);
    let end = (first + each).min(k);
    let with = |units: WideSum, rank: u32| units.plus(WideSum::from_u64(rule.fixed_weight(logit(rank))));

    let (mut surviving, mut units) = (first, WideSum::default());
    while surviving < end && rule.passes_min_p(logit(surviving)) {
        units = with(units, surviving);
        surviving += 1;
    }
    if rule.top_p < 1.0 {
        let [before, total] = for_admitted.prefix_sums(params.threads, units.0).map(WideSum);
        // At most one thread has the end of the nucleus within its run.
        let (limit, admitted) = (rule.top_p_limit(vocabulary.unwrap_or(total)), surviving);
        if before.plus(units).exceeds(limit) {
            (surviving, units) = (first, WideSum::default());
            while surviving < admitted && !before.plus(units).exceeds(limit) {
                units = with(units, surviving);
                surviving += 1;
            }
        }
    }
    let mut total = WideSum::default();
    if params.survivors != 0 || needs_survivor_weight(params) {
        total = WideSum(for_survivors.prefix_sums(params.threads, units.0)[1]);
    }

    let mut own = BestContender::NONE;
    // Of equal entries the earlier stays in the lead, so the rank can stand in for the column.
    (first..surviving).for_each(|rank| own.consider((rule, race), logit(rank), [rank, token(rank)]));
    let winner = for_winner.reduce_min_u64(params.threads, own.race_entry);
    let mut writes = own.race_entry == winner;
    // Columns with the same id can have the same entry, and without a survivor all threads have.
    if (params.ids != 0) | (winner == ExponentialRace::NO_ENTRY) {
        let claim = if writes { thread::index() } else { u32::MAX };
        writes = for_writer.reduce_min(params.threads, claim) == thread::index();
    }
    if writes {
        write_sampled_token(params, thread::block_index(), (own, rule.best_logit), || {
            rule.log_probability(own.logit, total)
        });
    }
    if params.survivors != 0 {
        for rank in first..surviving {
            survivors.store(rank.into(), race.token_id(token(rank)));
            probabilities.store(rank.into(), rule.probability(logit(rank), total).to_bits());
        }
        let clear = |rank: u32| {
            survivors.store(rank.into(), NO_TOKEN);
            probabilities.store(rank.into(), 0);
        };
        (surviving..end).for_each(clear);
        strided(k + thread::index(), params.pitch, params.threads).for_each(clear);
    }
}
