//! Concatenates the items that several lists hold for a query into one row, from which an ordinary call then
//! selects.
//!
//! The items keep their order, because the order breaks ties. Empty entries are dropped rather than padded,
//! since no key value is worse than every real key.
//!
//! A long row is divided into spans, with one block per span. Most lists are full, so the first launch writes
//! each span as if there were no empty entries before it, and counts the span's items. In a second launch,
//! only the blocks for which that assumption was wrong copy their spans again.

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

/// What a thread has loaded from its places.
#[derive(Clone, Copy)]
struct LoadedItems<K, const PLACES: usize> {
    keys: [K; PLACES],
    ids: [i64; PLACES],
}

/// Copies a span by each team.
///
/// # Safety
///
/// Launched with the [blocks](JoinTeams::blocks) of the teams, each of [`JoinParams::THREADS`] threads and
/// [`JoinParams::SHARED_BYTES`] of dynamic shared memory; `params` describes live device memory. A launch
/// that closes gaps follows one that does not.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &JoinParams) {
    if params.teams.slots_per_thread == 1 {
        copy_spans::<K, 1>(params);
    } else {
        copy_spans::<K, { JoinTeams::MAX_SLOTS_PER_THREAD as usize }>(params);
    }
}

/// # Safety
///
/// As for [`run`], with teams whose threads take `LIST_CAPACITY` places at a time.
#[inline(always)]
unsafe fn copy_spans<K: Scalar, const PLACES: usize>(params: &JoinParams) {
    let JoinTeams { threads_log2, spans, slots_per_span, .. } = params.teams;
    let (team, own, threads) = thread_row_assignment::<THREADS>(threads_log2);
    let team = team as u32;
    let (query, span) = if spans > 1 { (team / spans, team % spans) } else { (team, 0) };
    let places = params.prior_len + params.list_count * params.list_len;
    // Teams behind the last query write nothing, but take part in votes and barriers.
    let has_query = query < params.queries;
    let query = u64::from(query.min(params.queries - 1));
    let first = span * slots_per_span;
    let end = if has_query { (first + slots_per_span).min(places) } else { 0 };
    let span_lengths =
        Global::<u32>::new(params.span_lengths, u64::MAX).slice(query * u64::from(spans), spans.into());
    let scratch = Shared::<u32>::carve(0, WARPS);

    let mut written = first;
    if params.closes_gaps != 0 {
        let own_sum = strided(own, span, THREADS).map(|before| span_lengths.load(before.into())).sum();
        // Whatever the workspace holds, no access leaves the row.
        written = block_reduce_add::<THREADS>(scratch, own_sum).min(first);
        if written == first {
            return;
        }
    }

    let row = query * u64::from(places);
    let keys = Global::<K>::new(params.row_keys, u64::MAX).slice(row, places.into());
    let ids = Global::<u64>::new(params.row_ids, u64::MAX).slice(row, places.into());
    // The lanes that the team has in this warp take a run of places, `LIST_CAPACITY` times one each.
    let lanes = threads.min(WARP_SIZE);
    let own_lanes =
        warp::FULL_MASK.wrapping_shr(WARP_SIZE - lanes).wrapping_shl(thread::lane() & !(lanes - 1));
    let in_tile = (own & !(lanes - 1)) * PLACES as u32 + (own & (lanes - 1));
    for tile in strided(0, slots_per_span, threads * PLACES as u32) {
        let own_places: [u32; PLACES] = from_fn(|nth| first + tile + in_tile + nth as u32 * lanes);
        // Beyond the end the last place is loaded again: without a branch all loads are in flight together.
        let loaded = load_items::<K, PLACES>(params, query, own_places.map(|place| place.min(places - 1)));
        let are_items: [bool; PLACES] =
            from_fn(|nth| own_places[nth] < end && loaded.ids[nth] != JoinParams::NO_ID);
        // SAFETY: the whole block is here, since `tile` is the same in all threads.
        let votes = are_items.map(|is_item| unsafe { warp::ballot(warp::FULL_MASK, is_item) } & own_lanes);
        let of_lanes = votes.iter().map(|vote| vote.count_ones()).sum();
        let (before, of_team) = if threads > WARP_SIZE {
            scan_warp_counts(scratch, threads / WARP_SIZE, of_lanes)
        } else {
            (0, of_lanes)
        };
        let mut next = written + before;
        for nth in 0..PLACES {
            let to = next + (votes[nth] & warp::lanes_below()).count_ones();
            if are_items[nth] {
                keys.store(to.into(), loaded.keys[nth]);
                ids.store(to.into(), loaded.ids[nth] as u64);
            }
            next += votes[nth].count_ones();
        }
        written += of_team;
    }

    if own == 0 && has_query {
        if span == spans - 1 {
            Global::<u32>::new(params.row_lengths, params.queries.into()).store(query, written);
        } else if params.closes_gaps == 0 {
            span_lengths.store(span.into(), written - first);
        }
    }
}

