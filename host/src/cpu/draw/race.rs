//! The [race](ScoreBounds) among the unsorted survivors of a row, in one pass. Few of them get a score.

use super::{BLOCK, Vocabulary};
use crate::cpu::runtime::simd::{Simd, Vectorized, dispatch};
use crate::logit::{Logit, largest};
use cluster_topk_abi::sampling::{ExponentialRace, SamplingRule, ScoreBounds};
use fearless_simd::{SimdBase, SimdMask, f32x16};

/// The tokens whose ceilings are computed at once. Each has a bit of a `u64`.
const CHUNK: usize = 64;

/// The race of a row, and the checked ids of its columns if it has any.
#[derive(Clone, Copy)]
pub(crate) struct RowRace<'a> {
    pub(crate) race: ExponentialRace,
    pub(crate) ids: Option<&'a [i64]>,
}

impl RowRace<'_> {
    /// The id of a token, before the offset is added.
    #[inline(always)]
    pub(crate) fn id(self, token: u32) -> u32 {
        self.ids.map_or(token, |ids| ids[token as usize] as u32)
    }
}

impl<K: Logit> Vocabulary<'_, K> {
    /// The place of the token that wins, if the survivors end at the place `last`. The best token has the logit
    /// that `rule` says.
    pub(super) fn winner(self, rule: SamplingRule, RowRace { race, ids }: RowRace<'_>, last: u64) -> u64 {
        let (bounds, least) = (ScoreBounds::new(race, rule), rule.min_winning_logit(last));
        let leader = (ExponentialRace::NO_ENTRY, u64::MAX);
        let standing = Standing { rule, race, last, bounds, least, bar: f32::NEG_INFINITY, leader };
        dispatch(Pass { row: self, ids, standing })
    }
}

struct Pass<'a, K> {
    row: Vocabulary<'a, K>,
    ids: Option<&'a [i64]>,
    standing: Standing,
}

impl<K: Logit> Vectorized for Pass<'_, K> {
    type Output = u64;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> u64 {
        let (Self { row, ids, mut standing }, mut room) = (self, [0.0; BLOCK]);
        for first in (0..row.length).step_by(BLOCK) {
            let (chunks, rest) = row.block(first, &mut room).as_chunks::<CHUNK>();
            let mut padded = None;
            if !rest.is_empty() {
                padded.insert([f32::NEG_INFINITY; CHUNK])[..rest.len()].copy_from_slice(rest);
            }
            for (nth, logits) in chunks.iter().chain(&padded).enumerate() {
                let first = first + nth * CHUNK;
                if let Some(ids) = ids {
                    let mut last_ids = None;
                    let ids = ids[first..].first_chunk::<CHUNK>().unwrap_or_else(|| {
                        let padded = last_ids.insert([0; CHUNK]);
                        padded[..ids.len() - first].copy_from_slice(&ids[first..]);
                        padded
                    });
                    standing.go_on(
                        simd,
                        logits,
                        first as u32,
                        #[inline(always)]
                        |nth| ids[nth] as u32,
                    );
                } else {
                    standing.go_on(
                        simd,
                        logits,
                        first as u32,
                        #[inline(always)]
                        |nth| (first as u32).wrapping_add(nth as u32),
                    );
                }
            }
        }
        standing.leader.1
    }
}

/// How far a race has come.
struct Standing {
    rule: SamplingRule,
    race: ExponentialRace,
    last: u64,
    bounds: ScoreBounds,
    /// No lower logit can win.
    least: f32,
    bar: f32,
    /// The least entry so far, and the place of its token. Columns with the same id can have the same entry.
    leader: (u64, u64),
}

impl Standing {
    /// Goes on with the tokens from `first` on. `id_of` gives the id of the nth of them.
    #[inline(always)]
    fn go_on<S: Simd>(
        &mut self,
        simd: S,
        logits: &[f32; CHUNK],
        first: u32,
        id_of: impl Fn(usize) -> u32 + Copy,
    ) {
        // The first chunk sets the bar.
        if first == 0 || self.is_challenged(logits, id_of) {
            self.meet(simd, logits, first, id_of);
        }
    }

    /// Whether any of these tokens contends. Nearly all of a race's time goes here.
    #[inline(always)]
    fn is_challenged(&self, logits: &[f32; CHUNK], id_of: impl Fn(usize) -> u32) -> bool {
        let Self { bounds, least, bar, .. } = *self;
        // Behind a filter most chunks of a language model's logits have no survivor.
        if !logits.iter().fold(false, |any, &logit| any | (logit >= least)) {
            return false;
        }
        // The compiler drops the subtraction of an origin that it knows to be 0.
        match bounds.if_zero_origin() {
            Some(bounds) => any_reaches(bounds, (logits, id_of), bar),
            None => any_reaches(bounds, (logits, id_of), bar),
        }
    }

    /// Gives the contenders among these tokens their entries.
    #[inline(always)]
    fn meet<S: Simd>(&mut self, simd: S, logits: &[f32; CHUNK], first: u32, id_of: impl Fn(usize) -> u32) {
        let Self { rule, race, last, bounds, least, .. } = *self;
        let heavy = marks(simd, logits, |logits| logits.simd_ge(least).to_bitmask());
        let (mut ceilings, mut of_heavy) = ([0.0; CHUNK], [0.0; CHUNK]);
        for nth in 0..CHUNK {
            ceilings[nth] = bounds.upper_bound(logits[nth], id_of(nth));
            of_heavy[nth] = if logits[nth] >= least { ceilings[nth] } else { f32::NAN };
        }
        let reaching =
            |bar: f32| heavy & !marks(simd, &ceilings, |ceilings| ceilings.simd_lt(bar).to_bitmask());
        if reaching(self.bar) == 0 {
            return;
        }
        // The highest ceiling goes first: behind it few tokens contend.
        let favourite = reaching(largest(&of_heavy)).trailing_zeros() % CHUNK as u32;
        if rule.may_win(logits[favourite as usize], first + favourite, last) {
            let floor = bounds.lower_bound(logits[favourite as usize], id_of(favourite as usize));
            self.bar = if floor > self.bar { floor } else { self.bar };
        }
        let mut contenders = reaching(self.bar);
        while contenders != 0 {
            let item = contenders.trailing_zeros();
            contenders &= contenders - 1;
            let (logit, token) = (logits[item as usize], first + item);
            if rule.may_win(logit, token, last) {
                let entry = rule.race_entry(race, logit, id_of(item as usize));
                self.leader = self.leader.min((entry, SamplingRule::sort_key(logit, token)));
            }
        }
    }
}

/// Whether the ceiling of any of these tokens reaches the bar.
#[inline(always)]
fn any_reaches(
    bounds: ScoreBounds,
    (logits, id_of): (&[f32; CHUNK], impl Fn(usize) -> u32),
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
fn marks<S: Simd>(simd: S, numbers: &[f32; CHUNK], of_vector: impl Fn(f32x16<S>) -> u64) -> u64 {
    let mut marks = 0;
    for (nth, numbers) in numbers.as_chunks::<16>().0.iter().enumerate() {
        marks |= of_vector(f32x16::from_slice(simd, numbers)) << (16 * nth);
    }
    marks
}
