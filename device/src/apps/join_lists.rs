//! Copies the items that several lists have for a query into one row, from which an ordinary call selects.
//!
//! The items keep their order, which decides ties. Empty places are left out: no key is worse than all
//! others, so none could stand for them.

use super::place::row_of_thread;
use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, block, thread};
use crate::primitives::options::table_row;
use crate::primitives::segment::{read, read_scalar};
use crate::primitives::{block_exclusive_sum, block_scan_scratch, strided};
use cluster_topk_abi::params::{JoinParams, MarkParams, ScalarType};

const THREADS: u32 = JoinParams::THREADS;

/// Writes the row of a query by each block.
///
/// # Safety
///
/// Launched with a block of [`JoinParams::THREADS`] threads for each query, and [`JoinParams::SHARED_BYTES`]
/// of dynamic shared memory; `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &JoinParams) {
    let query = u64::from(thread::block_index());
    let places = params.held + params.parts * params.length;
    let first = query * u64::from(places);
    // SAFETY: the prefix sum gives each item a place of its own, below `places`.
    let keys = unsafe { Global::<K>::new(params.row_keys + first * u64::from(K::BYTES), places.into()) };
    let ids = Global::<u64>::new(params.row_ids + first * 8, places.into());
    // SAFETY: the launch provides the memory.
    let scratch = unsafe { Shared::<u32>::carve(0, block_scan_scratch(THREADS)) };
    let mut written = 0;
    for tile in strided(0, places, THREADS) {
        let place = tile + thread::index();
        let (key, id) = if place < places { item::<K>(params, query, place) } else { (0, JoinParams::NO_ID) };
        let is_item = id != JoinParams::NO_ID;
        // SAFETY: the whole block is here, since `tile` is the same in all threads. The barrier below frees
        // the scratch.
        let (before, count) = unsafe { block_exclusive_sum::<THREADS>(scratch, is_item.into()) };
        if is_item {
            // SAFETY: the address of a key of the call.
            keys.store((written + before).into(), unsafe { Global::<K>::new(key, 1) }.load(0));
            ids.store((written + before).into(), id as u64);
        }
        written += count;
        // SAFETY: the whole block is here.
        unsafe { block::sync() };
    }
    if thread::index() == 0 {
        Global::<u32>::new(params.row_lengths + query * 4, 1).store(0, written);
    }
}

/// The address of the key at a place of the query's lists, and its id.
#[inline(always)]
fn item<K: Scalar>(params: &JoinParams, query: u64, place: u32) -> (u64, i64) {
    let key_bytes = u64::from(K::BYTES);
    let Some(place) = place.checked_sub(params.held) else {
        let at = query * u64::from(params.held) + u64::from(place);
        return (params.held_keys + at * key_bytes, read_scalar(params.held_ids + at * 8, ScalarType::I64));
    };
    let length = params.length.max(1);
    let part = u64::from(place / length);
    let at = (part * u64::from(params.queries) + query) * u64::from(length) + u64::from(place % length);
    let listed = read_scalar(params.ids + at * u64::from(params.id_type.bytes()), params.id_type);
    let id = if listed == params.no_id {
        JoinParams::NO_ID
    } else if params.table == 0 {
        listed.wrapping_add(read(&params.offsets, part))
    } else if (listed as u64) < params.table_len {
        read_scalar(params.table + (query * params.table_pitch + listed as u64) * 8, ScalarType::I64)
    } else {
        JoinParams::NO_ID
    };
    (params.keys + at * key_bytes, id)
}

/// Writes a mask that allows the keys of a chunk which have an id, and which the given mask allows. A thread
/// writes a word at a time.
///
/// # Safety
///
/// Launched with blocks of [`JoinParams::THREADS`] threads, at least as many threads as the rows take
/// together; `params` describes live device memory.
#[inline(always)]
pub unsafe fn mark(params: &MarkParams) {
    let (row, own, threads) = row_of_thread::<THREADS>(params.threads_log2);
    if row >= params.rows.into() {
        return;
    }
    let count = params.length.div_ceil(32);
    let ids = Global::<u64>::new(params.ids + row * params.id_pitch * 8, params.length.into());
    let words = Global::<u32>::new(params.words + row * u64::from(count) * 4, count.into());
    let (first_word, has_no_row) = table_row(&params.given.rows, row);
    let given = Global::<u32>::new(params.given.mask + first_word * 4, params.given.words.into());
    let allows_all = params.given.mask == 0 || has_no_row;
    for word in strided(own, count, threads) {
        let mut bits = 0;
        for bit in 0..(params.length - 32 * word).min(32) {
            let has_id = ids.load((32 * word + bit).into()) as i64 != JoinParams::NO_ID;
            bits |= u32::from(has_id) << bit;
        }
        if !allows_all {
            bits &= if word < params.given.words { given.load(word.into()) } else { 0 };
        }
        words.store(word.into(), bits);
    }
}
