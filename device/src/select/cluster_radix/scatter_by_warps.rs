//! Writes the selected items among all keys of a block, for large k. Whole warps do this together:
//! neighbouring lanes write to neighbouring offsets, so that the writes are coalesced.

use super::memory::state_word;
use super::output_row::{WarpRowWriter, next_lane_offset};
use super::selected_items::{ScatterRound, SelectedItems, claim_warp_offsets};
use super::tile::ThreadTile;
use super::tuning::RadixTuning;
use crate::arch::{thread, warp};
use crate::primitives::ordered_key::Key;

/// Writes the selected items of a round among all keys. In [`ScatterRound::EarlyBetterKeys`], keys within the interval go to
/// the candidate buffer.
///
/// # Safety
///
/// All threads of the block call it together, after a barrier that has followed the last access to its
/// counters.
#[inline(always)]
pub(super) unsafe fn scatter_all<K: Key, T>(selected: SelectedItems<'_, '_, '_, K, T>, round: ScatterRound)
where
    T: RadixTuning,
{
    let SelectedItems { candidates, segment, interval, cutoff, .. } = selected;
    let range = candidates.range;
    let (state, k) = (range.memory.state, segment.selected_count());
    let (better_counter, within_counter) = match round {
        ScatterRound::EarlyBetterKeys => (state_word::NEXT_EARLY_OFFSET, state_word::CANDIDATE_COUNT),
        ScatterRound::AllItems | ScatterRound::RemainingItems => {
            (state_word::NEXT_BETTER_OFFSET, state_word::NEXT_TIE_OFFSET)
        }
    };
    let written_below = range.memory.early_write_limit();
    let is_written = |key: K| {
        round == ScatterRound::RemainingItems && range.key_order.ordered(key) < written_below.load(0)
    };
    // If items are a key and an index only, their row is looked up once.
    let row = if selected.destination.sorts_output() { None } else { segment.key_index_row() };
    let row = row.map(|row| WarpRowWriter { row, len: k });
    let store = |offset: u32, index: u32, key: K, is_better: bool| {
        if round == ScatterRound::EarlyBetterKeys && !is_better {
            range.store_candidate(offset, index, key);
        } else if offset < k {
            selected.store(offset, index, key);
        }
    };
    let mut scatter_tile = |tile: ThreadTile| {
        let (mut better, mut within) = (0u32, 0u32);
        tile.for_each_key_branchless(|key, number, _| {
            let (ordered, bit) = (range.key_order.ordered(key), 1 << number);
            better |= if ordered < interval.min { bit } else { 0 };
            within |= if ordered <= interval.max { bit } else { 0 };
        });
        let valid = tile.valid_mask::<K>();
        let within = if cutoff.selects_none() {
            0
        } else {
            within & !better & valid & cutoff.tile_selection_mask::<K>(&tile)
        };
        let mut better = better & valid;
        if round == ScatterRound::RemainingItems {
            tile.for_each_key_branchless(|key, number, _| {
                better &= if is_written(key) { !(1 << number) } else { u32::MAX };
            });
        }
        // SAFETY: the whole warp is here, since tiles are visited by whole warps.
        let all =
            unsafe { warp::reduce_add(warp::FULL_MASK, better.count_ones() | within.count_ones() << 16) };
        if all == 0 {
            return;
        }
        let (counter, count) =
            if thread::lane() == 0 { (better_counter, all & 0xffff) } else { (within_counter, all >> 16) };
        let (first_better, first_within) = claim_warp_offsets(state, counter, count);
        let (mut rest, mut next, mut is_better) = (better, first_better, true);
        if let Some(row) = row {
            // SAFETY: what a warp has claimed is the same for all of it.
            unsafe { row.store(range, &tile, better, first_better, all & 0xffff) };
            (rest, next, is_better) = (within, first_within, false);
        }
        loop {
            // One item of each lane at a time.
            // SAFETY: the answer is the same for all of the warp.
            let Some(offset) = (unsafe { next_lane_offset(rest, &mut next) }) else {
                if !is_better {
                    break;
                }
                (rest, next, is_better) = (within, first_within, false);
                continue;
            };
            if rest != 0 {
                let number = rest.trailing_zeros();
                rest &= rest - 1;
                store(offset, tile.key_index::<K>(number), range.load_tile_key(&tile, number), is_better);
            }
        }
    };
    // SAFETY: the counts and the cutoff are behind a barrier of the block.
    unsafe { range.for_each_streamed_tile_by_warp(&mut scatter_tile) };
    if let Some((key, index)) = range.edge_item()
        && !is_written(key)
    {
        let ordered = range.key_order.ordered(key);
        let is_better = ordered < interval.min;
        if is_better || ordered <= interval.max && cutoff.selects(index) {
            let offset = state.fetch_add(if is_better { better_counter } else { within_counter }, 1);
            store(offset, index, key, is_better);
        }
    }
}
