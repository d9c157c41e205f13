//! The first step of a merge of several top-k results, such as those of a search in several shards. Each
//! result is a *list*, which has a row of items for each *query*. The kernel concatenates a query's items
//! from all lists into one row, from which an ordinary call then selects.
//!
//! A query's input *slots* hold the items that it already has (its *prior items*), followed by its entries in
//! each list. [`JoinParams`] describes these inputs. The items keep their order, because the order breaks
//! ties. Empty slots are dropped rather than padded, since no key value is worse than every real key.
//!
//! The slots are divided into *spans*, and each span is copied by one *team* of threads. A short row is a
//! single span, and a long row has several spans with one block each. Most lists are full, so the first
//! launch writes each span as if there were no empty slots before it, and counts the span's items. In a
//! second launch, only the blocks for which that assumption was wrong copy their spans again.
//!
//! A separate kernel, [`write_id_mask`], leaves the empty slots in place and masks them out instead.

use super::scatter_and_pack::thread_row_assignment;
use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Scalar, block, thread, warp};
use crate::primitives::options::table_row;
use crate::primitives::{block_reduce_add, strided};
use cluster_topk_abi::params::{IdMaskParams, JoinParams, JoinTeams, ScalarForm, ScalarType};
use core::array::from_fn;

const THREADS: u32 = JoinParams::THREADS;
const WARPS: u32 = THREADS / WARP_SIZE;

/// The keys and ids that a thread has loaded from `SLOTS` input slots. An empty slot has the id
/// [`JoinParams::NO_ID`].
#[derive(Clone, Copy)]
struct LoadedItems<K, const SLOTS: usize> {
    keys: [K; SLOTS],
    ids: [i64; SLOTS],
}

/// Concatenates the lists. Each team of threads copies one span of a query's slots.
///
/// # Safety
///
/// * The kernel must be launched with [`JoinTeams::blocks`] blocks of [`JoinParams::THREADS`] threads, and
///   [`JoinParams::SHARED_BYTES`] of dynamic shared memory.
/// * `params` must describe live device memory.
/// * A launch with [`closes_gaps`](JoinParams::closes_gaps) set must follow a launch without it, and each of
///   its teams must be a whole block.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &JoinParams) {
    if params.teams.slots_per_thread == 1 {
        copy_spans::<K, 1>(params);
    } else {
        copy_spans::<K, { JoinTeams::MAX_SLOTS_PER_THREAD as usize }>(params);
    }
}

/// The body of [`run`], in which each thread loads `SLOTS` slots per iteration.
///
/// # Safety
///
/// The conditions of [`run`] apply, and `SLOTS` must equal `params.teams.slots_per_thread`.
#[inline(always)]
unsafe fn copy_spans<K: Scalar, const SLOTS: usize>(params: &JoinParams) {
    let JoinTeams { threads_log2, spans, slots_per_span, .. } = params.teams;
    let (team, thread_rank, threads) = thread_row_assignment::<THREADS>(threads_log2);
    let team = team as u32;
    let (query, span) = if spans > 1 { (team / spans, team % spans) } else { (team, 0) };
    let slot_count = params.prior_len + params.list_count * params.list_len;
    // Teams past the last query write nothing, but must still take part in votes and barriers.
    let has_query = query < params.queries;
    let query = u64::from(query.min(params.queries - 1));
    let span_start = span * slots_per_span;
    let span_end = if has_query { (span_start + slots_per_span).min(slot_count) } else { 0 };
    let span_lengths =
        Global::<u32>::new(params.span_lengths, u64::MAX).slice(query * u64::from(spans), spans.into());
    let scratch = Shared::<u32>::carve(0, WARPS);

    // The first launch assumes that all earlier spans are full. The second launch adds up their real lengths.
    let mut next_output_slot = span_start;
    if params.closes_gaps != 0 {
        let thread_sum = strided(thread_rank, span, THREADS)
            .map(|earlier_span| span_lengths.load(earlier_span.into()))
            .sum();
        // The clamp keeps all accesses within the row, even if the workspace holds garbage.
        next_output_slot = block_reduce_add::<THREADS>(scratch, thread_sum).min(span_start);
        // Without empty slots before this span, the first launch has already put it in the right place.
        if next_output_slot == span_start {
            return;
        }
    }

    let row_start = query * u64::from(slot_count);
    let keys = Global::<K>::new(params.row_keys, u64::MAX).slice(row_start, slot_count.into());
    let ids = Global::<u64>::new(params.row_ids, u64::MAX).slice(row_start, slot_count.into());
    // In each iteration, the team copies a *tile* of `SLOTS` slots per thread. `lanes` is the number of the
    // team's threads in this warp, and `team_lane_mask` has a bit for each of them. These lanes load `SLOTS`
    // consecutive *runs* of `lanes` slots, with one slot of each run per lane.
    let lanes = threads.min(WARP_SIZE);
    let team_lane_mask =
        warp::FULL_MASK.wrapping_shr(WARP_SIZE - lanes).wrapping_shl(thread::lane() & !(lanes - 1));
    let offset_in_tile = (thread_rank & !(lanes - 1)) * SLOTS as u32 + (thread_rank & (lanes - 1));
    for tile_start in strided(0, slots_per_span, threads * SLOTS as u32) {
        let thread_slots: [u32; SLOTS] =
            from_fn(|i| span_start + tile_start + offset_in_tile + i as u32 * lanes);
        // Slots past the end are clamped to the last slot. This avoids a branch, so all loads are in flight
        // together.
        let loaded = load_items::<K, SLOTS>(params, query, thread_slots.map(|slot| slot.min(slot_count - 1)));
        let are_items: [bool; SLOTS] =
            from_fn(|i| thread_slots[i] < span_end && loaded.ids[i] != JoinParams::NO_ID);
        // SAFETY: the loop has the same trip count in all threads, so the whole warp is here.
        let votes =
            are_items.map(|is_item| unsafe { warp::ballot(warp::FULL_MASK, is_item) } & team_lane_mask);
        let warp_count = votes.iter().map(|vote| vote.count_ones()).sum();
        let (items_in_earlier_warps, team_count) = if threads > WARP_SIZE {
            scan_warp_counts(scratch, threads / WARP_SIZE, warp_count)
        } else {
            (0, warp_count)
        };
        // An item's output slot is the number of items before it: in earlier tiles and warps, in this warp's
        // earlier runs, and in the lower lanes of its own run.
        let mut run_output_slot = next_output_slot + items_in_earlier_warps;
        for i in 0..SLOTS {
            let out_slot = run_output_slot + (votes[i] & warp::lanes_below()).count_ones();
            if are_items[i] {
                keys.store(out_slot.into(), loaded.keys[i]);
                ids.store(out_slot.into(), loaded.ids[i] as u64);
            }
            run_output_slot += votes[i].count_ones();
        }
        next_output_slot += team_count;
    }

    if thread_rank == 0 && has_query {
        if span == spans - 1 {
            Global::<u32>::new(params.row_lengths, params.queries.into()).store(query, next_output_slot);
        } else if params.closes_gaps == 0 {
            span_lengths.store(span.into(), next_output_slot - span_start);
        }
    }
}

