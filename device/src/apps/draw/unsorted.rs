//! Draws from a whole row without sorting it. Top-k and top-p are
//! [a selection each](cluster_topk_abi::params::DrawRule::survivors), by count or by units, and the race
//! follows. A call without these filters and the log-probability reads the row once.

use super::parameters::Parameters;
use super::race::{LongRace, Prospect};
use super::search::{Counted, Memory, Search, is_accountant};
use super::slots::GroupSlot;
use super::steps::{Filters, Step};
use super::vocabulary::{Extremes, Logits};
use super::walk::Tiles;
use super::{NO_TOKEN, group, write};
use crate::arch::{Scalar, block};
use cluster_topk_abi::params::{DrawParams, DrawRule, ScalarForm};

/// Up to so many candidates, or tiles of a thread, the favourites are found after the filters.
const MOST_LATE_CANDIDATES: u32 = 1024;
const MOST_LATE_TILES: u32 = 10;

/// # Safety
///
/// Launched as [`SearchMemory`](cluster_topk_abi::params::SearchMemory) says; `params` describes live device
/// memory.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &DrawParams) {
    let [for_extremes, for_passes, for_list, for_bar, for_winner] = GroupSlot::all();
    let memory = Memory::new(for_passes, for_list.of_block());
    let parameters =
        Parameters::fetch([&params.temperature, &params.min_p, &params.top_p], &params.k, params.max_k);
    let mut race = LongRace::new();
    let logits = Logits::<K>::of(&params.vocabulary, params.is_bf16);

    let is_early = may_find_favourites(params, &logits);
    if is_early {
        race.fetch_key(params);
        block::sync();
    }
    let has_favourites = || is_early && wants_favourites(parameters.with(0.0));
    let mut prospect = Prospect::EMPTY;
    let extremes = if has_favourites() {
        let bounds = race.bounds(parameters.with(0.0).0);
        logits.extremes_with(for_extremes, |tile, first| prospect = prospect.with_tile(bounds, tile, first))
    } else {
        logits.extremes(for_extremes)
    };
    let best = extremes.of_row.largest;
    let (rule, k) = parameters.with(best);
    let k = rule.candidates(k, params.max_k);
    let writes = || group::rank() == 0 && is_accountant();
    if k <= 1 {
        let drawn = if k == 0 {
            (NO_TOKEN, f32::NEG_INFINITY)
        } else {
            (first_best(&logits, extremes, for_winner), 0.0)
        };
        if writes() {
            write(params, drawn);
        }
        return;
    }

    race.keep(prospect, extremes.own_best);
    let filters = || {
        let (rule, k) = parameters.with(best);
        Filters { rule, k: k as u32, is_top_p_of_vocabulary: params.is_top_p_of_vocabulary != 0 }
    };
    let mut search = Search::new(&logits, memory, filters(), extremes, Counted::WithUnits);
    let is_searched = (k < logits.length()) | filters().has_top_p() | (params.log_probabilities != 0);
    let mut step = if is_searched { search.begin(filters(), extremes) } else { Step::Done };
    if !is_early {
        race.fetch_key(params);
    }
    let mut last = u64::MAX;
    while step != Step::Done {
        last = search.find(|totals| filters().limit(step, totals));
        search.cut(0);
        step = filters().step_after(step, false);
    }
    // The key may be new.
    block::sync();
    let rule = filters().rule;
    let row = (&logits, search.tiles(), has_favourites());
    let token = race.winner(row, (rule, last), for_bar.of_block(), for_winner);
    if writes() {
        let log_probability = match params.log_probabilities {
            0 => 0.0,
            _ => rule.log_probability(logits.logit(token), search.totals().survivors()),
        };
        write(params, (token, log_probability));
    }
}

/// Whether the first pass of a row with this rule and `k` should find the favourites. Few candidates are
/// seldom among them, and a later pass reads only their tiles.
#[inline(always)]
fn wants_favourites((rule, k): (DrawRule, i64)) -> bool {
    !rule.is_greedy() & (k > MOST_LATE_CANDIDATES.into())
}

/// Whether the first pass should wait for the parameters to learn that. In a row of few tiles it waits too
/// little for memory to hide that work, and behind a top-p a later pass mostly has few tiles to read.
#[inline(always)]
fn may_find_favourites<K: Scalar>(params: &DrawParams, logits: &Logits<'_, K>) -> bool {
    let rule =
        DrawRule { temperature: params.temperature.known_float().unwrap_or(1.0), ..DrawRule::plain(0.0) };
    let lacks_top_p = (params.k.form == ScalarForm::Immediate)
        & params.top_p.known_float().is_some_and(|top_p| top_p >= 1.0);
    wants_favourites((rule, params.max_k.into()))
        & (lacks_top_p | logits.has_more_tiles_than(MOST_LATE_TILES))
}

/// The first token that has the best logit.
///
/// # Safety
///
/// That of a [`GroupSlot`].
#[inline(always)]
unsafe fn first_best<K: Scalar>(logits: &Logits<'_, K>, extremes: Extremes, slot: GroupSlot) -> u32 {
    let (mut first, best) = (NO_TOKEN, extremes.of_row.largest);
    let tiles = if extremes.own_best == best { Tiles::MAX } else { 0 };
    logits.visit(tiles, |logit| logit == best, |_, token| first = first.min(token));
    slot.least(first)
}
