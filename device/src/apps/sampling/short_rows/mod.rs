//! Samples from short rows, filters them and computes their log-probabilities, with one [team](TeamLayout) of
//! threads per row.
//!
//! For a few thousand logits, the histograms and lists of a cutoff search would cost more than all the work
//! on the logits themselves. A team instead loads its row into registers, and finds the cutoffs by bisection.
//! It applies the same rules as the CPU engine, [`SamplingRule::find_cutoff_and_weight`] and
//! [`FilterRule::find_cutoff`]. The searches and the race all work on the copy in registers, so they agree
//! with each other even if the row changes in memory while the kernel runs.
//!
//! The teams of a warp run in lockstep. If only one row needs a step, the other teams run it too and ignore
//! the result.
//!
//! The [parent module](super) defines the terms. In short, a thread's logits are its *items*. A *sort key*
//! orders the tokens from best to worst, and the *cutoff* is the sort key of the last token that survives
//! top-k and top-p. A *fixed-point weight* is an unnormalised probability as an integer, so that sums are
//! exact.

mod bisection;
mod row;
mod team;

use super::log_softmax::LogSoftmaxOutput;
use super::reduction::min_u64_by_halves;
use super::row_logits::RowLogits;
use super::{race_for_row, rule_for_row, write_sampled_token};
use crate::arch::Scalar;
use crate::arch::global::Global;
use crate::primitives::segment::read_segment_scalar;
use crate::primitives::strided;
use bisection::{CutoffBisection, count_ties_after};
use cluster_topk_abi::params::{
    LogitRows, TeamFilterParams, TeamLayout, TeamLogSoftmaxParams, TeamParams, TeamSamplingParams,
};
use cluster_topk_abi::sampling::{ExponentialRace, FilterRule, SamplingRule};
use core::array::from_fn;
use row::TeamRow;
use team::{Team, any_team};

/// Samples a token from each row.
///
/// # Safety
///
/// The kernel must be launched as `layout` describes. `params` must describe live device memory, and must
/// have ids if `HAS_IDS` is true.
#[inline(always)]
pub unsafe fn sample<K: Scalar, const HAS_IDS: bool>(
    TeamParams { base: params, layout }: &TeamSamplingParams,
) {
    let team = Team::new(*layout);
    let mut logits = team_logits::<K>(&team, &params.logit_rows, params.is_bf16);
    if HAS_IDS {
        logits = logits.with_required_ids([params.ids, params.id_pitch], team.row());
    }
    let mut row = TeamRow::load(&team, &logits);
    let rule_without_best_logit =
        rule_for_row([&params.temperature, &params.min_p, &params.top_p], team.row());
    let k = read_segment_scalar(&params.k, team.row().into());
    let race = race_for_row(params, team.row());

    let extremes = row.logit_range();
    // `FilterRule::new` turns a greedy row into an ordinary row with `k` = 1. The `false` means that top-k
    // does not keep the ties of the k-th token.
    let FilterRule { sampling: rule, k, .. } = FilterRule::new(
        SamplingRule { best_logit: extremes.max_logit, ..rule_without_best_logit },
        k,
        params.max_k,
        false,
    );
    let vocabulary_weight = row.compute_weights(rule, params.is_top_p_over_vocabulary != 0);
    let row_sums = row.token_sums(k);
    // `k` is 0 if the row has no logit above −∞. Such a row needs no search.
    let bisection = CutoffBisection::new(&row, rule, (extremes, row_sums), k > 0);
    let (cutoff, survivor_weight) = rule.find_cutoff_and_weight((k, row_sums, vocabulary_weight), bisection);
    let cutoff = if k == 0 { FilterRule::REJECT_ALL_CUTOFF } else { cutoff };
    let thread_best = row.thread_best_contender((rule, cutoff), race, |token| logits.id(token));
    let team_min = |value: u64| min_u64_by_halves(value, |half| team.min_each([half])[0]);
    let winning_entry = team_min(thread_best.race_entry);
    let mut has_winner = thread_best.race_entry == winning_entry;
    if HAS_IDS {
        // Columns with the same id can have the same race entry. The one with the smallest sort key wins.
        has_winner &=
            thread_best.sort_key() == team_min(if has_winner { thread_best.sort_key() } else { u64::MAX });
    }
    // If no token survives, all threads hold `NO_ENTRY`, so only the team's writer thread writes. A team
    // without a row has neither a survivor nor a writer thread, so it writes nothing.
    if has_winner & ((winning_entry != ExponentialRace::NO_ENTRY) | team.is_writer_thread()) {
        write_sampled_token(params, team.row(), (thread_best, rule.best_logit), || {
            rule.log_probability(thread_best.logit, survivor_weight)
        });
    }
}

