//! Samples from a whole row without sorting it.
//!
//! 1. The first pass (`WholeRowRace::first_pass`) finds the largest logit and, in most rows, each thread's
//!    favourite. For greedy sampling that is all.
//! 2. If the winner of a race is likely to pass the filters, the kernel samples first, and then verifies the
//!    winner (`check`).
//! 3. Otherwise, or if the check is inconclusive, top-k and top-p take one selection each (`survivors`), and
//!    the kernel samples from the tokens that remain. A row without these filters needs only the race.
//!
//! A call without top-k, top-p and the log-probability therefore reads the row once, and most other calls
//! read it twice.

use super::check::{self, MIN_SURVIVAL_CHANCE};
use super::cutoff_search::{CountedTokens, CutoffSearch, CutoffSearchMemory, is_control_thread};
use super::parameters::StagedParameters;
use super::race::{BestContender, WholeRowRace};
use super::reduction::{AlternatingReductionSlots, GroupReductionSlot};
use super::row_logits::{LogitExtremes, RowLogits};
use super::steps::{FilterStep, RowFilters};
use super::tile_cursor::TileBitmask;
use super::{NO_TOKEN, group, needs_survivor_weight, write_sampled_token};
use crate::arch::{Scalar, block};
use cluster_topk_abi::params::SamplingParams;

/// # Safety
///
/// Launched as [`CutoffSearchLayout`](cluster_topk_abi::params::CutoffSearchLayout) says; `params` describes live device
/// memory, and has ids if `HAS_IDS`.
#[inline(always)]
pub unsafe fn run<K: Scalar, const HAS_IDS: bool>(params: &SamplingParams) {
    let [for_extremes, for_passes, for_list, for_bar, one, other] = GroupReductionSlot::all_slots();
    let (mut memory, mut slots) = (
        CutoffSearchMemory::new(for_passes, for_list.into_block_slot()),
        AlternatingReductionSlots::new([one, other]),
    );
    let parameters =
        StagedParameters::fetch([&params.temperature, &params.min_p, &params.top_p], &params.k, params.max_k);
    let mut race = WholeRowRace::new(params, for_bar.into_block_slot());
    let mut logits = RowLogits::<K>::for_group(&params.logit_rows, params.is_bf16);
    if HAS_IDS {
        logits = logits.with_required_ids([params.ids, params.id_pitch], group::row());
    }

    let (extremes, has_empty_place) =
        race.first_pass(&logits, first_pass_temperature(params, &logits, &parameters), for_extremes);
    let filters = || {
        let (rule, k) = parameters.rule_and_k(extremes.row_range.max_logit);
        RowFilters { rule, k: k as u32, is_top_p_over_vocabulary: params.is_top_p_over_vocabulary != 0 }
    };
    let writes = || group::rank() == 0 && is_control_thread();
    let candidates = filters().rule.candidate_count(filters().k.into(), params.max_k);
    if candidates <= 1 {
        let best = extremes.row_range.max_logit;
        let token = if candidates == 0 {
            NO_TOKEN
        } else {
            logits.first_token_with_logit(best, extremes.thread_best_logit, slots.next())
        };
        if writes() {
            let leader = BestContender {
                race_entry: if token == NO_TOKEN { token } else { logits.id(token) }.into(),
                logit: best,
                token,
            };
            write_sampled_token(params, group::row(), (leader, best), || 0.0);
        }
        return;
    }

    let has_filters = (filters().k < logits.length()) | filters().has_top_p();
    let needs_total = needs_survivor_weight(params);
    // The ids are twice the bytes of the logits, so further passes skip them if they can.
    if HAS_IDS && has_filters | needs_total && slots.next().sum(has_empty_place.into()) == 0 {
        logits = logits.assume_no_empty_slots();
    }
    if has_filters & !needs_total
        && let Some(last) = cutoff_for_rejection_sampling(&logits, filters(), extremes, &mut memory)
        && let Some(winner) = check::sample_and_verify((&logits, last), filters, &mut race, &mut slots)
    {
        if writes() {
            // Nobody wants its log-probability.
            write_sampled_token(params, group::row(), (winner, filters().rule.best_logit), || f32::NAN);
        }
        return;
    }

    let (last, tiles) = if has_filters | needs_total {
        // From shared memory, so that the races above need no register for it.
        search_cutoff(
            &logits,
            filters,
            LogitExtremes { thread_best_logit: race.thread_best_logit(), ..extremes },
            &mut memory,
        )
    } else {
        (u64::MAX, TileBitmask::MAX)
    };
    let winner = race.find_winner((&logits, tiles), (filters().rule, last), slots.next());
    if writes() {
        let log_probability =
            || filters().rule.log_probability(winner.logit, memory.totals().survivor_weight());
        write_sampled_token(params, group::row(), (winner, filters().rule.best_logit), log_probability);
    }
}

