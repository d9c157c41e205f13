//! Rejection sampling: picks a token before top-k and top-p are applied, and then [checks](SurvivalCheck)
//! that the token survives them.
//!
//! A top-p of 0.95 rejects the *winner* (the token with the highest Gumbel-max score in a *race*) in one row
//! out of 20, and the slowest row determines the time of a batch. The pass over the row that checks the
//! winner therefore also checks a *backup logit*: the logit of the token that would probably win the next
//! race. If all tokens down to that logit survive, the next winner usually needs no further pass.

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

/// Rejection sampling is used only if a winner [survives](SurvivalCheck::has_survival_chance) with at least
/// this probability. Otherwise the unluckiest row of a batch would take longer than a cutoff search.
pub(super) const MIN_SURVIVAL_CHANCE: f32 = 0.7;

/// After this many races, the row falls back to a cutoff search. At [`MIN_SURVIVAL_CHANCE`], that happens in
/// about one row out of 30,000. It is this rare because each race also leaves out all tokens after the
/// previous winner, so each winner is more likely to survive than the one before.
const MAX_RACES: u32 = 5;

/// Samples a token by rejection sampling, starting with a race among the tokens whose sort key is at most
/// `cutoff`. Returns the highest-scoring survivor, or `None` if the caller must search for the exact cutoff.
///
/// `filters` reloads the row's filters from shared memory, so that they occupy no registers between uses.
///
/// # Safety
///
/// The conditions of [`WholeRowRace::find_winner`] apply. If the row has a top-k, `k` must be below
/// [`THREADS`].
#[inline(always)]
pub(super) unsafe fn sample_and_verify<K: Scalar>(
    (logits, mut cutoff): (&RowLogits<'_, K>, u64),
    filters: impl Fn() -> RowFilters,
    race: &mut WholeRowRace<'_>,
    slots: &mut AlternatingReductionSlots,
) -> Option<BestContender> {
    // Every token with at least this logit is known to survive. NaN means that no such logit is known.
    let mut min_verified_logit = f32::NAN;
    // `opaque` hides the trip count, so that the compiler does not unroll the loop.
    for _ in 0..opaque(MAX_RACES) {
        let (winner, best_logit) = (
            race.find_winner((logits, TileBitmask::MAX), (filters().rule, cutoff), slots.next()),
            filters().rule.best_logit,
        );
        // No check is needed if the winner is known to survive, or if it is the row's best token.
        if winner.logit >= min_verified_logit
            || winner.logit == best_logit
                && logits.first_token_with_logit(best_logit, race.thread_best_logit(), slots.next())
                    == winner.token
        {
            return Some(winner);
        }
        let backup_logit = race.backup_logit(winner.logit, slots.next());
        let check = filters().survival_check(logits.length())?;
        match check_winner_and_backup(
            (logits, race.thread_best_logit()),
            check,
            (winner, backup_logit),
            slots.next(),
        ) {
            [CheckOutcome::Survives, _] => return Some(winner),
            [CheckOutcome::Inconclusive, _] => return None,
            [CheckOutcome::Removed, backup_outcome] => {
                // Race again, among the tokens that come before the rejected winner in sort order.
                cutoff = winner.sort_key().wrapping_sub(1);
                min_verified_logit =
                    if backup_outcome == CheckOutcome::Survives { backup_logit } else { f32::NAN };
            }
        }
    }
    None
}

/// Makes one pass over the row, and returns the outcomes of two checks: for the `winner`, and for the backup.
///
/// `backup_logit` is higher than the winner's logit, or NaN. The second check is for an imaginary token that
/// comes after all tokens with that logit, so if it survives, all of those tokens survive too.
///
/// # Safety
///
/// The conditions of [`GroupReductionSlot`] apply.
#[inline(always)]
unsafe fn check_winner_and_backup<K: Scalar>(
    (logits, thread_best_logit): (&RowLogits<'_, K>, f32),
    check: SurvivalCheck,
    (winner, backup_logit): (BestContender, f32),
    slot: GroupReductionSlot,
) -> [CheckOutcome; 2] {
    // In each array, element 0 sums the tokens that come before the winner, and element 1 those that come
    // before the backup.
    let (mut total_weight, mut weight_before, mut tokens_before) = (0.0, [0.0; 2], [0u32; 2]);
    // A thread whose logits are all below the winner's can add only to the total weight. If that is not
    // needed either, the thread visits no tiles.
    let may_precede_winner = thread_best_logit >= winner.logit;
    let must_count = may_precede_winner & check.has_top_k(logits.length());
    logits.visit_tiles_prefetched(
        if check.needs_total_weight() | may_precede_winner { TileBitmask::MAX } else { 0 },
        |tile, first_token| {
            let last_token = first_token + (ITEMS_PER_TILE - 1) * WARP_SIZE;
            let min_logits =
                [SurvivalCheck::min_logit_before_winner(last_token, winner.sort_key()), backup_logit];
            for &logit in &tile {
                let weight = check.approximate_weight(logit, multiply_add);
                total_weight =
                    if check.counts_in_total(logit) { total_weight + weight } else { total_weight };
                weight_before = from_fn(|i| {
                    if logit >= min_logits[i] { weight_before[i] + weight } else { weight_before[i] }
                });
            }
            // Look at the tokens one by one if top-k needs their count, or if this tile has tokens on both
            // sides of the winner. In the second case, the comparison with `min_logits[0]` has missed the
            // tokens that tie with the winner and have a lower index.
            if must_count | (first_token < winner.token) & (winner.token <= last_token) {
                for_each_flagged(
                    tile,
                    item_mask_where(tile, |logit| (logit >= winner.logit).into()),
                    |logit, item| {
                        let is_before = SurvivalCheck::precedes_winner(
                            logit,
                            first_token + item * WARP_SIZE,
                            winner.sort_key(),
                        );
                        weight_before[0] += if is_before & (logit < min_logits[0]) {
                            check.approximate_weight(logit, multiply_add)
                        } else {
                            0.0
                        };
                        tokens_before = [
                            tokens_before[0] + u32::from(is_before),
                            tokens_before[1] + u32::from(logit >= backup_logit),
                        ];
                    },
                );
            }
            // Continue with the next tile. The pass's bitmask of flagged tiles is not needed.
            Some(false)
        },
    );

    /// The threads' weights are added in fixed point, with this many fractional bits. An integer sum does not
    /// depend on the order of the additions, so all blocks take the same branches.
    const FRACTION_BITS: u32 = 27;
    let [total_weight, before_winner, before_backup] = [total_weight, weight_before[0], weight_before[1]]
        .map(|sum| (sum * (1 << FRACTION_BITS) as f32) as u64);
    // The two counts share one 64-bit sum, in which the winner's count starts at bit `FRACTION_BITS`. Each
    // thread clamps its counts to `THREADS`, so that the low count cannot overflow into the high one. If the
    // row has a top-k, a clamped count still exceeds `k`, which is all that the check needs to know.
    let packed_counts =
        u64::from(tokens_before[0].min(THREADS)) << FRACTION_BITS | u64::from(tokens_before[1].min(THREADS));
    let [total_weight, before_winner, before_backup, packed_counts] =
        slot.sum_each_u64([total_weight, before_winner, before_backup, packed_counts]);
    // The check's error margin depends on how many rounded additions a weight has gone through. Converting to
    // fixed point loses up to 2^−27 of the best token's weight per thread, which is one eighth of the error
    // of an addition.
    let rounded_additions = logits.max_logits_per_thread() + 2 + group::width() * THREADS / 8;
    [(before_winner, packed_counts >> FRACTION_BITS), (before_backup, packed_counts % (1 << FRACTION_BITS))]
        .map(|(weight_before, tokens_before)| {
            check.outcome(
                ApproximateSums {
                    total_weight: total_weight as f32,
                    weight_before: weight_before as f32,
                    tokens_before: tokens_before as u32,
                },
                rounded_additions,
            )
        })
}
