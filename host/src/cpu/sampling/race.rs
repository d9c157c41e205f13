//! The [race](ScoreBounds) among the unsorted survivors of a row, in one pass. Few of them get a score.

use super::{HostLogitRow, LOGITS_PER_BLOCK};
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use crate::logit::{Logit, find_max_logit};
use cluster_topk_abi::sampling::{ExponentialRace, SamplingRule, ScoreBounds};
use fearless_simd::{SimdBase, SimdMask, f32x16};

/// The tokens whose ceilings are computed at once. Each has a bit of a `u64`.
const TOKENS_PER_CHUNK: usize = 64;

/// The race of a row, and the checked ids of its columns if it has any.
#[derive(Clone, Copy)]
pub(crate) struct RowRace<'a> {
    pub(crate) race: ExponentialRace,
    pub(crate) ids: Option<&'a [i64]>,
}

impl RowRace<'_> {
    /// The id of a token, before the offset is added.
    #[inline(always)]
    pub(crate) fn token_id(self, token: u32) -> u32 {
        self.ids.map_or(token, |ids| ids[token as usize] as u32)
    }
}

impl<K: Logit> HostLogitRow<'_, K> {
    /// The place of the token that wins, if the survivors end at the place `last`. The best token has the logit
    /// that `rule` says.
    pub(super) fn find_winner(
        self,
        rule: SamplingRule,
        RowRace { race, ids }: RowRace<'_>,
        cutoff: u64,
    ) -> u64 {
        let (bounds, min_winning_logit) = (ScoreBounds::new(race, rule), rule.min_winning_logit(cutoff));
        let best_contender = (ExponentialRace::NO_ENTRY, u64::MAX);
        let state = RaceState {
            rule,
            race,
            cutoff,
            bounds,
            min_winning_logit,
            score_threshold: f32::NEG_INFINITY,
            best_contender,
        };
        dispatch(RaceOp { row: self, ids, state })
    }
}

struct RaceOp<'a, K> {
    row: HostLogitRow<'a, K>,
    ids: Option<&'a [i64]>,
    state: RaceState,
}

impl<K: Logit> SimdOp for RaceOp<'_, K> {
    type Output = u64;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> u64 {
        let (Self { row, ids, mut state }, mut room) = (self, [0.0; LOGITS_PER_BLOCK]);
        for first in (0..row.length).step_by(LOGITS_PER_BLOCK) {
            let (chunks, rest) = row.load_block(first, &mut room).as_chunks::<TOKENS_PER_CHUNK>();
            let mut padded = None;
            if !rest.is_empty() {
                padded.insert([f32::NEG_INFINITY; TOKENS_PER_CHUNK])[..rest.len()].copy_from_slice(rest);
            }
            for (nth, logits) in chunks.iter().chain(&padded).enumerate() {
                let first = first + nth * TOKENS_PER_CHUNK;
                if let Some(ids) = ids {
                    let mut last_ids = None;
                    let ids = ids[first..].first_chunk::<TOKENS_PER_CHUNK>().unwrap_or_else(|| {
                        let padded = last_ids.insert([0; TOKENS_PER_CHUNK]);
                        padded[..ids.len() - first].copy_from_slice(&ids[first..]);
                        padded
                    });
                    state.process_chunk(
                        simd,
                        logits,
                        first as u32,
                        #[inline(always)]
                        |nth| ids[nth] as u32,
                    );
                } else {
                    state.process_chunk(
                        simd,
                        logits,
                        first as u32,
                        #[inline(always)]
                        |nth| (first as u32).wrapping_add(nth as u32),
                    );
                }
            }
        }
        state.best_contender.1
    }
}

/// How far a race has come.
struct RaceState {
    rule: SamplingRule,
    race: ExponentialRace,
    cutoff: u64,
    bounds: ScoreBounds,
    /// No lower logit can win.
    min_winning_logit: f32,
    score_threshold: f32,
    /// The least entry so far, and the place of its token. Columns with the same id can have the same entry.
    best_contender: (u64, u64),
}

