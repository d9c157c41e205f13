//! The two representations of a candidate, with and without its index, and the final selection among the
//! candidates.

use super::sort::sort_descending;
use crate::cpu::io::output::RowWriter;
use crate::cpu::rules::{PreferredTies, SelectionRules};
use crate::cpu::runtime::scratch::{IndexedCandidate, KeyOnlyCandidate, RankWithScratch, SelectionScratch};
use crate::cpu::runtime::workers::SegmentWorkers;
use crate::key::Key;

/// A key that has passed the bound. Candidates are ordered so that the one to select first compares as
/// larger: by rank, and then by the tie-break if they have an index.
pub(crate) trait SegmentCandidate<R: RankWithScratch>: Copy + Ord + Send + Sync {
    fn new(rules: SelectionRules, rank: R, index: usize) -> Self;
    fn rank(self) -> R;
    /// Re-encodes the candidates so that sorting them in descending order gives the order of a sorted output.
    fn prepare_output_order(candidates: &mut [Self], rules: SelectionRules);
    /// Writes this candidate to `slot` of the output row. If the output is sorted by key,
    /// [`prepare_output_order`](Self::prepare_output_order) must have been called first.
    fn write<K: Key<Ordered = R>>(
        self,
        rules: SelectionRules,
        slot: usize,
        writer: &mut RowWriter<'_, '_, K>,
    );
    /// Returns the buffer of `scratch` that holds this type of candidate.
    fn scratch_buffer(scratch: &mut SelectionScratch<R>) -> &mut Vec<Self>;
}

/// Returns the maximum number of candidates that are sorted in order to output `k` items. If there are more,
/// all but the `k` best are dropped before the sort.
pub(crate) const fn max_sorted_candidates(k: usize) -> usize {
    k + k / 4
}

/// Writes the `k` best candidates to the output row, sorted only if `rules.sorts_by_key` is set. There must
/// be at least `k` candidates.
pub(super) fn write_best<K: Key<Ordered: RankWithScratch>, W: SegmentCandidate<K::Ordered>>(
    candidates: &mut Vec<W>,
    k: usize,
    rules: SelectionRules,
    workers: SegmentWorkers,
    writer: &mut RowWriter<'_, '_, K>,
) {
    if candidates.len() > k && (!rules.sorts_by_key || candidates.len() > max_sorted_candidates(k)) {
        candidates.select_nth_unstable_by(k, |a, b| b.cmp(a));
        candidates.truncate(k);
    }
    if rules.sorts_by_key {
        // The tie-break decides which candidates are dropped, and it can differ from the output order.
        if candidates.len() > k {
            sort_descending(candidates, workers);
            candidates.truncate(k);
        }
        W::prepare_output_order(candidates, rules);
        sort_descending(candidates, workers);
    }
    candidates.iter().enumerate().for_each(|(slot, candidate)| candidate.write(rules, slot, writer));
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
        slot: usize,
        writer: &mut RowWriter<'_, '_, K>,
    ) {
        writer.write_from_rank(slot, self.0);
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
            // Ties were selected by the larger index, but are written in ascending index order.
            candidates.iter_mut().for_each(|candidate| candidate.0 = R::flip_index(candidate.0));
        }
    }
    #[inline(always)]
    fn write<K: Key<Ordered = R>>(
        self,
        rules: SelectionRules,
        slot: usize,
        writer: &mut RowWriter<'_, '_, K>,
    ) {
        let index = R::unpack_index(self.0);
        // `new` inverts the index for `First`, and `prepare_output_order` inverts it for `Last`.
        let is_inverted = rules.sorts_by_key || rules.ties == PreferredTies::First;
        writer.write_item(slot, (if is_inverted { !index } else { index }) as usize);
    }
    fn scratch_buffer(scratch: &mut SelectionScratch<R>) -> &mut Vec<Self> {
        &mut scratch.indexed_candidates
    }
}
