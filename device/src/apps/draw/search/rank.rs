//! Steps 3 and 4 of a [search](super): from a list to a token. Each block does them for itself.

use super::finalists::Finalists;
use super::histogram::{Histogram, TAIL};
use super::list::Lists;
use super::span::Span;
use super::target::Target;
use super::{Search, logit_at};
use crate::arch::{Scalar, block, opaque};
use cluster_topk_abi::params::{DrawRule, Measure, SearchMemory};

// The parts of a span are buckets of a histogram.
const _: () = assert!(Span::PARTS <= TAIL);

impl<K: Scalar> Search<'_, '_, K> {
    /// Adds a place of `span` to the fine histogram of its parts.
    ///
    /// # Safety
    ///
    /// That of [`Histogram::fine`].
    #[inline(always)]
    pub(super) unsafe fn add_to_part(&self, span: Span, place: u64) {
        self.add(&Histogram::fine(), span.part_of(place), logit_at(place));
    }

    /// The [part](Span::part) of a span that holds the target, and the tokens that count in it.
    ///
    /// # Safety
    ///
    /// The whole block calls it together, when it has added the parts to the fine histogram.
    #[inline(always)]
    pub(super) unsafe fn narrowed(span: Span, within: Span, measure: Measure) -> (Span, u32) {
        Histogram::fine().finish(Span::PARTS);
        let [part] = Histogram::fine().find(measure);
        (span.part(part.number, within), part.tokens)
    }

    /// Has the token of a list that holds the target [hit](Target::hit) it.
    ///
    /// # Safety
    ///
    /// The whole block calls it together.
    #[inline(always)]
    pub(super) unsafe fn rank(&self, list: u32, measure: Measure) {
        let (lists, finalists) = (Lists::new(), Finalists::new());
        let mut within = Span::ALL;
        let mut left = lists.count(list);
        let mut is_first = true;
        while left > SearchMemory::MOST_FINALISTS {
            Histogram::fine().clear();
            let mut span = Span::EMPTY;
            if is_first {
                // That saves a look at the places. If they lie elsewhere, this round only leaves more of
                // them.
                span = self.buckets.span(Target::new(0).bucket().number);
                block::sync();
            } else {
                lists.visit(list, within, |place| span.include(place));
                span = span.of_block();
            }
            lists.visit(list, within, |place| self.add_to_part(span, place));
            (within, left) = Self::narrowed(span, within, measure);
            // Hidden, so that the compiler makes no copy of the round.
            is_first = opaque(0) != 0;
        }
        lists.visit(list, within, |place| {
            let weight = self.weight(logit_at(place));
            if self.counts(logit_at(place), weight) {
                finalists.push(place, DrawRule::units_of(weight));
            }
        });
        finalists.rank(&Target::new(0), measure);
    }
}