/// Writes a copy of each row in which the tokens that the filters remove are −∞. Each token is read and
/// written by only one thread, so the output may be the input itself.
///
/// # Safety
///
/// The kernel must be launched as `layout` describes, and `params` must describe live device memory.
#[inline(always)]
pub unsafe fn filter<K: Scalar>(TeamParams { base: params, layout }: &TeamFilterParams) {
    let team = Team::new(*layout);
    let logits = team_logits::<K>(&team, &params.logit_rows, params.is_bf16);
    let mut row = TeamRow::load(&team, &logits);
    let rule_without_best_logit = rule_for_row(params.float_parameters.each_ref(), team.row());
    let k = read_segment_scalar(&params.k, team.row().into());

    let extremes = row.logit_range();
    let rule = FilterRule::new(
        SamplingRule { best_logit: extremes.max_logit, ..rule_without_best_logit },
        k,
        params.max_k,
        params.keeps_ties != 0,
    );
    // The cutoff is known without a search if top-k and top-p keep either all tokens or none.
    let trivial_cutoff = rule.trivial_cutoff(logits.length());
    // Only top-p needs the weights. Min-p is applied later, by `rule.keeps`.
    let mut vocabulary_weight = None;
    if any_team(rule.sampling.top_p < 1.0) {
        vocabulary_weight = row.compute_weights(rule.sampling, params.is_top_p_over_vocabulary != 0);
    }
    let row_sums = row.token_sums(rule.k);
    let bisection = CutoffBisection::new(&row, rule.sampling, (extremes, row_sums), trivial_cutoff.is_none());
    let searched_cutoff = rule
        .find_cutoff((row_sums, vocabulary_weight), bisection, |sort_key| count_ties_after(&row, sort_key));
    let cutoff = trivial_cutoff.unwrap_or(searched_cutoff);

    // The survivors must keep their original bits, but the registers hold only the logits converted to `f32`.
    // The row is therefore loaded again, from the cache.
    let length = if team.has_row() { logits.length() } else { 0 };
    let address = params.out + u64::from(team.row()) * params.out_pitch * u64::from(K::BYTES);
    let (out, neg_infinity) =
        (Global::new(address, length.into()), K::truncate(params.neg_infinity_bits.into()));
    let mut load_next = logits.strided_loader(team.token(0), team.threads());
    for first_token in strided(team.token(0), length, TeamLayout::ITEMS_PER_CHUNK * team.threads()) {
        let bits: [K; TeamLayout::ITEMS_PER_CHUNK as usize] = from_fn(|_| load_next());
        for (i, (&bits, &logit)) in (0..).zip(bits.iter().zip(&logits.widen_to_f32(bits))) {
            let token = first_token + i * team.threads();
            let survives = rule.keeps(logit, token, cutoff) & !logits.excludes(token);
            if token < length {
                out.store(token.into(), if survives { bits } else { neg_infinity });
            }
        }
    }
}

/// Computes log-probabilities, as [`log_softmax`](super::log_softmax) does for long rows. A team has its row
/// in registers, so it always finds the best logit itself.
///
/// # Safety
///
/// The kernel must be launched as `layout` describes, after the kernel that writes the tokens. `params` must
/// describe live device memory.
#[inline(always)]
pub unsafe fn log_softmax<K: Scalar>(TeamParams { base: params, layout }: &TeamLogSoftmaxParams) {
    let team = Team::new(*layout);
    let logits =
        team_logits::<K>(&team, &params.logit_rows, params.is_bf16).with_absent_as_negative_infinity();
    let logits = logits.with_optional_ids([params.ids, params.id_pitch], team.row());
    let (row, output) =
        (TeamRow::load(&team, &logits), LogSoftmaxOutput::for_row(params, &logits, team.row()));
    // The index of this thread's first output token is the thread's index in its team, which `token(0)`
    // returns. A team without a row starts past the end of the output, so it writes nothing.
    let first_output = if team.has_row() { team.token(0) } else { u32::MAX };
    let first_logit = output.logit(first_output);
    let softmax = output.softmax(row.logit_range().max_logit);
    output.write((softmax, row.sum_softmax_terms(softmax)), (first_output, first_logit), team.threads());
}

/// Returns the view of a team's row. A team without a row gets a view that loads no logits, because it would
/// otherwise read the last row, which another team may be overwriting.
///
/// # Safety
///
/// `rows` must describe live device memory that has all rows of the team's layout.
#[inline(always)]
unsafe fn team_logits<'p, K: Scalar>(team: &Team, rows: &'p LogitRows, is_bf16: u32) -> RowLogits<'p, K> {
    let logits = RowLogits::for_row(rows, is_bf16, team.row());
    if team.has_row() { logits } else { logits.without_readable_logits() }
}
