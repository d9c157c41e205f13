//! The best tokens of rows in host memory. Each row gets as many as its own filters need.

use super::rule::RowRule;
use super::{Candidates, MOST_SORTED, SPEC};
use crate::args::{Argument, DeferredSequence};
use crate::call::{Call, Form};
use crate::cpu::{Sorted, Vocabulary, collected, filled};
use crate::env::Engine;
use crate::error::Error;
use crate::logit::Logit;
use crate::memory::HostMemory;
use crate::plan::Plan;
use crate::validate::HostShape;
use cluster_topk_abi::sampling::SamplingRule;
use core::ops::Range;

/// Whole rows of up to so many logits are sorted, many at a time.
const LONGEST_SORTED_ROW: usize = 12;

/// The best of so many `f32` is found by comparing them as they are, which is faster than a selection that
/// ranks them. Threads share a longer row.
const SCANNED_ROWS: Range<usize> = 8192..1 << 18;

/// The logits and the tokens of each row, the largest first.
pub(super) struct Best<K> {
    /// How many each row has, or would have if none were masked.
    counts: Vec<u32>,
    pitch: usize,
    logits: Vec<K>,
    tokens: Vec<i32>,
}

impl<K: Logit> Best<K> {
    /// Room for the candidates of rows of this `length` with these `rules`. A row whose candidates are faster
    /// to find by a search gets only the best, unless it `must_sort`.
    pub(super) fn new(rules: &[RowRule], length: usize, must_sort: bool) -> Result<Self, Error> {
        let count = |&RowRule { draw, k }: &RowRule| {
            let k = SamplingRule { best_logit: 0.0, ..draw }.candidate_count(k.into(), k) as usize;
            let is_many = k == length || k > MOST_SORTED.min((length / 16).max(1024));
            if is_many && k > LONGEST_SORTED_ROW && !must_sort { 1 } else { k as u32 }
        };
        let counts = collected(rules.iter().map(count))?;
        let pitch = counts.iter().copied().max().unwrap_or(0) as usize;
        let (logits, tokens) =
            (filled(K::IMPOSSIBLE, rules.len() * pitch)?, filled(-1, rules.len() * pitch)?);
        Ok(Self { counts, pitch, logits, tokens })
    }

    fn selection<'s>(&'s mut self, from: Candidates<'s, K, HostMemory>) -> Call<'s, 's, K, HostMemory> {
        let call = from.selection(self.pitch, &mut self.logits[..], &mut self.tokens[..]);
        if self.counts.iter().all(|&count| count as usize == self.pitch) {
            return call;
        }
        Call { k: DeferredSequence::new(&self.counts).bounds(0..=self.pitch).lower(), ..call }
    }

    pub(super) fn plan(
        mut self,
        engine: &impl Engine<HostMemory>,
        from: Candidates<'_, K, HostMemory>,
    ) -> Result<Plan, Error> {
        engine.plan(&self.selection(from.shortened()), &SPEC)
    }

    pub(super) fn selected(
        mut self,
        engine: &impl Engine<HostMemory>,
        from: Candidates<'_, K, HostMemory>,
        length: usize,
    ) -> Result<Self, Error> {
        if self.pitch != 1 || !SCANNED_ROWS.contains(&length) || size_of::<K>() < size_of::<f32>() {
            engine.run(self.selection(from.shortened()), &SPEC)?;
            return Ok(self);
        }
        HostShape::resolve(&self.selection(from.shortened()))?;
        let (cpu, rows) = (engine.cpu(), self.counts.len());
        cpu.share(
            &mut self.tokens,
            (rows * length) as u64,
            rows.div_ceil(4 * cpu.threads()),
            |first, tokens| {
                for (row, token) in (first..).zip(tokens) {
                    *token = from.row(row, length).best().map_or(-1, |token| token as i32);
                }
            },
        );
        for (row, (logit, &token)) in self.logits.iter_mut().zip(&self.tokens).enumerate() {
            if let Ok(token) = usize::try_from(token) {
                let Vocabulary { elements, stride, .. } = from.row(row, length);
                *logit = elements[token * stride];
            }
        }
        Ok(self)
    }

    /// The largest logit of a row, or −∞.
    pub(super) fn logit(&self, row: usize) -> f32 {
        self.logits.get(row * self.pitch).map_or(f32::NEG_INFINITY, |&best| best.into())
    }

    /// The [place](SamplingRule::place) of the best token of a row that has one.
    pub(super) fn place(&self, row: usize) -> u64 {
        SamplingRule::sort_key(self.logit(row), self.tokens[row * self.pitch] as u32)
    }

    /// The `k` first logits and tokens of a row, unless it has to be searched for them.
    pub(super) fn sorted(&self, row: usize, k: u32) -> Option<Sorted<'_, K>> {
        let places = row * self.pitch..row * self.pitch + k as usize;
        (k <= self.counts[row])
            .then(|| Sorted { logits: &self.logits[places.clone()], tokens: &self.tokens[places] })
    }

    /// About how many logits the rows make a draw read, if only those that are searched are read whole.
    pub(super) fn work(&self, rules: &[RowRule], length: usize) -> u64 {
        let of_row = |(&count, rule): (&u32, &RowRule)| {
            if count < rule.k && !rule.draw.is_greedy() { length as u64 } else { count.into() }
        };
        self.counts.iter().zip(rules).map(of_row).sum()
    }
}

impl<'i, K: Logit> Candidates<'i, K, HostMemory> {
    pub(super) fn shortened<'s>(self) -> Candidates<'s, K, HostMemory>
    where
        'i: 's,
    {
        Candidates { logits: self.logits.shortened(), mask: self.mask.map(|mask| mask.shortened()) }
    }

    /// Checks all `rows` and their rows of the mask. A selection skips the rows from which it selects nothing, so
    /// a job that reads those must call this.
    pub(super) fn check_every_row(self, rows: usize) -> Result<(), Error> {
        let (mut logits, mut tokens) = (filled(K::IMPOSSIBLE, rows)?, filled(-1, rows)?);
        HostShape::resolve(&self.shortened().selection(1, &mut logits[..], &mut tokens[..])).map(drop)
    }

    /// A row of this `length`. The selection has checked it, and its row of the mask.
    pub(super) fn row(&self, row: usize, length: usize) -> Vocabulary<'i, K> {
        let (logits, form, stride) = self.logits.lower();
        // An empty row may start beyond the end of the logits and of the mask.
        if length == 0 {
            return Vocabulary { elements: &[], stride, length, mask: None };
        }
        let Form::Rows { pitch, starts, .. } = form else { unreachable!("other forms have been refused") };
        let start = starts.and_then(|starts| starts.get(row)).unwrap_or(0) as usize;
        let elements = &logits[row * pitch.unwrap_or(length) + start * stride..];
        Vocabulary { elements, stride, length, mask: self.mask.and_then(|mask| mask.row(row)) }
    }
}
