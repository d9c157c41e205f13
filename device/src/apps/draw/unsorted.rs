//! Draws from a whole row without sorting it. Top-k, top-p and the draw are
//! [a selection each](cluster_topk_abi::params::DrawRule::draw_unsorted), by count or by units.

use super::parameters::Parameters;
use super::search::{Counted, Memory, NO_GUESS, Search, is_accountant, logit_at};
use super::slots::GroupSlot;
use super::steps::{Filters, Step};
use super::vocabulary::{Extremes, Logits, Tiles};
use super::{NO_TOKEN, anew, apart, group, random_of, write};
use crate::arch::Scalar;
use crate::primitives::region::Region;
use cluster_topk_abi::params::{DrawParams, Limit, SearchMemory};

/// # Safety
///
/// Launched as [`SearchMemory`] says; `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &DrawParams) {
    let [for_extremes, for_greedy, for_passes, for_lists] = GroupSlot::all();
    let memory = Memory::new(for_passes, for_lists.of_block());
    let mut random = Region::<u64>::new(SearchMemory::RANDOM, 1);
    let parameters =
        Parameters::fetch([&params.temperature, &params.min_p, &params.top_p], &params.k, params.max_k);

    let logits = Logits::<K>::of(&params.vocabulary, params.is_bf16);
    let extremes = logits.extremes(for_extremes);
    let (rule, k) = parameters.with(extremes.of_row.largest);
    let k = rule.candidates(k, params.max_k);
    let writes = || group::rank() == 0 && is_accountant();
    if k <= 1 {
        let drawn = if k == 0 {
            (NO_TOKEN, f32::NEG_INFINITY)
        } else {
            (first_best(&logits, extremes, for_greedy), 0.0)
        };
        if writes() {
            write(params, drawn);
        }
        return;
    }
    if is_accountant() {
        random.get_mut().store(0, random_of(params, group::row()));
    }

    let filters = || {
        let (rule, k) = parameters.with(rule.best);
        Filters { rule, k: k as u32, is_top_p_of_vocabulary: params.is_top_p_of_vocabulary != 0 }
    };
    let (mut search, first) = Search::begin(&logits, memory, filters(), extremes, Counted::WithUnits);
    if matches!(first, Step::TopK | Step::TopKAndTopP) {
        search.prepare_guess(filters().k);
    }
    let place = filter_and_draw(&mut search, filters, first, &random);
    if writes() {
        let log_probability = anew(rule).log_probability(logit_at(place), search.totals().survivors());
        write(params, (place as u32, log_probability));
    }
}

/// Takes the [steps](super::steps) from `step` on, and returns the place of the drawn token.
///
/// # Safety
///
/// That of [`Search::find`]. The [accountant](is_accountant) has written the `random` number.
#[inline(always)]
unsafe fn filter_and_draw<K: Scalar>(
    search: &mut Search<'_, '_, K>,
    filters: impl Fn() -> Filters,
    mut step: Step,
    random: &Region<u64>,
) -> u64 {
    loop {
        let place = search.find::<2>(|totals| {
            let random = random.get().load(0);
            if apart(step == Step::Draw) {
                (Limit::of_units(totals.survivors().share(random)), NO_GUESS)
            } else {
                let filters = filters();
                let draws_next = filters.step_after(step, false) == Step::Draw;
                (filters.limit(step, totals), if draws_next { random } else { NO_GUESS })
            }
        });
        if step == Step::Draw {
            return place;
        }
        search.cut(0);
        step = filters().step_after(step, false);
    }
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
