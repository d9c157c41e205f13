//! Samples from short rows and filters them, with one [team](Teams) of threads per row.
//!
//! For a few thousand logits, the histograms and lists of a search would cost more than all work on the
//! logits themselves. A team instead loads its row into registers, and finds the cutoffs by `bisection`. It
//! applies the same rules as the CPU engine, [`DrawRule::survivors`] and [`FilterRule::last_place`]. The
//! rules see a single copy of the logits, so a row that changes during the kernel cannot make them
//! inconsistent.
//!
//! The teams of a warp run in lockstep. If only one row needs a step, the other teams run it too and ignore
//! the result.

mod bisection;
mod row;
mod team;

use super::log_softmax::Items;
use super::slots::least_by_halves;
use super::vocabulary::Logits;
use super::{race_of, rule_of, write};
use crate::arch::Scalar;
use crate::arch::global::Global;
use crate::primitives::segment::read;
use crate::primitives::strided;
use bisection::{Bisection, ties_behind};
use cluster_topk_abi::params::{
    ShortDrawParams, ShortFilterParams, ShortLogSoftmaxParams, ShortParams, Teams, Vocabulary,
};
use cluster_topk_abi::sampling::{DrawRule, FilterRule, Race};
use core::array::from_fn;
use row::Row;
use team::{Team, any_team};

/// Draws a token for each row.
///
/// # Safety
///
/// Launched as the [`Teams`] say; `params` describes live device memory, and has ids if `HAS_IDS`.
#[inline(always)]
pub unsafe fn draw<K: Scalar, const HAS_IDS: bool>(ShortParams { call: params, teams }: &ShortDrawParams) {
    let team = Team::new(*teams);
    let mut logits = logits_of::<K>(&team, &params.vocabulary, params.is_bf16);
    if HAS_IDS {
        logits = logits.with_known_ids([params.ids, params.id_pitch], team.row());
    }
    let mut row = Row::load(&team, &logits);
    let given = rule_of([&params.temperature, &params.min_p, &params.top_p], team.row());
    let k = read(&params.k, team.row().into());
    let race = race_of(params, team.row());

    let extremes = row.extremes();
    // That makes a greedy row one with a single candidate.
    let FilterRule { draw: rule, k, .. } =
        FilterRule::of(DrawRule { best: extremes.largest, ..given }, k, params.max_k, false);
    let vocabulary = row.weigh(rule, params.is_top_p_of_vocabulary != 0);
    let all = row.sums(k);
    let bisection = Bisection::new(&row, rule, (extremes, all), k > 0);
    let (last, total) = rule.survivors((k, all, vocabulary), bisection);
    let last = if k == 0 { FilterRule::NO_TOKEN } else { last };
    let own = row.own_leader((rule, last), race, |token| logits.id(token));
    let least = |number: u64| least_by_halves(number, |half| team.least([half])[0]);
    let winner = least(own.entry);
    let mut leads = own.entry == winner;
    if HAS_IDS {
        leads &= own.place() == least(if leads { own.place() } else { u64::MAX });
    }
    // A team without a row has no entry.
    if leads & ((winner != Race::NO_ENTRY) | team.writes()) {
        write(params, team.row(), (own, rule.best), || rule.log_probability(own.logit, total));
    }
}

/// Writes each row with −∞ for the tokens that a draw would leave out. A token is read and written by one
/// thread only, so the row may be its own output.
///
/// # Safety
///
/// Launched as the [`Teams`] say; `params` describes live device memory.
#[inline(always)]
pub unsafe fn filter<K: Scalar>(ShortParams { call: params, teams }: &ShortFilterParams) {
    let team = Team::new(*teams);
    let logits = logits_of::<K>(&team, &params.vocabulary, params.is_bf16);
    let mut row = Row::load(&team, &logits);
    let given = rule_of(params.floats.each_ref(), team.row());
    let k = read(&params.k, team.row().into());

    let extremes = row.extremes();
    let rule =
        FilterRule::of(DrawRule { best: extremes.largest, ..given }, k, params.max_k, params.keeps_ties != 0);
    let evident = rule.evident(logits.length());
    let mut vocabulary = None;
    if any_team(rule.draw.top_p < 1.0) {
        vocabulary = row.weigh(rule.draw, params.is_top_p_of_vocabulary != 0);
    }
    let all = row.sums(rule.k);
    let bisection = Bisection::new(&row, rule.draw, (extremes, all), evident.is_none());
    let found = rule.last_place((all, vocabulary), bisection, |place| ties_behind(&row, place));
    let last = evident.unwrap_or(found);

    // The survivors keep their bits, which the registers do not have. The cache has them.
    let length = if team.has_row() { logits.length() } else { 0 };
    let address = params.out + u64::from(team.row()) * params.out_pitch * u64::from(K::BYTES);
    let (out, impossible) = (Global::new(address, length.into()), K::truncate(params.impossible.into()));
    let mut next = logits.every(team.token(0), team.threads());
    for first in strided(team.token(0), length, Teams::CHUNK * team.threads()) {
        let bits: [K; Teams::CHUNK as usize] = from_fn(|_| next());
        for (nth, (&bits, &logit)) in (0..).zip(bits.iter().zip(&logits.widened(bits))) {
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
/// Launched as the [`Teams`] say, behind the kernel that writes the tokens; `params` describes live device
/// memory.
#[inline(always)]
pub unsafe fn log_softmax<K: Scalar>(ShortParams { call: params, teams }: &ShortLogSoftmaxParams) {
    let team = Team::new(*teams);
    let logits = logits_of::<K>(&team, &params.vocabulary, params.is_bf16).with_absent_as_negative_infinity();
    let logits = logits.with_ids([params.ids, params.id_pitch], team.row());
    let (row, items) = (Row::load(&team, &logits), Items::of(params, &logits, team.row()));
    // A team without a row gets a rank behind all items.
    let own = if team.has_row() { team.token(0) } else { u32::MAX };
    let own_logit = items.logit(own);
    let softmax = items.softmax(row.extremes().largest);
    items.write((softmax, row.total(softmax)), (own, own_logit), team.threads());
}

/// The logits of a team's row. One without a row reads none: another team may be writing them.
///
/// # Safety
///
/// `all` describes live device memory.
#[inline(always)]
unsafe fn logits_of<'p, K: Scalar>(team: &Team, all: &'p Vocabulary, is_bf16: u32) -> Logits<'p, K> {
    let logits = Logits::of_row(all, is_bf16, team.row());
    if team.has_row() { logits } else { logits.unreadable() }
}
