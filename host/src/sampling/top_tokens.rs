//! The best tokens of rows in host memory. Each row gets as many as its own filters need.

use super::filter_settings::RowFilterSettings;
use super::{MAX_SORTED_CANDIDATES, MaskedLogits, SELECTION_SPEC};
use crate::args::{Argument, DeferredSequence};
use crate::call::{Call, SegmentLayout};
use crate::cpu::{HostLogitRow, SortedCandidates, try_collect_vec, try_filled_vec};
use crate::env::Engine;
use crate::error::Error;
use crate::logit::Logit;
use crate::memory::HostMemory;
use crate::plan::Plan;
use crate::validate::HostShape;
use cluster_topk_abi::sampling::SamplingRule;
use core::ops::Range;

/// Whole rows of up to so many logits are sorted, many at a time.
const MAX_ALWAYS_SORTED_K: usize = 12;

/// The best of so many `f32` is found by comparing them as they are, which is faster than a selection that
/// ranks them. Threads share a longer row.
const ARGMAX_SCAN_LENGTHS: Range<usize> = 8192..1 << 18;

/// The logits and the tokens of each row, the largest first.
pub(super) struct TopTokens<K> {
    /// How many each row has, or would have if none were masked.
    counts: Vec<u32>,
    pitch: usize,
    logits: Vec<K>,
    tokens: Vec<i32>,
}

impl<K: Logit> TopTokens<K> {
    /// Room for the candidates of rows of this `length` with these `rules`. A row whose candidates are faster
    /// to find by a search gets only the best, unless it `must_sort`.
    pub(super) fn new(rules: &[RowFilterSettings], length: usize, must_sort: bool) -> Result<Self, Error> {
        let count = |&RowFilterSettings { sampling_rule, k }: &RowFilterSettings| {
            let k = SamplingRule { best_logit: 0.0, ..sampling_rule }.candidate_count(k.into(), k) as usize;
            let is_many = k == length || k > MAX_SORTED_CANDIDATES.min((length / 16).max(1024));
            if is_many && k > MAX_ALWAYS_SORTED_K && !must_sort { 1 } else { k as u32 }
        };
        let counts = try_collect_vec(rules.iter().map(count))?;
        let pitch = counts.iter().copied().max().unwrap_or(0) as usize;
        let (logits, tokens) = (
            try_filled_vec(K::NEG_INFINITY_LOGIT, rules.len() * pitch)?,
            try_filled_vec(-1, rules.len() * pitch)?,
        );
        Ok(Self { counts, pitch, logits, tokens })
    }

