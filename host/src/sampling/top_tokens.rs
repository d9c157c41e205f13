//! Selects the best tokens of each row in host memory, which is the first step of sampling and of filtering.
//!
//! A row is handled in one of [two ways](super#sorting-or-searching). A *sorted* row gets all of its top-k
//! candidates here. A *searched* row gets only its best token, and the caller then finds the survivors in a
//! few passes over the whole row.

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

/// Up to this many candidates are sorted even if they are the whole row, because the CPU engine sorts such
/// short rows in batches.
const MAX_ALWAYS_SORTED_K: usize = 12;

/// The row lengths for which the largest `f32` logit is found by a plain scan. The scan compares floats
/// directly, which is faster than a selection at these lengths. Shorter and longer rows use a selection,
/// which can split a long row among threads.
const ARGMAX_SCAN_LENGTHS: Range<usize> = 8192..1 << 18;

/// The best logits of each row and their tokens, in descending order.
pub(super) struct TopTokens<K> {
    /// The number of tokens that are requested for each row. A mask may leave fewer, and the rest is padding.
    counts: Vec<u32>,
    /// The row stride of `logits` and `tokens`, which is the largest count.
    pitch: usize,
    logits: Vec<K>,
    tokens: Vec<i32>,
}

impl<K: Logit> TopTokens<K> {
    /// Allocates the buffers for rows of `length` logits, with one entry of `settings` per row.
    ///
    /// If a row has so many candidates that searching it is faster than sorting them, only its best token is
    /// selected. `must_sort` turns this off.
    pub(super) fn new(settings: &[RowFilterSettings], length: usize, must_sort: bool) -> Result<Self, Error> {
        let token_count = |&RowFilterSettings { sampling_rule, k }: &RowFilterSettings| {
            // `candidate_count` uses the best logit only to return 0 for a row without a token. The best
            // logit is not known yet, so pass a finite one, which assumes that the row has a token.
            let k = SamplingRule { best_logit: 0.0, ..sampling_rule }.candidate_count(k.into(), k) as usize;
            // Search if top-k is disabled, so that `k` equals `length`, or if `k` exceeds a limit. The limit
            // is a sixteenth of the row, clamped to the range from 1,024 to `MAX_SORTED_CANDIDATES`.
            let prefers_search = k == length || k > MAX_SORTED_CANDIDATES.min((length / 16).max(1024));
            if prefers_search && k > MAX_ALWAYS_SORTED_K && !must_sort { 1 } else { k as u32 }
        };
        let counts = try_collect_vec(settings.iter().map(token_count))?;
        let pitch = counts.iter().copied().max().unwrap_or(0) as usize;
        let logits = try_filled_vec(K::NEG_INFINITY_LOGIT, settings.len() * pitch)?;
        let tokens = try_filled_vec(-1, settings.len() * pitch)?;
        Ok(Self { counts, pitch, logits, tokens })
    }