/// The sum of the `count`s of the team's warps before this one, and that of all its `warps`.
///
/// # Safety
///
/// The whole block calls it together. `scratch` has a word for each warp.
#[inline(always)]
unsafe fn scan_warp_counts(scratch: Shared<u32>, warps: u32, count: u32) -> (u32, u32) {
    let (lane, own_warp) = (thread::lane(), thread::warp_index());
    // Other warps may still read the last sums.
    block::sync();
    if lane == 0 {
        scratch.store(own_warp, count);
    }
    block::sync();
    let of_warp = if lane < warps { scratch.load((own_warp & !(warps - 1)) + lane) } else { 0 };
    let if_before = if lane < own_warp & (warps - 1) { of_warp } else { 0 };
    (warp::reduce_add(warp::FULL_MASK, if_before), warp::reduce_add(warp::FULL_MASK, of_warp))
}

/// The keys and ids at some places of a query, of which the held ones come first.
///
/// # Safety
///
/// `params` describes live device memory, and has the query and the places.
#[inline(always)]
unsafe fn load_items<K: Scalar, const PLACES: usize>(
    params: &JoinParams,
    query: u64,
    places: [u32; PLACES],
) -> LoadedItems<K, PLACES> {
    let (held, length) = (params.prior_len, params.list_len.max(1));
    // Each place is looked for among the held items and in the lists, so that no branch parts the loads.
    let among_held = places.map(|place| query * u64::from(held) + u64::from(place.min(held.wrapping_sub(1))));
    let behind_held = places.map(|place| place.saturating_sub(held));
    let parts = behind_held.map(|place| place / length);
    let in_lists: [u64; PLACES] = from_fn(|nth| {
        let list = u64::from(parts[nth]) * u64::from(params.queries) + query;
        list * u64::from(length) + u64::from(behind_held[nth] - parts[nth] * length)
    });
    let keys = from_fn(|nth| {
        let (keys, at) = if places[nth] < held {
            (params.prior_keys, among_held[nth])
        } else {
            (params.keys, in_lists[nth])
        };
        Global::<K>::new(keys, u64::MAX).load(at)
    });
    let none = [JoinParams::NO_ID; PLACES];
    let of_held = if held > 0 { load_integers(params.prior_ids, ScalarType::I64, among_held) } else { none };
    let has_lists = params.list_count > 0 && params.list_len > 0;
    let of_lists = if has_lists { load_list_ids(params, query, parts, in_lists) } else { none };
    LoadedItems { keys, ids: from_fn(|nth| if places[nth] < held { of_held[nth] } else { of_lists[nth] }) }
}

