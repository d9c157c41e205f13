//! Steps 3 and 4 of the [cutoff search](super): finds the cutoff token in the gathered list. Each block has
//! its own copy of the list, and runs these steps without communicating with the other blocks.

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

// Each part of a range needs its own histogram bucket before the tail.
const _: () = assert!(SortKeyRange::MAX_PARTS <= TAIL_BUCKET);

/// Finds the cutoff token among the tokens in `list`, and [records it](CutoffState::set_cutoff) in `state`.
///
/// # Safety
///
/// The whole block must call this together, after a successful [`CutoffList::all_gather`]. `state` must have
/// been narrowed to the tokens in the list, and `finalists` must be empty.
#[inline(always)]
pub(super) unsafe fn find_cutoff_in_list<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    list: &CutoffList,
    fine: &mut CutoffHistogram,
    finalists: &mut CutoffFinalists,
    state: &mut CutoffState,
    slot: &mut BlockReductionSlot,
) {
    let mut remaining_range = SortKeyRange::ALL;
    let mut remaining_count = list.count();
    let mut is_first_round = true;
    while remaining_count > CutoffSearchLayout::MAX_FINALISTS {
        // Each round divides `histogram_range` into parts, and keeps only the part with the cutoff token.
        fine.clear();
        let mut histogram_range = SortKeyRange::EMPTY;
        if is_first_round {
            // Estimating the range from the bucket saves a pass over the list. If the estimate is off, this
            // round merely discards fewer tokens. That happens after `overfull` has subdivided the bucket,
            // because `state` then holds the index of a fine bucket.
            histogram_range = row.buckets.approximate_key_range(state.bucket().index);
            block::sync();
        } else {
            list.for_each_in_range(remaining_range, |sort_key| histogram_range.include(sort_key));
            histogram_range = histogram_range.union_over_block(slot.sync_and_reuse());
        }
        list.for_each_in_range(remaining_range, |sort_key| {
            row.add_to_histogram(
                fine,
                histogram_range.part_index(sort_key),
                SamplingRule::logit_from_sort_key(sort_key),
            )
        });
        fine.sum_runs(SortKeyRange::MAX_PARTS);
        let part = fine.narrow_search(state);
        (remaining_range, remaining_count) =
            (histogram_range.part(part.index, remaining_range), part.token_count);
        // This assigns `false`. With a literal, the compiler would give the first round its own copy of the
        // loop's code.
        is_first_round = opaque(0) != 0;
    }
    list.for_each_in_range(remaining_range, |sort_key| {
        let weight = row.weight_after_min_p(SamplingRule::logit_from_sort_key(sort_key));
        if row.counts_for_top_k(SamplingRule::logit_from_sort_key(sort_key), weight) {
            finalists.push(sort_key, SamplingRule::weight_to_fixed(weight));
        }
    });
    finalists.find_cutoff(state);
}
