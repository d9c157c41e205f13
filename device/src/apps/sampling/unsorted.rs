//! Samples from a whole row without sorting it.
//!
//! 1. The first pass (`WholeRowRace::first_pass`) finds the largest logit. In most rows it also finds each
//!    thread's *favourite*, the token with the highest score upper bound. Greedy sampling then only has to
//!    locate the largest logit.
//! 2. If the winner of a race is likely to pass top-k and top-p, and the survivors' total weight is not
//!    needed for a log-probability, the kernel samples first, and then verifies the winner
//!    (`check::sample_and_verify`).
//! 3. Otherwise, or if the check is inconclusive, the kernel searches for the cutoff of top-k and top-p
//!    (`search_cutoff`), and samples from the tokens that remain. A row without these filters needs only the
//!    race, unless the total weight is needed.
//!
//! A call that has no top-k, no top-p and no log-probability therefore usually reads the row once, and most
//! other calls read it twice.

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

/// Samples a token from one row per block or cluster.
///
/// # Safety
///
/// The kernel must be launched as [`CutoffSearchLayout`](cluster_topk_abi::params::CutoffSearchLayout)
/// describes. `params` must describe live device memory, and must have ids if `HAS_IDS` is true.
#[inline(always)]
pub unsafe fn run<K: Scalar, const HAS_IDS: bool>(params: &SamplingParams) {
    let [extremes_slot, pass_slot, list_slot, threshold_slot, slot_a, slot_b] =
        GroupReductionSlot::all_slots();
    let (mut memory, mut slots) = (
        CutoffSearchMemory::new(pass_slot, list_slot.into_block_slot()),
        AlternatingReductionSlots::new([slot_a, slot_b]),
    );
    let parameters =
        StagedParameters::fetch([&params.temperature, &params.min_p, &params.top_p], &params.k, params.max_k);
    let mut race = WholeRowRace::new(params, threshold_slot.into_block_slot());
    let mut logits = RowLogits::<K>::for_group(&params.logit_rows, params.is_bf16);
    if HAS_IDS {
        logits = logits.with_required_ids([params.ids, params.id_pitch], group::row());
    }

    let (extremes, may_have_empty_slot) =
        race.first_pass(&logits, first_pass_temperature(params, &logits, &parameters), extremes_slot);
    // This closure reloads the filters from shared memory at each use, so that they occupy no registers.
    let filters = || {
        let (rule, k) = parameters.rule_and_k(extremes.row_range.max_logit);
        RowFilters { rule, k: k as u32, is_top_p_over_vocabulary: params.is_top_p_over_vocabulary != 0 }
    };
    let is_writer = || group::rank() == 0 && is_control_thread();
    // A greedy row, or a row with `k` = 1, has one *candidate*: a token that can be sampled. A row without a
    // logit above −∞ has none.
    let candidate_count = filters().rule.candidate_count(filters().k.into(), params.max_k);
    if candidate_count <= 1 {
        let best_logit = extremes.row_range.max_logit;
        let token = if candidate_count == 0 {
            NO_TOKEN
        } else {
            logits.first_token_with_logit(best_logit, extremes.thread_best_logit, slots.next())
        };
        if is_writer() {
            // There is no race, so the race entry holds only the id. The only candidate has the
            // log-probability 0.
            let winner = BestContender {
                race_entry: if token == NO_TOKEN { token } else { logits.id(token) }.into(),
                logit: best_logit,
                token,
            };
            write_sampled_token(params, group::row(), (winner, best_logit), || 0.0);
        }
        return;
    }

    let has_filters = (filters().k < logits.length()) | filters().has_top_p();
    let needs_total_weight = needs_survivor_weight(params);
    // The ids take at least twice as many bytes as the logits, so the later passes avoid loading them if the
    // row has no empty slot.
    if HAS_IDS && has_filters | needs_total_weight && slots.next().sum(may_have_empty_slot.into()) == 0 {
        logits = logits.assume_no_empty_slots();
    }
    if has_filters & !needs_total_weight
        && let Some(cutoff) = cutoff_for_rejection_sampling(&logits, filters(), extremes, &mut memory)
        && let Some(winner) = check::sample_and_verify((&logits, cutoff), filters, &mut race, &mut slots)
    {
        if is_writer() {
            // `needs_total_weight` is false, so the log-probability is not used.
            write_sampled_token(params, group::row(), (winner, filters().rule.best_logit), || f32::NAN);
        }
        return;
    }

    let (cutoff, tiles) = if has_filters | needs_total_weight {
        // Reload the thread's best logit from shared memory, so that it occupies no register during the races
        // above.
        search_cutoff(
            &logits,
            filters,
            LogitExtremes { thread_best_logit: race.thread_best_logit(), ..extremes },
            &mut memory,
        )
    } else {
        (u64::MAX, TileBitmask::MAX)
    };
    let winner = race.find_winner((&logits, tiles), (filters().rule, cutoff), slots.next());
    if is_writer() {
        let log_probability =
            || filters().rule.log_probability(winner.logit, memory.totals().survivor_weight());
        write_sampled_token(params, group::row(), (winner, filters().rule.best_logit), log_probability);
    }
}