impl RaceState {
    /// Goes on with the tokens from `first` on. `id_of` gives the id of the nth of them.
    #[inline(always)]
    fn process_chunk<S: Simd>(
        &mut self,
        simd: S,
        logits: &[f32; TOKENS_PER_CHUNK],
        first: u32,
        id_of: impl Fn(usize) -> u32 + Copy,
    ) {
        // The first chunk sets the bar.
        if first == 0 || self.has_contender(logits, id_of) {
            self.score_contenders(simd, logits, first, id_of);
        }
    }

    /// Whether any of these tokens contends. Nearly all of a race's time goes here.
    #[inline(always)]
    fn has_contender(&self, logits: &[f32; TOKENS_PER_CHUNK], id_of: impl Fn(usize) -> u32) -> bool {
        let Self { bounds, min_winning_logit, score_threshold, .. } = *self;
        // Behind a filter most chunks of a language model's logits have no survivor.
        if !logits.iter().fold(false, |any, &logit| any | (logit >= min_winning_logit)) {
            return false;
        }
        // The compiler drops the subtraction of an origin that it knows to be 0.
        match bounds.if_zero_origin() {
            Some(bounds) => any_reaches_threshold(bounds, (logits, id_of), score_threshold),
            None => any_reaches_threshold(bounds, (logits, id_of), score_threshold),
        }
    }

    /// Gives the contenders among these tokens their entries.
    #[inline(always)]
    fn score_contenders<S: Simd>(
        &mut self,
        simd: S,
        logits: &[f32; TOKENS_PER_CHUNK],
        first: u32,
        id_of: impl Fn(usize) -> u32,
    ) {
        let Self { rule, race, cutoff, bounds, min_winning_logit, .. } = *self;
        let heavy = chunk_bitmask(simd, logits, |logits| logits.simd_ge(min_winning_logit).to_bitmask());
        let (mut ceilings, mut of_heavy) = ([0.0; TOKENS_PER_CHUNK], [0.0; TOKENS_PER_CHUNK]);
        for nth in 0..TOKENS_PER_CHUNK {
            ceilings[nth] = bounds.upper_bound(logits[nth], id_of(nth));
            of_heavy[nth] = if logits[nth] >= min_winning_logit { ceilings[nth] } else { f32::NAN };
        }
        let reaching =
            |bar: f32| heavy & !chunk_bitmask(simd, &ceilings, |ceilings| ceilings.simd_lt(bar).to_bitmask());
        if reaching(self.score_threshold) == 0 {
            return;
        }
        // The highest ceiling goes first: behind it few tokens contend.
        let favourite = reaching(find_max_logit(&of_heavy)).trailing_zeros() % TOKENS_PER_CHUNK as u32;
        if rule.may_win(logits[favourite as usize], first + favourite, cutoff) {
            let floor = bounds.lower_bound(logits[favourite as usize], id_of(favourite as usize));
            self.score_threshold = if floor > self.score_threshold { floor } else { self.score_threshold };
        }
        let mut contenders = reaching(self.score_threshold);
        while contenders != 0 {
            let item = contenders.trailing_zeros();
            contenders &= contenders - 1;
            let (logit, token) = (logits[item as usize], first + item);
            if rule.may_win(logit, token, cutoff) {
                let entry = rule.race_entry(race, logit, id_of(item as usize));
                self.best_contender = self.best_contender.min((entry, SamplingRule::sort_key(logit, token)));
            }
        }
    }
}

/// Whether the ceiling of any of these tokens reaches the bar.
#[inline(always)]
fn any_reaches_threshold(
    bounds: ScoreBounds,
    (logits, id_of): (&[f32; TOKENS_PER_CHUNK], impl Fn(usize) -> u32),
    bar: f32,
) -> bool {
    let mut any = false;
    for (nth, &logit) in logits.iter().enumerate() {
        any |= ScoreBounds::reaches_threshold(bounds.upper_bound(logit, id_of(nth)), bar);
    }
    any
}

/// A bit for each number, which `of_vector` gives for 16 at a time.
#[inline(always)]
fn chunk_bitmask<S: Simd>(
    simd: S,
    numbers: &[f32; TOKENS_PER_CHUNK],
    of_vector: impl Fn(f32x16<S>) -> u64,
) -> u64 {
    let mut marks = 0;
    for (nth, numbers) in numbers.as_chunks::<16>().0.iter().enumerate() {
        marks |= of_vector(f32x16::from_slice(simd, numbers)) << (16 * nth);
    }
    marks
}