    /// Returns the selection that fills the buffers. It has a per-row `k` only if the counts differ.
    fn selection_call<'s>(
        &'s mut self,
        input: MaskedLogits<'s, K, HostMemory>,
    ) -> Call<'s, 's, K, HostMemory> {
        let call = input.selection_call(self.pitch, &mut self.logits[..], &mut self.tokens[..]);
        if self.counts.iter().all(|&count| count as usize == self.pitch) {
            return call;
        }
        Call { k: DeferredSequence::new(&self.counts).bounds(0..=self.pitch).lower(), ..call }
    }

    /// Returns the plan of the selection that fills the buffers.
    pub(super) fn plan(
        mut self,
        engine: &impl Engine<HostMemory>,
        input: MaskedLogits<'_, K, HostMemory>,
    ) -> Result<Plan, Error> {
        engine.plan(&self.selection_call(input.shorten_lifetime()), &SELECTION_SPEC)
    }

    /// Fills the buffers with the best tokens of each row of `input`.
    pub(super) fn run_selection(
        mut self,
        engine: &impl Engine<HostMemory>,
        input: MaskedLogits<'_, K, HostMemory>,
        length: usize,
    ) -> Result<Self, Error> {
        if self.pitch != 1 || !ARGMAX_SCAN_LENGTHS.contains(&length) || size_of::<K>() < size_of::<f32>() {
            engine.run(self.selection_call(input.shorten_lifetime()), &SELECTION_SPEC)?;
            return Ok(self);
        }
        // The logits are `f32`, and every row needs at most its best token, so scan for it. No selection
        // runs, so the selection's arguments must be validated here.
        HostShape::resolve(&self.selection_call(input.shorten_lifetime()))?;
        let (cpu, rows) = (engine.cpu_engine(), self.counts.len());
        let rows_per_task = rows.div_ceil(cpu.task_count());
        cpu.for_each_part(&mut self.tokens, (rows * length) as u64, rows_per_task, |first_row, tokens| {
            for (row, token) in (first_row..).zip(tokens) {
                *token = input.row(row, length).best_token().map_or(-1, |token| token as i32);
            }
        });
        for (row, (logit, &token)) in self.logits.iter_mut().zip(&self.tokens).enumerate() {
            if let Ok(token) = usize::try_from(token) {
                let HostLogitRow { elements, stride, .. } = input.row(row, length);
                *logit = elements[token * stride];
            }
        }
        Ok(self)
    }

    /// Returns the largest logit of `row`, or −∞ if the row has no token.
    pub(super) fn best_logit(&self, row: usize) -> f32 {
        self.logits.get(row * self.pitch).map_or(f32::NEG_INFINITY, |&best| best.into())
    }

    /// Returns the [sort key](SamplingRule::sort_key) of the best token of `row`, which must have a token.
    pub(super) fn best_sort_key(&self, row: usize) -> u64 {
        SamplingRule::sort_key(self.best_logit(row), self.tokens[row * self.pitch] as u32)
    }

    /// Returns the `k` best logits and tokens of `row`. Returns `None` if fewer than `k` were selected for
    /// this row, in which case the caller must search the whole row.
    pub(super) fn sorted_candidates(&self, row: usize, k: u32) -> Option<SortedCandidates<'_, K>> {
        let slots = row * self.pitch..row * self.pitch + k as usize;
        (k <= self.counts[row])
            .then(|| SortedCandidates { logits: &self.logits[slots.clone()], tokens: &self.tokens[slots] })
    }

    /// Estimates how many logits the sampler reads: the whole row if it is searched, and otherwise only its
    /// sorted candidates.
    pub(super) fn estimate_logits_read(&self, settings: &[RowFilterSettings], length: usize) -> u64 {
        let logits_read = |(&count, row): (&u32, &RowFilterSettings)| {
            let is_searched = count < row.k && !row.sampling_rule.is_greedy();
            if is_searched { length as u64 } else { count.into() }
        };
        self.counts.iter().zip(settings).map(logits_read).sum()
    }
}

impl<'i, K: Logit> MaskedLogits<'i, K, HostMemory> {
    /// Returns the logits and mask with a shorter lifetime. See
    /// [`LoweredArg::shorten_lifetime`](crate::args::LoweredArg::shorten_lifetime) for why this is needed.
    pub(super) fn shorten_lifetime<'s>(self) -> MaskedLogits<'s, K, HostMemory>
    where
        'i: 's,
    {
        MaskedLogits {
            logits: self.logits.shorten_lifetime(),
            mask: self.mask.map(|mask| mask.shorten_lifetime()),
        }
    }

    /// Validates every row of the logits and of the mask. A selection does not validate the rows from which
    /// it selects nothing, so call this before reading such rows.
    pub(super) fn check_every_row(self, rows: usize) -> Result<(), Error> {
        let mut logits = try_filled_vec(K::NEG_INFINITY_LOGIT, rows)?;
        let mut tokens = try_filled_vec(-1, rows)?;
        // Resolving a selection of one token per row validates all rows, without running the selection.
        HostShape::resolve(&self.shorten_lifetime().selection_call(1, &mut logits[..], &mut tokens[..]))
            .map(drop)
    }

    /// Returns one row of logits with its row of the mask. Both must have been validated, either by a
    /// selection or by [`check_every_row`](Self::check_every_row).
    #[inline(always)]
    pub(super) fn row(&self, row: usize, length: usize) -> HostLogitRow<'i, K> {
        let (logits, layout, stride) = self.logits.lower();
        // An empty row may start beyond the end of the logits and of the mask.
        if length == 0 {
            return HostLogitRow { elements: &[], stride, length, mask: None };
        }
        let SegmentLayout::Rows { pitch, starts, .. } = layout else {
            unreachable!("validation rejects every layout except rows")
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
