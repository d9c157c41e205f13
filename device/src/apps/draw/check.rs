//! Rejection sampling: pick a token before the filters are applied, and then [check](Check) that it survives them.
//!
//! The picked token is the *leader* of the race. A top-p of 0.95 rejects it in one row of 20, and the slowest row
//! decides the time of a batch. So each pass also checks a *reserve*, which is the logit of the token that would
//! probably be picked next. If all tokens down to that logit survive, the next pick usually needs no further pass.

use super::race::{Leader, LongRace};
use super::slots::{AlternatingSlots, GroupSlot};
use super::steps::Filters;
use super::tile::{TILE, for_marked, marks_of};
use super::vocabulary::Logits;
use super::walk::Tiles;
use super::{THREADS, group};
use crate::arch::float::multiply_add;
use crate::arch::thread::WARP;
use crate::arch::{Scalar, opaque};
use cluster_topk_abi::sampling::{Check, RoughSums, Verdict};
use core::array::from_fn;

/// With a lower [chance](Check::has_chance) the unluckiest row of a batch would take longer than a search.
pub(super) const LEAST_CHANCE: f32 = 0.7;

/// A row is searched after so many races. With the least chance that is one row of 30,000.
const MOST_RACES: u32 = 5;

/// The first survivor in the race among the tokens up to the place `last`, unless it takes a search.
///
/// # Safety
///
/// That of [`LongRace::leader`]. The row has no top-k of [`THREADS`] or more.
#[inline(always)]
pub(super) unsafe fn first_survivor<K: Scalar>(
    (logits, mut last): (&Logits<'_, K>, u64),
    filters: impl Fn() -> Filters,
    race: &mut LongRace<'_>,
    slots: &mut AlternatingSlots,
) -> Option<Leader> {
    // Every token from this logit on survives. A NaN stands for none.
    let mut sure = f32::NAN;
    for _ in 0..opaque(MOST_RACES) {
        let (leader, best) =
            (race.leader((logits, Tiles::MAX), (filters().rule, last), slots.next()), filters().rule.best);
        if leader.logit >= sure
            || leader.logit == best && logits.first_with(best, race.own_best(), slots.next()) == leader.token
        {
            return Some(leader);
        }
        let reserve = race.reserve(leader.logit, slots.next());
        let check = filters().check(logits.length())?;
        match verdicts((logits, race.own_best()), check, (leader, reserve), slots.next()) {
            [Verdict::Survives, _] => return Some(leader),
            [Verdict::Unclear, _] => return None,
            [Verdict::Removed, of_reserve] => {
                last = leader.place().wrapping_sub(1);
                sure = if of_reserve == Verdict::Survives { reserve } else { f32::NAN };
            }
        }
    }
    None
}

/// The pass: the verdicts on the leader, and on a token behind all that have the logit `reserve`, which is
/// higher. `own_best` is the largest of this thread's logits.
///
/// # Safety
///
/// That of a [`GroupSlot`].
#[inline(always)]
unsafe fn verdicts<K: Scalar>(
    (logits, own_best): (&Logits<'_, K>, f32),
    check: Check,
    (leader, reserve): (Leader, f32),
    slot: GroupSlot,
) -> [Verdict; 2] {
    let (mut all, mut before, mut tokens) = (0.0, [0.0; 2], [0u32; 2]);
    let has_some_before = own_best >= leader.logit;
    let must_count = has_some_before & check.has_top_k(logits.length());
    logits.stream(if check.needs_total() | has_some_before { Tiles::MAX } else { 0 }, |tile, first| {
        let last = first + (TILE - 1) * WARP;
        let least = [Check::least_before(last, leader.place()), reserve];
        for &logit in &tile {
            let weight = check.rough_weight(logit, multiply_add);
            all = if check.counts(logit) { all + weight } else { all };
            before = from_fn(|nth| if logit >= least[nth] { before[nth] + weight } else { before[nth] });
        }
        // One tile of a thread may have ties on both sides of the leader.
        if must_count | (first < leader.token) & (leader.token <= last) {
            for_marked(tile, marks_of(tile, |logit| (logit >= leader.logit).into()), |logit, item| {
                let is_before = Check::is_before(logit, first + item * WARP, leader.place());
                before[0] += if is_before & (logit < least[0]) {
                    check.rough_weight(logit, multiply_add)
                } else {
                    0.0
                };
                tokens = [tokens[0] + u32::from(is_before), tokens[1] + u32::from(logit >= reserve)];
            });
        }
        Some(false)
    });

    /// Sums of integers do not depend on the order of the additions, so all blocks take the same branches.
    const FRACTION_BITS: u32 = 27;
    let [all, of_leader, of_reserve] =
        [all, before[0], before[1]].map(|sum| (sum * (1 << FRACTION_BITS) as f32) as u64);
    // Both counts fit one sum, since it does not matter by how much they exceed `k`.
    let both = u64::from(tokens[0].min(THREADS)) << FRACTION_BITS | u64::from(tokens[1].min(THREADS));
    let [all, of_leader, of_reserve, both] = slot.wide_sums([all, of_leader, of_reserve, both]);
    // What a thread loses to the fraction's bits is an eighth of a rounding of the best token's weight.
    let additions = logits.most_of_a_thread() + 2 + group::width() * THREADS / 8;
    [(of_leader, both >> FRACTION_BITS), (of_reserve, both % (1 << FRACTION_BITS))].map(|(before, tokens)| {
        check.verdict(
            RoughSums { all: all as f32, before: before as f32, tokens_before: tokens as u32 },
            additions,
        )
    })
}
