//! Filtering logits in host memory.

use super::{Filtering, Rows, Shape};
use crate::cpu::{Vocabulary, filled, keep_survivors, replace_masked};
use crate::env::{Engine, Env};
use crate::error::Error;
use crate::job::job;
use crate::logit::Logit;
use crate::memory::HostMemory;
use crate::plan::Plan;
use crate::sampling::{Candidates, MOST_SORTED, SPEC};
use crate::segments::Segments;
use cluster_topk_abi::logits::{descending, is_possible};
use cluster_topk_abi::params::{DrawRule, FilterRule, Mass};
use std::sync::OnceLock;

job!(['o, K: Logit, E: Engine<HostMemory>, R, A, D, B] Filtering<'_, 'o, K, HostMemory>: 'o, HostMemory, Env<E, R, A, D, B>);

/// Evaluates `$body` with the `$candidates` of a filtering. Those in place borrow it for a shorter time, and
/// so have another type.
macro_rules! with_candidates {
    ($filtering:expr, $shape:expr, $candidates:ident => $body:expr) => {
        match $filtering.logits {
            Rows::Apart(logits) => {
                let $candidates = Candidates { logits, mask: $filtering.mask };
                $body
            }
            Rows::InPlace([rows, length]) => {
                let logits = Segments::rows(&*$filtering.out, rows, length).pitch($shape.pitch).unbounded();
                let $candidates = Candidates { logits, mask: $filtering.mask.map(|mask| mask.shortened()) };
                $body
            }
        }
    };
}

impl<K: Logit> Filtering<'_, '_, K, HostMemory> {
    /// The [plan](crate::Request::plan) of the selection of the candidates, or of the best one where they are
    /// not sorted.
    ///
    /// # Errors
    ///
    /// Those of `run`.
    pub fn plan<E: Engine<HostMemory>, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<Plan, Error> {
        let shape = self.checked()?;
        let sorted = sorted(&self.rule.ks(shape.rows, shape.max_k)?);
        let (mut logits, mut tokens) =
            (filled(K::zeroed(), shape.rows * sorted)?, filled(0, shape.rows * sorted)?);
        with_candidates!(self, shape, all => env.engine.plan(&all.selection(sorted, &mut logits, &mut tokens), &SPEC))
    }

    /// Selects on the engine of `env`, and filters on the CPU.
    ///
    /// # Errors
    ///
    /// Those of [`Sampling::run`](crate::sampling::Sampling::run), and [`Error::PitchTooSmall`]. Nothing is
    /// written then.
    pub fn run<E: Engine<HostMemory>, R, A, D, B>(self, env: &Env<E, R, A, D, B>) -> Result<(), Error> {
        let shape @ Shape { rows, length, pitch, written, .. } = self.checked()?;
        let ends = with_candidates!(self, shape, all => self.last_places(&env.engine, all, shape))?;
        if written == 0 {
            return Ok(());
        }
        let (cpu, logits) = (env.engine.cpu(), self.logits);
        let mask = self.mask;
        let mut outs = Vec::from_iter(self.out[..written].chunks_mut(pitch).map(|out| &mut out[..length]));
        cpu.share(&mut outs, (rows * length) as u64, rows.div_ceil(4 * cpu.threads()), |first, outs| {
            for (row, out) in (first..).zip(outs) {
                if let Rows::Apart(logits) = logits {
                    match (Candidates { logits, mask: None }).row(row, length) {
                        (from, 1) => out.copy_from_slice(&from[..length]),
                        (from, stride) => {
                            out.iter_mut().zip(from.iter().step_by(stride)).for_each(|(to, from)| *to = *from)
                        }
                    }
                }
                let (rule, last) = ends[row];
                // The row of the mask has been checked only if there are candidates.
                if let Some(words) = mask.filter(|_| rule.k > 0).and_then(|mask| mask.row(row)) {
                    replace_masked(out, words, K::IMPOSSIBLE);
                }
                keep_survivors(out, rule, last);
            }
        });
        Ok(())
    }

    /// The rule of each row, and the place of its last survivor.
    fn last_places(
        &self,
        engine: &impl Engine<HostMemory>,
        all: Candidates<'_, K, HostMemory>,
        Shape { rows, length, max_k, .. }: Shape,
    ) -> Result<Vec<(FilterRule, u64)>, Error> {
        let ks = self.rule.ks(rows, max_k)?;
        let (sorted, needs_vocabulary) = (sorted(&ks), self.rule.needs_vocabulary());
        let (mut logits, mut tokens) = (filled(K::IMPOSSIBLE, rows * sorted)?, filled(-1, rows * sorted)?);
        engine.run(all.selection(sorted, &mut logits, &mut tokens), &SPEC)?;
        let begun = |(row, &k): (usize, &usize)| {
            let draw = self.rule.of_row(row, &logits[row * sorted..][..sorted]);
            (FilterRule::of(draw, k as i64, max_k as u32, self.keeps_ties), FilterRule::NO_TOKEN)
        };
        let (mut ends, cpu, refused) =
            (Vec::from_iter(ks.iter().enumerate().map(begun)), engine.cpu(), OnceLock::new());
        cpu.share(&mut ends, (rows * length) as u64, rows.div_ceil(4 * cpu.threads()), |first, ends| {
            let mut whole = None;
            let mut search = |row: usize, rule: FilterRule| {
                let k = rule.k as usize;
                let mask = all.mask.and_then(|mask| mask.row(row));
                let among_sorted = |vocabulary| {
                    let candidates = logits[row * sorted..][..k].iter().zip(&tokens[row * sorted..]);
                    among_sorted((rule, vocabulary), candidates, all.row(row, length), mask, length)
                };
                let weighs_vocabulary = needs_vocabulary && rule.draw.top_p < 1.0;
                if k <= sorted && !weighs_vocabulary {
                    return Ok(among_sorted(None));
                }
                let whole = match &mut whole {
                    Some(whole) => whole,
                    none => none.insert(Vocabulary::new(length)?),
                };
                whole.load(all.row(row, length));
                if let Some(words) = mask {
                    whole.leave_out_masked(words);
                }
                let vocabulary = weighs_vocabulary.then(|| whole.units(rule.draw, None));
                Ok(if k <= sorted { among_sorted(vocabulary) } else { whole.last_place(rule, vocabulary) })
            };
            for (row, (rule, last)) in (first..).zip(ends) {
                match rule.evident(length as u32).map_or_else(|| search(row, *rule), Ok) {
                    Ok(place) => *last = place,
                    Err(error) => return drop(refused.set(error)),
                }
            }
        });
        refused.into_inner().map_or(Ok(ends), Err)
    }
}

/// How many candidates of each row are selected. A row with more needs only the best.
fn sorted(ks: &[usize]) -> usize {
    ks.iter().map(|&k| if k <= MOST_SORTED { k } else { 1 }).max().unwrap_or(0)
}

/// The last place of a row whose `k` best logits and tokens are known. The best is possible. Top-p is a
/// share of the units of the `vocabulary`, if they are given.
fn among_sorted<'c, K: Logit>(
    (rule, vocabulary): (FilterRule, Option<Mass>),
    candidates: impl Iterator<Item = (&'c K, &'c i32)>,
    (row, stride): (&[K], usize),
    mask: Option<&[u32]>,
    length: usize,
) -> u64 {
    let candidates = candidates.map(|(&logit, &token)| (logit.into(), token as u32));
    let possible = candidates.take_while(|&(logit, _)| is_possible(logit));
    let mut places = Vec::from_iter(possible.map(|(logit, token)| DrawRule::place(logit, token)));
    let kth = places.last().copied().unwrap_or(FilterRule::NO_TOKEN);
    let last_candidate = if rule.keeps_ties { FilterRule::behind_ties(kth) } else { kth };
    if rule.draw.top_p >= 1.0 {
        return last_candidate;
    }
    if rule.keeps_ties {
        let behind = (0..length as u32).zip(row.iter().step_by(stride)).skip(kth as u32 as usize + 1);
        let is_allowed =
            |token: u32| mask.is_none_or(|words| words[token as usize / 32] >> (token % 32) & 1 == 1);
        let ties = behind
            .filter(|&(token, &logit)| u64::from(descending(logit.into())) == kth >> 32 && is_allowed(token));
        places.extend(ties.map(|(token, &logit)| DrawRule::place(logit.into(), token)));
    }
    let units = |&place: &u64| Mass::of(rule.units_at(place));
    let total = vocabulary.unwrap_or_else(|| places.iter().map(units).fold(Mass::default(), Mass::and));
    let limit = rule.draw.nucleus(total);
    let mut through = Mass::default();
    let completes = |place: &u64| {
        through = through.and(units(place));
        through.exceeds(limit)
    };
    places.into_iter().find(completes).unwrap_or(last_candidate)
}