/// Decides whether the first pass should also find each thread's favourite, and if so returns the row's
/// temperature.
///
/// Finding the favourites makes the first pass wait for the row's parameters. The alternative is a later
/// pass, which reads only the tiles that contain tokens that may win.
///
/// # Safety
///
/// The whole block must call this together.
#[inline(always)]
unsafe fn first_pass_temperature<K: Scalar>(
    params: &SamplingParams,
    logits: &RowLogits<'_, K>,
    parameters: &StagedParameters,
) -> Option<f32> {
    /// Up to this `k`, the favourites of the unfiltered row are rarely among the `k` best tokens.
    const MAX_SMALL_K: u32 = 1024;
    /// With a small top-p and up to this many tiles per thread, finding the favourites after the cutoff
    /// search is less work than finding them in the first pass.
    const MAX_TILES_FOR_LATER_PASS: u32 = 10;
    let is_greedy = params.temperature.immediate_f32().is_some_and(|temperature| temperature <= 0.0);
    if is_greedy | (params.max_k <= MAX_SMALL_K) {
        return None;
    }
    // Wait until the row's parameters and the race's random key are in shared memory.
    block::sync();
    // The best logit is not known yet, and is not needed here.
    let (rule, k) = parameters.rule_and_k(0.0);
    let is_first_pass_cheaper =
        (rule.top_p >= MIN_SURVIVAL_CHANCE) | logits.has_more_tiles_than(MAX_TILES_FOR_LATER_PASS);
    (!rule.is_greedy() & (k > MAX_SMALL_K.into()) & is_first_pass_cheaper).then_some(rule.temperature)
}

/// Returns a provisional cutoff for the first race of [`check::sample_and_verify`]. Returns `None` if
/// rejection sampling cannot be used, or if the race's winner would be too likely to be rejected.
///
/// # Safety
///
/// The conditions of [`CutoffSearchMemory::top_k_bound`] apply.
#[inline(always)]
unsafe fn cutoff_for_rejection_sampling<K: Scalar>(
    logits: &RowLogits<'_, K>,
    filters: RowFilters,
    extremes: LogitExtremes,
    memory: &mut CutoffSearchMemory,
) -> Option<u64> {
    // With a top-k, at least `k + 1` tokens will be in the race. If even that best case is too likely to
    // reject the winner, there is no need to compute the provisional cutoff.
    let check = filters
        .survival_check(logits.length())
        .filter(|check| check.has_survival_chance(MIN_SURVIVAL_CHANCE, filters.k + 1))?;
    if !check.has_top_k(logits.length()) {
        return Some(u64::MAX);
    }
    let (cutoff, racing_tokens) = memory.top_k_bound(logits, filters, extremes)?;
    check.has_survival_chance(MIN_SURVIVAL_CHANCE, racing_tokens).then_some(cutoff)
}

/// Searches for the row's cutoff, and leaves the survivors' total weight in `memory`. Returns the cutoff, and
/// this thread's tiles that may contain a survivor.
///
/// # Safety
///
/// The conditions of [`CutoffSearch::begin`] apply.
#[inline(always)]
unsafe fn search_cutoff<K: Scalar>(
    logits: &RowLogits<'_, K>,
    filters: impl Fn() -> RowFilters,
    extremes: LogitExtremes,
    memory: &mut CutoffSearchMemory,
) -> (u64, TileBitmask) {
    let mut search = CutoffSearch::new(logits, memory, filters(), extremes, CountedTokens::NonzeroWeight);
    let (mut step, mut cutoff) = (search.begin(filters(), extremes), u64::MAX);
    while step != FilterStep::Done {
        cutoff = search.find_cutoff(|totals| filters().limit(step, totals));
        // Sampling never keeps the ties of a cutoff token, hence the 0 and the `false`.
        search.apply_cutoff(0);
        step = filters().step_after(step, false);
    }
    (cutoff, search.remaining_tiles())
}
