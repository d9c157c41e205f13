//! Steps 3 and 4 of a [search](super): from a list to a token. Each block does them for itself.

use super::finalists::Finalists;
use super::histogram::{Histogram, TAIL};
use super::list::List;
use super::row::Row;
use super::span::Span;
use super::target::Target;
use crate::apps::draw::slots::BlockSlot;
use crate::arch::{Scalar, block, opaque};
use cluster_topk_abi::params::SearchMemory;
use cluster_topk_abi::sampling::DrawRule;

// The parts of a span are buckets of a histogram.
const _: () = assert!(Span::PARTS <= TAIL);

/// [Ends](Target::end_at) the search at the token of a list that holds the limit.
///
/// # Safety
///
/// The whole block calls it together, without any finalists.
#[inline(always)]
pub(super) unsafe fn rank<K: Scalar>(
    row: &Row<'_, '_, K>,
    list: &List,
    fine: &mut Histogram,
    finalists: &mut Finalists,
    target: &mut Target,
    slot: &mut BlockSlot,
) {
    let mut within = Span::ALL;
    let mut left = list.count();
    let mut is_first = true;
    while left > SearchMemory::MOST_FINALISTS {
        fine.clear();
        let mut span = Span::EMPTY;
        if is_first {
            // That saves a look at the places. If they lie elsewhere, this round only leaves more of them.
            span = row.buckets.span(target.bucket().number);
            block::sync();
        } else {
            list.visit(within, |place| span.include(place));
            span = span.of_block(slot.again());
        }
        list.visit(within, |place| row.add(fine, span.part_of(place), DrawRule::logit_at(place)));
        fine.finish(Span::PARTS);
        let part = fine.narrow(target);
        (within, left) = (span.part(part.number, within), part.tokens);
        // Hidden, so that the compiler makes no copy of the round.
        is_first = opaque(0) != 0;
    }
    list.visit(within, |place| {
        let weight = row.admitted_weight(DrawRule::logit_at(place));
        if row.counts(DrawRule::logit_at(place), weight) {
            finalists.push(place, DrawRule::units_of(weight));
        }
    });
    finalists.rank(target);
}
