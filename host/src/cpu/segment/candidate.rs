//! What is kept of the keys that reach a bound.

use super::sort::sort_descending;
use crate::cpu::io::output::RowSink;
use crate::cpu::rules::{Rules, Ties};
use crate::cpu::runtime::scratch::{Indexed, KeyOnly, Pooled, Scratch};
use crate::cpu::runtime::workers::Workers;
use crate::key::Key;

/// What is kept of a key that may be selected. Compares as keys are preferred.
pub(crate) trait Candidate<R: Pooled>: Copy + Ord + Send + Sync {
    fn new(rules: Rules, rank: R, index: usize) -> Self;
    fn rank(self) -> R;
    /// Changes the order from that of the selection to that of the output.
    fn reorder(candidates: &mut [Self], rules: Rules);
    fn write<K: Key<Ordered = R>>(self, rules: Rules, offset: usize, sink: &mut RowSink<'_, '_, K>);
    fn kept(scratch: &mut Scratch<R>) -> &mut Vec<Self>;
}

/// The most candidates that are sorted for `wanted` items. If there are more, the surplus is dropped first.
pub(crate) const fn most_sorted(wanted: usize) -> usize {
    wanted + wanted / 4
}

/// Writes the `wanted` best candidates. There are at least so many.
pub(super) fn write_best<K: Key<Ordered: Pooled>, W: Candidate<K::Ordered>>(
    candidates: &mut Vec<W>,
    wanted: usize,
    rules: Rules,
    workers: Workers,
    sink: &mut RowSink<'_, '_, K>,
) {
    if candidates.len() > wanted && (!rules.ordered || candidates.len() > most_sorted(wanted)) {
        candidates.select_nth_unstable_by(wanted, |a, b| b.cmp(a));
        candidates.truncate(wanted);
    }
    if rules.ordered {
        if candidates.len() > wanted {
            sort_descending(candidates, workers);
            candidates.truncate(wanted);
        }
        W::reorder(candidates, rules);
        sort_descending(candidates, workers);
    }
    candidates.iter().enumerate().for_each(|(offset, candidate)| candidate.write(rules, offset, sink));
}

impl<R: Pooled> Candidate<R> for KeyOnly<R> {
    #[inline(always)]
    fn new(_rules: Rules, rank: R, _index: usize) -> Self {
        Self(rank)
    }
    #[inline(always)]
    fn rank(self) -> R {
        self.0
    }
    fn reorder(_candidates: &mut [Self], _rules: Rules) {}
    #[inline(always)]
    fn write<K: Key<Ordered = R>>(self, _rules: Rules, offset: usize, sink: &mut RowSink<'_, '_, K>) {
        sink.rank(offset, self.0);
    }
    fn kept(scratch: &mut Scratch<R>) -> &mut Vec<Self> {
        &mut scratch.key_only
    }
}

impl<R: Pooled> Candidate<R> for Indexed<R> {
    #[inline(always)]
    fn new(rules: Rules, rank: R, index: usize) -> Self {
        let index = index as u32;
        Self(rank.pack(match rules.ties {
            Ties::First => !index,
            Ties::Last => index,
        }))
    }
    #[inline(always)]
    fn rank(self) -> R {
        R::rank(self.0)
    }
    fn reorder(candidates: &mut [Self], rules: Rules) {
        if rules.ties == Ties::Last {
            // Selected by the larger index, but written by the smaller.
            candidates.iter_mut().for_each(|candidate| candidate.0 = R::flip_index(candidate.0));
        }
    }
    #[inline(always)]
    fn write<K: Key<Ordered = R>>(self, rules: Rules, offset: usize, sink: &mut RowSink<'_, '_, K>) {
        let index = R::index(self.0);
        let inverted = rules.ordered || rules.ties == Ties::First;
        sink.item(offset, (if inverted { !index } else { index }) as usize);
    }
    fn kept(scratch: &mut Scratch<R>) -> &mut Vec<Self> {
        &mut scratch.indexed
    }
}
