//! Steps 3 and 4 of a [search](super): from a list to a token. Each block does them for itself.

use super::finalists::CutoffFinalists;
use super::histogram::{CutoffHistogram, TAIL_BUCKET};
use super::key_range::SortKeyRange;
use super::list::CutoffList;
use super::row::CutoffRow;
use super::state::CutoffState;
use crate::apps::sampling::reduction::BlockReductionSlot;
use crate::arch::{Scalar, block, opaque};
use cluster_topk_abi::params::CutoffSearchLayout;
use cluster_topk_abi::sampling::SamplingRule;

// The parts of a span are buckets of a histogram.
const _: () = assert!(SortKeyRange::MAX_PARTS <= TAIL_BUCKET);

/// [Ends](CutoffState::set_cutoff) the search at the token of a list that holds the limit.
///
/// # Safety
///
/// The whole block calls it together, without any finalists.
#[inline(always)]
pub(super) unsafe fn find_cutoff_in_list<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    list: &CutoffList,
    fine: &mut CutoffHistogram,
    finalists: &mut CutoffFinalists,
    target: &mut CutoffState,
    slot: &mut BlockReductionSlot,
) {
    let mut within = SortKeyRange::ALL;
    let mut left = list.count();
    let mut is_first = true;
    while left > CutoffSearchLayout::MAX_FINALISTS {
        fine.clear();
        let mut span = SortKeyRange::EMPTY;
        if is_first {
            // That saves a look at the places. If they lie elsewhere, this round only leaves more of them.
            span = row.buckets.approximate_key_range(target.bucket().index);
            block::sync();
        } else {
            list.for_each_in_range(within, |place| span.include(place));
            span = span.union_over_block(slot.sync_and_reuse());
        }
        list.for_each_in_range(within, |place| {
            row.add_to_histogram(fine, span.part_index(place), SamplingRule::logit_from_sort_key(place))
        });
        fine.sum_runs(SortKeyRange::MAX_PARTS);
        let part = fine.narrow_search(target);
        (within, left) = (span.part(part.index, within), part.token_count);
        // Hidden, so that the compiler makes no copy of the round.
        is_first = opaque(0) != 0;
    }
    list.for_each_in_range(within, |place| {
        let weight = row.weight_after_min_p(SamplingRule::logit_from_sort_key(place));
        if row.counts_for_top_k(SamplingRule::logit_from_sort_key(place), weight) {
            finalists.push(place, SamplingRule::weight_to_fixed(weight));
        }
    });
    finalists.find_cutoff(target);
}
