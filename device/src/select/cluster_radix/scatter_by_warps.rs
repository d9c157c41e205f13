//! Writes the selected items among all keys of a block, for large k. Whole warps do this together:
//! neighbouring lanes write to neighbouring offsets, so that the writes are coalesced.

use super::memory::word;
use super::output_row::{OutputRow, next_offset};
use super::selected::{Round, Selected, claim_by_warp};
use super::tile::ThreadTile;
use super::tuning::Tuning;
use crate::arch::{thread, warp};
use crate::primitives::ordered_key::Key;

/// Writes the selected items of a round among all keys. In [`Round::Better`], keys within the interval go to
/// the candidate buffer.
///
/// # Safety
///
/// All threads of the block call it together, after a barrier that has followed the last access to its
/// counters.
#[inline(always)]
pub(super) unsafe fn scatter_all<K: Key, T>(selected: Selected<'_, '_, '_, K, T>, round: Round)
where
    T: Tuning,
{
    let Selected { candidates, segment, interval, cutoff, .. } = selected;
    let range = candidates.range;
    let (state, k) = (range.memory.state, segment.selected());
    let (better_counter, within_counter) = match round {
        Round::Better => (word::NEXT_EARLY, word::CANDIDATES),
        Round::Only | Round::Rest => (word::NEXT_BETTER, word::NEXT_TIE),
    };
    let written_below = range.memory.written_below();
    let is_written = |key: K| round == Round::Rest && range.key_order.ordered(key) < written_below.load(0);
    // If items are a key and an index only, their row is looked up once.
    let row = if selected.destination.sorts() { None } else { segment.pairs_row() };
    let row = row.map(|row| OutputRow { row, len: k });
    let store = |offset: u32, index: u32, key: K, is_better: bool| {
        if round == Round::Better && !is_better {
            range.store_candidate(offset, index, key);
        } else if offset < k {
            selected.store(offset, index, key);
        }
    };
    let mut scatter_tile = |tile: ThreadTile| {
        let (mut better, mut within) = (0u32, 0u32);
        tile.each_of_full(|key, number, _| {
            let (ordered, bit) = (range.key_order.ordered(key), 1 << number);
            better |= if ordered < interval.least { bit } else { 0 };
            within |= if ordered <= interval.greatest { bit } else { 0 };
        });
        let valid = tile.valid::<K>();
        let within =
            if cutoff.is_none() { 0 } else { within & !better & valid & cutoff.selected_of::<K>(&tile) };
        let mut better = better & valid;
        if round == Round::Rest {
            tile.each_of_full(|key, number, _| {
                better &= if is_written(key) { !(1 << number) } else { u32::MAX };
            });
        }
        // SAFETY: the whole warp is here, since tiles are visited by whole warps.
        let all = unsafe { warp::reduce_add(warp::ALL, better.count_ones() | within.count_ones() << 16) };
        if all == 0 {
            return;
        }
        let (counter, count) =
            if thread::lane() == 0 { (better_counter, all & 0xffff) } else { (within_counter, all >> 16) };
        let (first_better, first_within) = claim_by_warp(state, counter, count);
        let (mut rest, mut next, mut is_better) = (better, first_better, true);
        if let Some(row) = row {
            // SAFETY: what a warp has claimed is the same for all of it.
            unsafe { row.store(range, &tile, better, first_better, all & 0xffff) };
            (rest, next, is_better) = (within, first_within, false);
        }
        loop {
            // One item of each lane at a time.
            // SAFETY: the answer is the same for all of the warp.
            let Some(offset) = (unsafe { next_offset(rest, &mut next) }) else {
                if !is_better {
                    break;
                }
                (rest, next, is_better) = (within, first_within, false);
                continue;
            };
            if rest != 0 {
                let number = rest.trailing_zeros();
                rest &= rest - 1;
                store(offset, tile.index::<K>(number), range.key_of(&tile, number), is_better);
            }
        }
    };
    // SAFETY: the counts and the cutoff are behind a barrier of the block.
    unsafe { range.each_streamed_by_warps(&mut scatter_tile) };
    if let Some((key, index)) = range.edge()
        && !is_written(key)
    {
        let ordered = range.key_order.ordered(key);
        let is_better = ordered < interval.least;
        if is_better || ordered <= interval.greatest && cutoff.selects(index) {
            let offset = state.fetch_add(if is_better { better_counter } else { within_counter }, 1);
            store(offset, index, key, is_better);
        }
    }
}