/// The row's temperature, if the first pass is to find the favourites. For that it must wait for the
/// parameters. Otherwise a later pass finds them, and reads only the tiles of tokens that race.
///
/// # Safety
///
/// The whole block calls it together.
#[inline(always)]
unsafe fn first_pass_temperature<K: Scalar>(
    params: &SamplingParams,
    logits: &RowLogits<'_, K>,
    parameters: &StagedParameters,
) -> Option<f32> {
    /// So few candidates are seldom among the favourites of all tokens.
    const MAX_SMALL_K: u32 = 1024;
    /// Up to so many tiles of a thread, the search for a small top-p leaves a later pass less work than the first
    /// would have.
    const MAX_TILES_FOR_LATER_PASS: u32 = 10;
    let is_greedy = params.temperature.immediate_f32().is_some_and(|temperature| temperature <= 0.0);
    if is_greedy | (params.max_k <= MAX_SMALL_K) {
        return None;
    }
    block::sync();
    let (rule, k) = parameters.rule_and_k(0.0);
    let do_most_race =
        (rule.top_p >= MIN_SURVIVAL_CHANCE) | logits.has_more_tiles_than(MAX_TILES_FOR_LATER_PASS);
    (!rule.is_greedy() & (k > MAX_SMALL_K.into()) & do_most_race).then_some(rule.temperature)
}

/// The place up to which tokens race before a check, if their leader is likely to survive.
///
/// # Safety
///
/// That of [`CutoffSearchMemory::top_k_bound`].
#[inline(always)]
unsafe fn cutoff_for_rejection_sampling<K: Scalar>(
    logits: &RowLogits<'_, K>,
    filters: RowFilters,
    extremes: LogitExtremes,
    memory: &mut CutoffSearchMemory,
) -> Option<u64> {
    // A bound lets more than `k` tokens race.
    let check = filters
        .survival_check(logits.length())
        .filter(|check| check.has_survival_chance(MIN_SURVIVAL_CHANCE, filters.k + 1))?;
    if !check.has_top_k(logits.length()) {
        return Some(u64::MAX);
    }
    let (last, racing) = memory.top_k_bound(logits, filters, extremes)?;
    check.has_survival_chance(MIN_SURVIVAL_CHANCE, racing).then_some(last)
}

/// The place of the last survivor, and this thread's tiles that may have any.
///
/// # Safety
///
/// That of [`CutoffSearch::begin`].
#[inline(always)]
unsafe fn search_cutoff<K: Scalar>(
    logits: &RowLogits<'_, K>,
    filters: impl Fn() -> RowFilters,
    extremes: LogitExtremes,
    memory: &mut CutoffSearchMemory,
) -> (u64, TileBitmask) {
    let mut search = CutoffSearch::new(logits, memory, filters(), extremes, CountedTokens::NonzeroWeight);
    let (mut step, mut last) = (search.begin(filters(), extremes), u64::MAX);
    while step != FilterStep::Done {
        last = search.find_cutoff(|totals| filters().limit(step, totals));
        search.apply_cutoff(0);
        step = filters().step_after(step, false);
    }
    (last, search.remaining_tiles())
}