/// The ids of some elements of the lists, which belong to these `parts`.
///
/// # Safety
///
/// `params` describes live device memory, and has the query, the parts and the elements.
#[inline(always)]
unsafe fn load_list_ids<const PLACES: usize>(
    params: &JoinParams,
    query: u64,
    parts: [u32; PLACES],
    elements: [u64; PLACES],
) -> [i64; PLACES] {
    let listed = load_integers(params.ids, params.id_type, elements);
    let ids: [i64; PLACES] = if params.table == 0 {
        let source = &params.offsets;
        let offsets = if source.form == ScalarForm::Immediate {
            [source.immediate; PLACES]
        } else {
            // One offset for all parts is a buffer of one.
            load_integers(
                source.address,
                source.element_type,
                parts.map(|part| u64::from(part).min(source.len - 1)),
            )
        };
        from_fn(|nth| listed[nth].wrapping_add(offsets[nth]))
    } else {
        let table =
            Global::<u64>::new(params.table, u64::MAX).slice(query * params.table_pitch, params.table_len);
        let found = listed.map(|column| table.load((column as u64).min(params.table_len - 1)) as i64);
        from_fn(|nth| if (listed[nth] as u64) < params.table_len { found[nth] } else { JoinParams::NO_ID })
    };
    from_fn(|nth| if listed[nth] == params.empty_id { JoinParams::NO_ID } else { ids[nth] })
}

/// Some elements of the integers at `address`, modulo 2^64.
///
/// # Safety
///
/// They lie in live device memory.
#[inline(always)]
unsafe fn load_integers<const PLACES: usize>(
    address: u64,
    scalar: ScalarType,
    elements: [u64; PLACES],
) -> [i64; PLACES] {
    #[inline(always)]
    unsafe fn load_as<T: Scalar, const PLACES: usize>(
        address: u64,
        is_signed: bool,
        elements: [u64; PLACES],
    ) -> [i64; PLACES] {
        let unused = 64 - 8 * T::BYTES;
        let bits = elements.map(|at| Global::<T>::new(address, u64::MAX).load(at).widen() as i64);
        bits.map(|bits| if is_signed { bits << unused >> unused } else { bits })
    }
    match scalar.bytes() {
        8 => load_as::<u64, PLACES>(address, scalar.is_signed(), elements),
        4 => load_as::<u32, PLACES>(address, scalar.is_signed(), elements),
        2 => load_as::<u16, PLACES>(address, scalar.is_signed(), elements),
        _ => load_as::<u8, PLACES>(address, scalar.is_signed(), elements),
    }
}

/// Writes a mask that allows the keys of a chunk which have an id, and which the given mask allows. A thread
/// writes a word at a time.
///
/// # Safety
///
/// Launched with blocks of [`JoinParams::THREADS`] threads, at least as many threads as the rows take
/// together; `params` describes live device memory.
#[inline(always)]
pub unsafe fn write_id_mask(params: &IdMaskParams) {
    let (row, own, threads) = thread_row_assignment::<THREADS>(params.threads_log2);
    if row >= params.rows.into() {
        return;
    }
    let count = params.length.div_ceil(32);
    let ids = Global::<u64>::new(params.ids + row * params.id_pitch * 8, params.length.into());
    let words = Global::<u32>::new(params.mask_out + row * u64::from(count) * 4, count.into());
    let (first_word, has_no_row) = table_row(&params.input_mask.rows, row);
    let given =
        Global::<u32>::new(params.input_mask.mask + first_word * 4, params.input_mask.words_per_row.into());
    let allows_all = params.input_mask.mask == 0 || has_no_row;
    for word in strided(own, count, threads) {
        let mut bits = 0;
        for bit in 0..(params.length - 32 * word).min(32) {
            let has_id = ids.load((32 * word + bit).into()) as i64 != JoinParams::NO_ID;
            bits |= u32::from(has_id) << bit;
        }
        if !allows_all {
            bits &= if word < params.input_mask.words_per_row { given.load(word.into()) } else { 0 };
        }
        words.store(word.into(), bits);
    }
}
