//! Samples from short rows and filters them, with one [team](TeamLayout) of threads per row.
//!
//! For a few thousand logits, the histograms and lists of a search would cost more than all work on the
//! logits themselves. A team instead loads its row into registers, and finds the cutoffs by `bisection`. It
//! applies the same rules as the CPU engine, [`SamplingRule::find_cutoff_and_weight`] and [`FilterRule::find_cutoff`]. The
//! rules see a single copy of the logits, so a row that changes during the kernel cannot make them
//! inconsistent.
//!
//! The teams of a warp run in lockstep. If only one row needs a step, the other teams run it too and ignore
//! the result.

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

/// Draws a token for each row.
///
/// # Safety
///
/// Launched as the [`TeamLayout`] say; `params` describes live device memory, and has ids if `HAS_IDS`.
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
    let given = rule_for_row([&params.temperature, &params.min_p, &params.top_p], team.row());
    let k = read_segment_scalar(&params.k, team.row().into());
    let race = race_for_row(params, team.row());

    let extremes = row.logit_range();
    // That makes a greedy row one with a single candidate.
    let FilterRule { sampling: rule, k, .. } =
        FilterRule::new(SamplingRule { best_logit: extremes.max_logit, ..given }, k, params.max_k, false);
    let vocabulary = row.compute_weights(rule, params.is_top_p_over_vocabulary != 0);
    let all = row.token_sums(k);
    let bisection = CutoffBisection::new(&row, rule, (extremes, all), k > 0);
    let (last, total) = rule.find_cutoff_and_weight((k, all, vocabulary), bisection);
    let last = if k == 0 { FilterRule::REJECT_ALL_CUTOFF } else { last };
    let own = row.thread_best_contender((rule, last), race, |token| logits.id(token));
    let least = |number: u64| min_u64_by_halves(number, |half| team.min_each([half])[0]);
    let winner = least(own.race_entry);
    let mut leads = own.race_entry == winner;
    if HAS_IDS {
        leads &= own.sort_key() == least(if leads { own.sort_key() } else { u64::MAX });
    }
    // A team without a row has no entry.
    if leads & ((winner != ExponentialRace::NO_ENTRY) | team.is_writer_thread()) {
        write_sampled_token(params, team.row(), (own, rule.best_logit), || {
            rule.log_probability(own.logit, total)
        });
    }
}

/// Writes each row with −∞ for the tokens that a draw would leave out. A token is read and written by one
/// thread only, so the row may be its own output.
///
/// # Safety
///
/// Launched as the [`TeamLayout`] say; `params` describes live device memory.
#[inline(always)]
pub unsafe fn filter<K: Scalar>(TeamParams { base: params, layout }: &TeamFilterParams) {
    let team = Team::new(*layout);
    let logits = team_logits::<K>(&team, &params.logit_rows, params.is_bf16);
    let mut row = TeamRow::load(&team, &logits);
    let given = rule_for_row(params.float_parameters.each_ref(), team.row());
    let k = read_segment_scalar(&params.k, team.row().into());

    let extremes = row.logit_range();
    let rule = FilterRule::new(
        SamplingRule { best_logit: extremes.max_logit, ..given },
        k,
        params.max_k,
        params.keeps_ties != 0,
    );
    let evident = rule.trivial_cutoff(logits.length());
    let mut vocabulary = None;
    if any_team(rule.sampling.top_p < 1.0) {
        vocabulary = row.compute_weights(rule.sampling, params.is_top_p_over_vocabulary != 0);
    }
    let all = row.token_sums(rule.k);
    let bisection = CutoffBisection::new(&row, rule.sampling, (extremes, all), evident.is_none());
    let found = rule.find_cutoff((all, vocabulary), bisection, |place| count_ties_after(&row, place));
    let last = evident.unwrap_or(found);

    // The survivors keep their bits, which the registers do not have. The cache has them.
    let length = if team.has_row() { logits.length() } else { 0 };
    let address = params.out + u64::from(team.row()) * params.out_pitch * u64::from(K::BYTES);
    let (out, impossible) =
        (Global::new(address, length.into()), K::truncate(params.neg_infinity_bits.into()));
    let mut next = logits.strided_loader(team.token(0), team.threads());
    for first in strided(team.token(0), length, TeamLayout::ITEMS_PER_CHUNK * team.threads()) {
        let bits: [K; TeamLayout::ITEMS_PER_CHUNK as usize] = from_fn(|_| next());
        for (nth, (&bits, &logit)) in (0..).zip(bits.iter().zip(&logits.widen_to_f32(bits))) {
            let token = first + nth * team.threads();
            let survives = rule.keeps(logit, token, last) & !logits.excludes(token);
            if token < length {
                out.store(token.into(), if survives { bits } else { impossible });
            }
        }
    }
}

/// As [`log_softmax`](super::log_softmax). A team has its row in registers, so it finds the best logit itself.
///
/// # Safety
///
/// Launched as the [`TeamLayout`] say, behind the kernel that writes the tokens; `params` describes live device
/// memory.
#[inline(always)]
pub unsafe fn log_softmax<K: Scalar>(TeamParams { base: params, layout }: &TeamLogSoftmaxParams) {
    let team = Team::new(*layout);
    let logits =
        team_logits::<K>(&team, &params.logit_rows, params.is_bf16).with_absent_as_negative_infinity();
    let logits = logits.with_optional_ids([params.ids, params.id_pitch], team.row());
    let (row, items) =
        (TeamRow::load(&team, &logits), LogSoftmaxOutput::for_row(params, &logits, team.row()));
    // A team without a row gets a rank behind all items.
    let own = if team.has_row() { team.token(0) } else { u32::MAX };
    let own_logit = items.logit(own);
    let softmax = items.softmax(row.logit_range().max_logit);
    items.write((softmax, row.sum_softmax_terms(softmax)), (own, own_logit), team.threads());
}

/// The logits of a team's row. One without a row reads none: another team may be writing them.
///
/// # Safety
///
/// `all` describes live device memory.
#[inline(always)]
unsafe fn team_logits<'p, K: Scalar>(team: &Team, all: &'p LogitRows, is_bf16: u32) -> RowLogits<'p, K> {
    let logits = RowLogits::for_row(all, is_bf16, team.row());
    if team.has_row() { logits } else { logits.without_readable_logits() }
}
