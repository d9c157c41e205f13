//! Rejection sampling: pick a token before the filters are applied, and then [check](SurvivalCheck) that it survives them.
//!
//! The picked token is the *leader* of the race. A top-p of 0.95 rejects it in one row of 20, and the slowest row
//! decides the time of a batch. So each pass also checks a *reserve*, which is the logit of the token that would
//! probably be picked next. If all tokens down to that logit survive, the next pick usually needs no further pass.

use super::race::{BestContender, WholeRowRace};
use super::reduction::{AlternatingReductionSlots, GroupReductionSlot};
use super::row_logits::RowLogits;
use super::steps::RowFilters;
use super::tile::{ITEMS_PER_TILE, for_each_flagged, item_mask_where};
use super::tile_cursor::TileBitmask;
use super::{THREADS, group};
use crate::arch::float::multiply_add;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Scalar, opaque};
use cluster_topk_abi::sampling::{ApproximateSums, CheckOutcome, SurvivalCheck};
use core::array::from_fn;

/// With a lower [chance](SurvivalCheck::has_survival_chance) the unluckiest row of a batch would take longer than a search.
pub(super) const MIN_SURVIVAL_CHANCE: f32 = 0.7;

/// A row is searched after so many races. With the least chance that is one row of 30,000.
const MAX_RACES: u32 = 5;

/// The first survivor in the race among the tokens up to the place `last`, unless it takes a search.
///
/// # Safety
///
/// That of [`WholeRowRace::leader`]. The row has no top-k of [`THREADS`] or more.
#[inline(always)]
pub(super) unsafe fn sample_and_verify<K: Scalar>(
    (logits, mut last): (&RowLogits<'_, K>, u64),
    filters: impl Fn() -> RowFilters,
    race: &mut WholeRowRace<'_>,
    slots: &mut AlternatingReductionSlots,
) -> Option<BestContender> {
    // Every token from this logit on survives. A NaN stands for none.
    let mut sure = f32::NAN;
    for _ in 0..opaque(MAX_RACES) {
        let (leader, best) = (
            race.find_winner((logits, TileBitmask::MAX), (filters().rule, last), slots.next()),
            filters().rule.best_logit,
        );
        if leader.logit >= sure
            || leader.logit == best
                && logits.first_token_with_logit(best, race.thread_best_logit(), slots.next()) == leader.token
        {
            return Some(leader);
        }
        let reserve = race.backup_logit(leader.logit, slots.next());
        let check = filters().survival_check(logits.length())?;
        match check_winner_and_backup(
            (logits, race.thread_best_logit()),
            check,
            (leader, reserve),
            slots.next(),
        ) {
            [CheckOutcome::Survives, _] => return Some(leader),
            [CheckOutcome::Inconclusive, _] => return None,
            [CheckOutcome::Removed, of_reserve] => {
                last = leader.sort_key().wrapping_sub(1);
                sure = if of_reserve == CheckOutcome::Survives { reserve } else { f32::NAN };
            }
        }
    }
    None
}

/// The pass: the verdicts on the leader, and on a token behind all that have the logit `reserve`, which is
/// higher. `thread_best_logit` is the largest of this thread's logits.
///
/// # Safety
///
/// That of a [`GroupReductionSlot`].
#[inline(always)]
unsafe fn check_winner_and_backup<K: Scalar>(
    (logits, own_best): (&RowLogits<'_, K>, f32),
    check: SurvivalCheck,
    (leader, reserve): (BestContender, f32),
    slot: GroupReductionSlot,
) -> [CheckOutcome; 2] {
    let (mut all, mut before, mut tokens) = (0.0, [0.0; 2], [0u32; 2]);
    let has_some_before = own_best >= leader.logit;
    let must_count = has_some_before & check.has_top_k(logits.length());
    logits.visit_tiles_prefetched(
        if check.needs_total_weight() | has_some_before { TileBitmask::MAX } else { 0 },
        |tile, first| {
            let last = first + (ITEMS_PER_TILE - 1) * WARP_SIZE;
            let least = [SurvivalCheck::min_logit_before_winner(last, leader.sort_key()), reserve];
            for &logit in &tile {
                let weight = check.approximate_weight(logit, multiply_add);
                all = if check.counts_in_total(logit) { all + weight } else { all };
                before = from_fn(|nth| if logit >= least[nth] { before[nth] + weight } else { before[nth] });
            }
            // One tile of a thread may have ties on both sides of the leader.
            if must_count | (first < leader.token) & (leader.token <= last) {
                for_each_flagged(
                    tile,
                    item_mask_where(tile, |logit| (logit >= leader.logit).into()),
                    |logit, item| {
                        let is_before = SurvivalCheck::precedes_winner(
                            logit,
                            first + item * WARP_SIZE,
                            leader.sort_key(),
                        );
                        before[0] += if is_before & (logit < least[0]) {
                            check.approximate_weight(logit, multiply_add)
                        } else {
                            0.0
                        };
                        tokens = [tokens[0] + u32::from(is_before), tokens[1] + u32::from(logit >= reserve)];
                    },
                );
            }
            Some(false)
        },
    );

    /// Sums of integers do not depend on the order of the additions, so all blocks take the same branches.
    const FRACTION_BITS: u32 = 27;
    let [all, of_leader, of_reserve] =
        [all, before[0], before[1]].map(|sum| (sum * (1 << FRACTION_BITS) as f32) as u64);
    // Both counts fit one sum, since it does not matter by how much they exceed `k`.
    let both = u64::from(tokens[0].min(THREADS)) << FRACTION_BITS | u64::from(tokens[1].min(THREADS));
    let [all, of_leader, of_reserve, both] = slot.sum_each_u64([all, of_leader, of_reserve, both]);
    // What a thread loses to the fraction's bits is an eighth of a rounding of the best token's weight.
    let additions = logits.max_logits_per_thread() + 2 + group::width() * THREADS / 8;
    [(of_leader, both >> FRACTION_BITS), (of_reserve, both % (1 << FRACTION_BITS))].map(|(before, tokens)| {
        check.outcome(
            ApproximateSums {
                total_weight: all as f32,
                weight_before: before as f32,
                tokens_before: tokens as u32,
            },
            additions,
        )
    })
}
