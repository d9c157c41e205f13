//! The [scatter](super::scatter)'s sweep over all keys of a block. The search for large k uses it whenever
//! the block's candidates are not in its candidate buffer. The lanes of a warp cooperate so that adjacent
//! lanes write to adjacent offsets, which coalesces the stores.

use super::memory::state_word;
use super::output_row::{WarpRowWriter, next_lane_offset};
use super::selected_items::{ScatterRound, SelectedItems, claim_warp_offsets};
use super::tile::ThreadTile;
use super::tuning::RadixTuning;
use crate::arch::{thread, warp};
use crate::primitives::ordered_key::Key;

/// Sweeps over all keys of the block, and writes the selected items that belong to `round`. In
/// [`ScatterRound::EarlyBetterKeys`], it writes the keys that are better than `selected.interval`, and copies
/// the keys inside that interval to the candidate buffer.
///
/// # Safety
///
/// All threads of the block must call this together. A barrier must have followed both the previous sweep and
/// the last access to the block's offset counters. `T::STREAMS_CHUNKS` must be true, and
/// [`load::start`](super::load::start) must have run.
#[inline(always)]
pub(super) unsafe fn scatter_all<K: Key, T>(selected: SelectedItems<'_, '_, '_, K, T>, round: ScatterRound)
where
    T: RadixTuning,
{
    let SelectedItems { candidates, segment, interval, cutoff, .. } = selected;
    let range = candidates.range;
    let (state, k) = (range.memory.state, segment.selected_count());
    // The counters that give the next offset for a better key, and for a key inside the interval.
    let (better_counter, interval_counter) = match round {
        ScatterRound::EarlyBetterKeys => (state_word::NEXT_EARLY_OFFSET, state_word::CANDIDATE_COUNT),
        ScatterRound::AllItems | ScatterRound::RemainingItems => {
            (state_word::NEXT_BETTER_OFFSET, state_word::NEXT_TIE_OFFSET)
        }
    };
    let early_write_limit = range.memory.early_write_limit();
    let was_written_early = |key: K| {
        round == ScatterRound::RemainingItems && range.key_order.ordered(key) < early_write_limit.load(0)
    };
    // If the call writes keys and 32-bit indices and does not sort them, a faster writer can be used, which
    // looks up the output row's addresses only once.
    let output_row = if selected.destination.sorts_output() { None } else { segment.key_index_row() };
    let row_writer = output_row.map(|row| WarpRowWriter { row, len: k });
    // In the early round, the `offset` of a key inside the interval is its offset in the candidate buffer.
    let store = |offset: u32, index: u32, key: K, is_better: bool| {
        if round == ScatterRound::EarlyBetterKeys && !is_better {
            range.store_candidate(offset, index, key);
        } else if offset < k {
            selected.store(offset, index, key);
        }
    };
    let mut scatter_tile = |tile: ThreadTile| {
        let (mut better_mask, mut interval_mask) = (0u32, 0u32);
        tile.for_each_key_branchless(|key, slot, _| {
            let (ordered, bit) = (range.key_order.ordered(key), 1 << slot);
            better_mask |= if ordered < interval.min { bit } else { 0 };
            interval_mask |= if ordered <= interval.max { bit } else { 0 };
        });
        let valid_mask = tile.valid_mask::<K>();
        let interval_mask = if cutoff.selects_none() {
            0
        } else {
            interval_mask & !better_mask & valid_mask & cutoff.tile_selection_mask::<K>(&tile)
        };
        let mut better_mask = better_mask & valid_mask;
        if round == ScatterRound::RemainingItems {
            tile.for_each_key_branchless(|key, slot, _| {
                better_mask &= if was_written_early(key) { !(1 << slot) } else { u32::MAX };
            });
        }
        // One reduction computes both totals: the number of better keys in the low 16 bits, and the number of
        // keys inside the interval in the high 16 bits.
        // SAFETY: all lanes are here, because this sweep visits the tiles with whole warps.
        let warp_totals = unsafe {
            warp::reduce_add(warp::FULL_MASK, better_mask.count_ones() | interval_mask.count_ones() << 16)
        };
        if warp_totals == 0 {
            return;
        }
        // Lane 0 claims the offsets for the warp's better keys, and lane 1 those for the interval's keys.
        let (counter, count) = if thread::lane() == 0 {
            (better_counter, warp_totals & 0xffff)
        } else {
            (interval_counter, warp_totals >> 16)
        };
        let (first_better, first_in_interval) = claim_warp_offsets(state, counter, count);
        // If there is a `row_writer`, it writes the better keys, and the loop below writes only the keys
        // inside the interval. Otherwise the loop writes both.
        let (mut remaining_mask, mut next_offset, mut is_better) = (better_mask, first_better, true);
        if let Some(row_writer) = row_writer {
            // SAFETY: the claimed offset and the count are warp-uniform.
            unsafe { row_writer.store(range, &tile, better_mask, first_better, warp_totals & 0xffff) };
            (remaining_mask, next_offset, is_better) = (interval_mask, first_in_interval, false);
        }
        loop {
            // Each iteration writes one item per lane: first the better keys, then the keys inside the
            // interval.
            // SAFETY: the loop's control flow and `next_offset` are warp-uniform.
            let Some(offset) = (unsafe { next_lane_offset(remaining_mask, &mut next_offset) }) else {
                if !is_better {
                    break;
                }
                (remaining_mask, next_offset, is_better) = (interval_mask, first_in_interval, false);
                continue;
            };
            if remaining_mask != 0 {
                let slot = remaining_mask.trailing_zeros();
                remaining_mask &= remaining_mask - 1;
                store(offset, tile.key_index::<K>(slot), range.load_tile_key(&tile, slot), is_better);
            }
        }
    };
    // SAFETY: all threads of the block are here, and a block barrier has followed the previous sweep.
    unsafe { range.for_each_streamed_tile_by_warp(&mut scatter_tile) };
    if let Some((key, index)) = range.edge_item()
        && !was_written_early(key)
    {
        let ordered = range.key_order.ordered(key);
        let is_better = ordered < interval.min;
        if is_better || ordered <= interval.max && cutoff.selects(index) {
            let offset = state.fetch_add(if is_better { better_counter } else { interval_counter }, 1);
            store(offset, index, key, is_better);
        }
    }
}
