//! Samples from a whole row without sorting it.
//!
//! 1. The first pass (`LongRace::first_pass`) finds the largest logit and, in most rows, each thread's
//!    favourite. For greedy sampling that is all.
//! 2. If the winner of a race is likely to pass the filters, the kernel samples first, and then verifies the
//!    winner (`check`).
//! 3. Otherwise, or if the check is inconclusive, top-k and top-p take one selection each (`survivors`), and
//!    the kernel samples from the tokens that remain. A row without these filters needs only the race.
//!
//! A call without top-k, top-p and the log-probability therefore reads the row once, and most other calls
//! read it twice.

use super::check::{self, LEAST_CHANCE};
use super::parameters::Parameters;
use super::race::{Leader, LongRace};
use super::search::{Counted, Memory, Search, is_accountant};
use super::slots::{AlternatingSlots, GroupSlot};
use super::steps::{Filters, Step};
use super::vocabulary::{Extremes, Logits};
use super::walk::Tiles;
use super::{NO_TOKEN, group, needs_survivors, write};
use crate::arch::{Scalar, block};
use cluster_topk_abi::params::DrawParams;

/// # Safety
///
/// Launched as [`SearchMemory`](cluster_topk_abi::params::SearchMemory) says; `params` describes live device
/// memory, and has ids if `HAS_IDS`.
#[inline(always)]
pub unsafe fn run<K: Scalar, const HAS_IDS: bool>(params: &DrawParams) {
    let [for_extremes, for_passes, for_list, for_bar, one, other] = GroupSlot::all();
    let (mut memory, mut slots) =
        (Memory::new(for_passes, for_list.of_block()), AlternatingSlots::new([one, other]));
    let parameters =
        Parameters::fetch([&params.temperature, &params.min_p, &params.top_p], &params.k, params.max_k);
    let mut race = LongRace::new(params, for_bar.of_block());
    let mut logits = Logits::<K>::of(&params.vocabulary, params.is_bf16);
    if HAS_IDS {
        logits = logits.with_known_ids([params.ids, params.id_pitch], group::row());
    }

    let (extremes, has_empty_place) =
        race.first_pass(&logits, early_temperature(params, &logits, &parameters), for_extremes);
    let filters = || {
        let (rule, k) = parameters.with(extremes.of_row.largest);
        Filters { rule, k: k as u32, is_top_p_of_vocabulary: params.is_top_p_of_vocabulary != 0 }
    };
    let writes = || group::rank() == 0 && is_accountant();
    let candidates = filters().rule.candidates(filters().k.into(), params.max_k);
    if candidates <= 1 {
        let best = extremes.of_row.largest;
        let token =
            if candidates == 0 { NO_TOKEN } else { logits.first_with(best, extremes.own_best, slots.next()) };
        if writes() {
            let leader = Leader {
                entry: if token == NO_TOKEN { token } else { logits.id(token) }.into(),
                logit: best,
                token,
            };
            write(params, group::row(), (leader, best), || 0.0);
        }
        return;
    }

    let has_filters = (filters().k < logits.length()) | filters().has_top_p();
    let needs_total = needs_survivors(params);
    // The ids are twice the bytes of the logits, so further passes skip them if they can.
    if HAS_IDS && has_filters | needs_total && slots.next().sum(has_empty_place.into()) == 0 {
        logits = logits.without_empty_places();
    }
    if has_filters & !needs_total
        && let Some(last) = last_of_likely_race(&logits, filters(), extremes, &mut memory)
        && let Some(winner) = check::first_survivor((&logits, last), filters, &mut race, &mut slots)
    {
        if writes() {
            // Nobody wants its log-probability.
            write(params, group::row(), (winner, filters().rule.best), || f32::NAN);
        }
        return;
    }

    let (last, tiles) = if has_filters | needs_total {
        // From shared memory, so that the races above need no register for it.
        survivors(&logits, filters, Extremes { own_best: race.own_best(), ..extremes }, &mut memory)
    } else {
        (u64::MAX, Tiles::MAX)
    };
    let winner = race.leader((&logits, tiles), (filters().rule, last), slots.next());
    if writes() {
        let log_probability = || filters().rule.log_probability(winner.logit, memory.totals().survivors());
        write(params, group::row(), (winner, filters().rule.best), log_probability);
    }
}

/// The row's temperature, if the first pass is to find the favourites. For that it must wait for the
/// parameters. Otherwise a later pass finds them, and reads only the tiles of tokens that race.
///
/// # Safety
///
/// The whole block calls it together.
#[inline(always)]
unsafe fn early_temperature<K: Scalar>(
    params: &DrawParams,
    logits: &Logits<'_, K>,
    parameters: &Parameters,
) -> Option<f32> {
    /// So few candidates are seldom among the favourites of all tokens.
    const FEW_CANDIDATES: u32 = 1024;
    /// Up to so many tiles of a thread, the search for a small top-p leaves a later pass less work than the first
    /// would have.
    const SOME_TILES: u32 = 10;
    let is_greedy = params.temperature.known_float().is_some_and(|temperature| temperature <= 0.0);
    if is_greedy | (params.max_k <= FEW_CANDIDATES) {
        return None;
    }
    block::sync();
    let (rule, k) = parameters.with(0.0);
    let do_most_race = (rule.top_p >= LEAST_CHANCE) | logits.has_more_tiles_than(SOME_TILES);
    (!rule.is_greedy() & (k > FEW_CANDIDATES.into()) & do_most_race).then_some(rule.temperature)
}

/// The place up to which tokens race before a check, if their leader is likely to survive.
///
/// # Safety
///
/// That of [`Memory::bound`].
#[inline(always)]
unsafe fn last_of_likely_race<K: Scalar>(
    logits: &Logits<'_, K>,
    filters: Filters,
    extremes: Extremes,
    memory: &mut Memory,
) -> Option<u64> {
    // A bound lets more than `k` tokens race.
    let check =
        filters.check(logits.length()).filter(|check| check.has_chance(LEAST_CHANCE, filters.k + 1))?;
    if !check.has_top_k(logits.length()) {
        return Some(u64::MAX);
    }
    let (last, racing) = memory.bound(logits, filters, extremes)?;
    check.has_chance(LEAST_CHANCE, racing).then_some(last)
}

/// The place of the last survivor, and this thread's tiles that may have any.
///
/// # Safety
///
/// That of [`Search::begin`].
#[inline(always)]
unsafe fn survivors<K: Scalar>(
    logits: &Logits<'_, K>,
    filters: impl Fn() -> Filters,
    extremes: Extremes,
    memory: &mut Memory,
) -> (u64, Tiles) {
    let mut search = Search::new(logits, memory, filters(), extremes, Counted::WithUnits);
    let (mut step, mut last) = (search.begin(filters(), extremes), u64::MAX);
    while step != Step::Done {
        last = search.find(|totals| filters().limit(step, totals));
        search.cut(0);
        step = filters().step_after(step, false);
    }
    (last, search.tiles())
}
