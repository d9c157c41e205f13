//! What is kept of the keys that reach a bound.

use super::sort::sort_descending;
use crate::cpu::io::output::RowWriter;
use crate::cpu::rules::{PreferredTies, SelectionRules};
use crate::cpu::runtime::scratch::{IndexedCandidate, KeyOnlyCandidate, RankWithScratch, SelectionScratch};
use crate::cpu::runtime::workers::SegmentWorkers;
use crate::key::Key;

/// What is kept of a key that may be selected. Compares as keys are preferred.
pub(crate) trait SegmentCandidate<R: RankWithScratch>: Copy + Ord + Send + Sync {
    fn new(rules: SelectionRules, rank: R, index: usize) -> Self;
    fn rank(self) -> R;
    /// Changes the order from that of the selection to that of the output.
    fn prepare_output_order(candidates: &mut [Self], rules: SelectionRules);
    fn write<K: Key<Ordered = R>>(
        self,
        rules: SelectionRules,
        offset: usize,
        sink: &mut RowWriter<'_, '_, K>,
    );
    fn scratch_buffer(scratch: &mut SelectionScratch<R>) -> &mut Vec<Self>;
}

/// The most candidates that are sorted for `wanted` items. If there are more, the surplus is dropped first.
pub(crate) const fn max_sorted_candidates(wanted: usize) -> usize {
    wanted + wanted / 4
}

/// Writes the `wanted` best candidates. There are at least so many.
pub(super) fn write_best<K: Key<Ordered: RankWithScratch>, W: SegmentCandidate<K::Ordered>>(
    candidates: &mut Vec<W>,
    wanted: usize,
    rules: SelectionRules,
    workers: SegmentWorkers,
    sink: &mut RowWriter<'_, '_, K>,
) {
    if candidates.len() > wanted && (!rules.sorts_by_key || candidates.len() > max_sorted_candidates(wanted))
    {
        candidates.select_nth_unstable_by(wanted, |a, b| b.cmp(a));
        candidates.truncate(wanted);
    }
    if rules.sorts_by_key {
        if candidates.len() > wanted {
            sort_descending(candidates, workers);
            candidates.truncate(wanted);
        }
        W::prepare_output_order(candidates, rules);
        sort_descending(candidates, workers);
    }
    candidates.iter().enumerate().for_each(|(offset, candidate)| candidate.write(rules, offset, sink));
}

impl<R: RankWithScratch> SegmentCandidate<R> for KeyOnlyCandidate<R> {
    #[inline(always)]
    fn new(_rules: SelectionRules, rank: R, _index: usize) -> Self {
        Self(rank)
    }
    #[inline(always)]
    fn rank(self) -> R {
        self.0
    }
    fn prepare_output_order(_candidates: &mut [Self], _rules: SelectionRules) {}
    #[inline(always)]
    fn write<K: Key<Ordered = R>>(
        self,
        _rules: SelectionRules,
        offset: usize,
        sink: &mut RowWriter<'_, '_, K>,
    ) {
        sink.write_from_rank(offset, self.0);
    }
    fn scratch_buffer(scratch: &mut SelectionScratch<R>) -> &mut Vec<Self> {
        &mut scratch.key_only_candidates
    }
}

impl<R: RankWithScratch> SegmentCandidate<R> for IndexedCandidate<R> {
    #[inline(always)]
    fn new(rules: SelectionRules, rank: R, index: usize) -> Self {
        let index = index as u32;
        Self(rank.pack_with_index(match rules.ties {
            PreferredTies::First => !index,
            PreferredTies::Last => index,
        }))
    }
    #[inline(always)]
    fn rank(self) -> R {
        R::unpack_rank(self.0)
    }
    fn prepare_output_order(candidates: &mut [Self], rules: SelectionRules) {
        if rules.ties == PreferredTies::Last {
            // Selected by the larger index, but written by the smaller.
            candidates.iter_mut().for_each(|candidate| candidate.0 = R::flip_index(candidate.0));
        }
    }
    #[inline(always)]
    fn write<K: Key<Ordered = R>>(
        self,
        rules: SelectionRules,
        offset: usize,
        sink: &mut RowWriter<'_, '_, K>,
    ) {
        let index = R::unpack_index(self.0);
        let inverted = rules.sorts_by_key || rules.ties == PreferredTies::First;
        sink.write_item(offset, (if inverted { !index } else { index }) as usize);
    }
    fn scratch_buffer(scratch: &mut SelectionScratch<R>) -> &mut Vec<Self> {
        &mut scratch.indexed_candidates
    }
}