/// Returns the exclusive prefix sum of `count` over the `warps` warps of this thread's team, and the total.
/// Each warp contributes one `count`.
///
/// # Safety
///
/// All threads of the block must call this function together. `warps` must be a power of two, and `scratch`
/// must have one word per warp of the block.
#[inline(always)]
unsafe fn scan_warp_counts(scratch: Shared<u32>, warps: u32, count: u32) -> (u32, u32) {
    let (lane, warp_index) = (thread::lane(), thread::warp_index());
    // Other warps may still be reading the counts of the previous call.
    block::sync();
    if lane == 0 {
        scratch.store(warp_index, count);
    }
    block::sync();
    // Lane `i` loads the count of the team's warp `i`. The low bits of `warp_index` are the warp's index
    // within its team, and clearing them gives the team's first warp.
    let warp_count = if lane < warps { scratch.load((warp_index & !(warps - 1)) + lane) } else { 0 };
    let count_if_earlier = if lane < warp_index & (warps - 1) { warp_count } else { 0 };
    (warp::reduce_add(warp::FULL_MASK, count_if_earlier), warp::reduce_add(warp::FULL_MASK, warp_count))
}

/// Loads the keys and ids in `slots` of query `query`. The query's prior items have the first slots, and its
/// entries in the lists follow.
///
/// # Safety
///
/// `params` must describe live device memory, and `query` and all `slots` must be in range.
#[inline(always)]
unsafe fn load_items<K: Scalar, const SLOTS: usize>(
    params: &JoinParams,
    query: u64,
    slots: [u32; SLOTS],
) -> LoadedItems<K, SLOTS> {
    let (prior_len, list_len) = (params.prior_len, params.list_len.max(1));
    // Each slot is located both among the prior items and in the lists, and the right result is chosen later.
    // This avoids branches between the loads.
    let prior_elements =
        slots.map(|slot| query * u64::from(prior_len) + u64::from(slot.min(prior_len.wrapping_sub(1))));
    let slots_after_prior = slots.map(|slot| slot.saturating_sub(prior_len));
    let lists = slots_after_prior.map(|slot| slot / list_len);
    let list_elements: [u64; SLOTS] = from_fn(|i| {
        let list_row = u64::from(lists[i]) * u64::from(params.queries) + query;
        list_row * u64::from(list_len) + u64::from(slots_after_prior[i] - lists[i] * list_len)
    });
    let keys = from_fn(|i| {
        let (keys, element) = if slots[i] < prior_len {
            (params.prior_keys, prior_elements[i])
        } else {
            (params.keys, list_elements[i])
        };
        Global::<K>::new(keys, u64::MAX).load(element)
    });
    let no_ids = [JoinParams::NO_ID; SLOTS];
    let prior_ids =
        if prior_len > 0 { load_integers(params.prior_ids, ScalarType::I64, prior_elements) } else { no_ids };
    let has_lists = params.list_count > 0 && params.list_len > 0;
    let list_ids = if has_lists { load_list_ids(params, query, lists, list_elements) } else { no_ids };
    LoadedItems { keys, ids: from_fn(|i| if slots[i] < prior_len { prior_ids[i] } else { list_ids[i] }) }
}