    fn selection_call<'s>(
        &'s mut self,
        from: MaskedLogits<'s, K, HostMemory>,
    ) -> Call<'s, 's, K, HostMemory> {
        let call = from.selection_call(self.pitch, &mut self.logits[..], &mut self.tokens[..]);
        if self.counts.iter().all(|&count| count as usize == self.pitch) {
            return call;
        }
        Call { k: DeferredSequence::new(&self.counts).bounds(0..=self.pitch).lower(), ..call }
    }

    pub(super) fn plan(
        mut self,
        engine: &impl Engine<HostMemory>,
        from: MaskedLogits<'_, K, HostMemory>,
    ) -> Result<Plan, Error> {
        engine.plan(&self.selection_call(from.shorten_lifetime()), &SELECTION_SPEC)
    }

    pub(super) fn run_selection(
        mut self,
        engine: &impl Engine<HostMemory>,
        from: MaskedLogits<'_, K, HostMemory>,
        length: usize,
    ) -> Result<Self, Error> {
        if self.pitch != 1 || !ARGMAX_SCAN_LENGTHS.contains(&length) || size_of::<K>() < size_of::<f32>() {
            engine.run(self.selection_call(from.shorten_lifetime()), &SELECTION_SPEC)?;
            return Ok(self);
        }
        HostShape::resolve(&self.selection_call(from.shorten_lifetime()))?;
        let (cpu, rows) = (engine.cpu_engine(), self.counts.len());
        cpu.for_each_part(
            &mut self.tokens,
            (rows * length) as u64,
            rows.div_ceil(4 * cpu.threads()),
            |first, tokens| {
                for (row, token) in (first..).zip(tokens) {
                    *token = from.row(row, length).best_token().map_or(-1, |token| token as i32);
                }
            },
        );
        for (row, (logit, &token)) in self.logits.iter_mut().zip(&self.tokens).enumerate() {
            if let Ok(token) = usize::try_from(token) {
                let HostLogitRow { elements, stride, .. } = from.row(row, length);
                *logit = elements[token * stride];
            }
        }
        Ok(self)
    }

    /// The largest logit of a row, or −∞.
    pub(super) fn best_logit(&self, row: usize) -> f32 {
        self.logits.get(row * self.pitch).map_or(f32::NEG_INFINITY, |&best| best.into())
    }

    /// The [place](SamplingRule::best_sort_key) of the best token of a row that has one.
    pub(super) fn best_sort_key(&self, row: usize) -> u64 {
        SamplingRule::sort_key(self.best_logit(row), self.tokens[row * self.pitch] as u32)
    }

    /// The `k` first logits and tokens of a row, unless it has to be searched for them.
    pub(super) fn sorted_candidates(&self, row: usize, k: u32) -> Option<SortedCandidates<'_, K>> {
        let places = row * self.pitch..row * self.pitch + k as usize;
        (k <= self.counts[row])
            .then(|| SortedCandidates { logits: &self.logits[places.clone()], tokens: &self.tokens[places] })
    }

    /// About how many logits the rows make a draw read, if only those that are searched are read whole.
    pub(super) fn estimate_logits_read(&self, rules: &[RowFilterSettings], length: usize) -> u64 {
        let of_row = |(&count, rule): (&u32, &RowFilterSettings)| {
            if count < rule.k && !rule.sampling_rule.is_greedy() { length as u64 } else { count.into() }
        };
        self.counts.iter().zip(rules).map(of_row).sum()
    }
}

impl<'i, K: Logit> MaskedLogits<'i, K, HostMemory> {
    pub(super) fn shorten_lifetime<'s>(self) -> MaskedLogits<'s, K, HostMemory>
    where
        'i: 's,
    {
        MaskedLogits {
            logits: self.logits.shorten_lifetime(),
            mask: self.mask.map(|mask| mask.shorten_lifetime()),
        }
    }

    /// Checks all `rows` and their rows of the mask. A selection skips the rows from which it selects nothing, so
    /// a job that reads those must call this.
    pub(super) fn check_every_row(self, rows: usize) -> Result<(), Error> {
        let (mut logits, mut tokens) =
            (try_filled_vec(K::NEG_INFINITY_LOGIT, rows)?, try_filled_vec(-1, rows)?);
        HostShape::resolve(&self.shorten_lifetime().selection_call(1, &mut logits[..], &mut tokens[..]))
            .map(drop)
    }

    /// A row of this `length`. The selection has checked it, and its row of the mask.
    pub(super) fn row(&self, row: usize, length: usize) -> HostLogitRow<'i, K> {
        let (logits, form, stride) = self.logits.lower();
        // An empty row may start beyond the end of the logits and of the mask.
        if length == 0 {
            return HostLogitRow { elements: &[], stride, length, mask: None };
        }
        let SegmentLayout::Rows { pitch, starts, .. } = form else {
            unreachable!("other forms have been refused")
        };
        let start = starts.and_then(|starts| starts.get(row)).unwrap_or(0) as usize;
        let elements = &logits[row * pitch.unwrap_or(length) + start * stride..];
        HostLogitRow {
            elements,
            stride,
            length,
            mask: self.mask.and_then(|mask| mask.words_for_segment(row)),
        }
    }
}