/// Loads the ids at `elements` of the lists' id buffer, and translates them. If the call has a lookup table,
/// a loaded id is a column in the query's row of that table. Otherwise the offset of the id's list is added,
/// and `lists` gives the list of each element. An empty slot, or a column outside the table, yields
/// [`JoinParams::NO_ID`].
///
/// # Safety
///
/// `params` must describe live device memory, and `query`, `lists` and `elements` must be in range.
#[inline(always)]
unsafe fn load_list_ids<const SLOTS: usize>(
    params: &JoinParams,
    query: u64,
    lists: [u32; SLOTS],
    elements: [u64; SLOTS],
) -> [i64; SLOTS] {
    let raw_ids = load_integers(params.ids, params.id_type, elements);
    let ids: [i64; SLOTS] = if params.table == 0 {
        let source = &params.id_offsets;
        let offsets = if source.form == ScalarForm::Immediate {
            [source.immediate; SLOTS]
        } else {
            // The buffer may hold a single offset for all lists, so the index is clamped.
            load_integers(
                source.address,
                source.element_type,
                lists.map(|list| u64::from(list).min(source.len - 1)),
            )
        };
        from_fn(|i| raw_ids[i].wrapping_add(offsets[i]))
    } else {
        let table =
            Global::<u64>::new(params.table, u64::MAX).slice(query * params.table_pitch, params.table_len);
        let table_entries =
            raw_ids.map(|column| table.load((column as u64).min(params.table_len - 1)) as i64);
        from_fn(|i| if (raw_ids[i] as u64) < params.table_len { table_entries[i] } else { JoinParams::NO_ID })
    };
    from_fn(|i| if raw_ids[i] == params.empty_id { JoinParams::NO_ID } else { ids[i] })
}

/// Loads `elements` of the array at `address`, whose integers have the type `integer_type`, and converts them
/// to `i64`. A `u64` above `i64::MAX` wraps around.
///
/// # Safety
///
/// All of the elements must be in live device memory.
#[inline(always)]
unsafe fn load_integers<const SLOTS: usize>(
    address: u64,
    integer_type: ScalarType,
    elements: [u64; SLOTS],
) -> [i64; SLOTS] {
    #[inline(always)]
    unsafe fn load_as<T: Scalar, const SLOTS: usize>(
        address: u64,
        is_signed: bool,
        elements: [u64; SLOTS],
    ) -> [i64; SLOTS] {
        let unused_bits = 64 - 8 * T::BYTES;
        let bits = elements.map(|element| Global::<T>::new(address, u64::MAX).load(element).widen() as i64);
        // The two shifts extend the sign.
        bits.map(|bits| if is_signed { bits << unused_bits >> unused_bits } else { bits })
    }
    match integer_type.bytes() {
        8 => load_as::<u64, SLOTS>(address, integer_type.is_signed(), elements),
        4 => load_as::<u32, SLOTS>(address, integer_type.is_signed(), elements),
        2 => load_as::<u16, SLOTS>(address, integer_type.is_signed(), elements),
        _ => load_as::<u8, SLOTS>(address, integer_type.is_signed(), elements),
    }
}

/// Writes a bitmask that excludes the empty slots of each row from a selection. A key's bit is set if its id
/// is not [`JoinParams::NO_ID`], and if the input mask, if there is one, allows the key. Each thread writes
/// whole words of the mask.
///
/// # Safety
///
/// The kernel must be launched with blocks of [`JoinParams::THREADS`] threads, and with at least
/// 2^`params.threads_log2` threads per row in total. `params` must describe live device memory.
#[inline(always)]
pub unsafe fn write_id_mask(params: &IdMaskParams) {
    let (row, thread_rank, threads) = thread_row_assignment::<THREADS>(params.threads_log2);
    if row >= params.rows.into() {
        return;
    }
    let word_count = params.length.div_ceil(32);
    let ids = Global::<u64>::new(params.ids + row * params.id_pitch * 8, params.length.into());
    let output_words =
        Global::<u32>::new(params.mask_out + row * u64::from(word_count) * 4, word_count.into());
    // A negative entry in the mask's row map means that this row is not masked.
    let (first_word, is_unmasked) = table_row(&params.input_mask.rows, row);
    let input_words =
        Global::<u32>::new(params.input_mask.mask + first_word * 4, params.input_mask.words_per_row.into());
    let allows_all = params.input_mask.mask == 0 || is_unmasked;
    for word in strided(thread_rank, word_count, threads) {
        let mut bits = 0;
        for bit in 0..(params.length - 32 * word).min(32) {
            let has_id = ids.load((32 * word + bit).into()) as i64 != JoinParams::NO_ID;
            bits |= u32::from(has_id) << bit;
        }
        if !allows_all {
            bits &= if word < params.input_mask.words_per_row { input_words.load(word.into()) } else { 0 };
        }
        output_words.store(word.into(), bits);
    }
}
