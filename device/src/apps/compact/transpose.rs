//! Copies interleaved segments, such as the columns of a matrix, to rows in the workspace.
//!
//! A block moves one [tile](TransposeTile) through shared memory. Adjacent threads load keys of adjacent
//! segments, and store adjacent keys of one segment, so both loads and stores use whole sectors.

use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, block, thread};
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::params::TransposeParams;
use cluster_topk_abi::policy::TransposeTile;
use core::array::from_fn;

const THREADS: u32 = TransposeTile::THREADS;
const KEYS_PER_THREAD: usize = TransposeTile::MAX_KEYS_PER_THREAD as usize;

/// The keys of a block. At the edges they are fewer than a tile has room for.
#[derive(Clone, Copy)]
struct TileExtent {
    first_segment: u32,
    segment_count: u32,
    first_key: u32,
    key_count: u32,
}

/// Copies a tile.
///
/// # Safety
///
/// Launched with a block of [`TransposeTile::THREADS`] threads for each tile, and its
/// [`bytes`](TransposeTile::bytes) of dynamic shared memory. `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Key>(params: &TransposeParams) {
    let (tile, part) = (params.tile, block_tile_extent(params));
    let words = Shared::<K::Ordered>::carve(0, tile.width() * tile.pitch);
    load_tile::<K>(params, part, words);
    block::sync();
    store_tile::<K>(params, part, words);
}

/// Neighbouring blocks read neighbouring keys.
#[inline(always)]
fn block_tile_extent(params: &TransposeParams) -> TileExtent {
    let TransposeParams { segments, length, tile, .. } = *params;
    let across = (segments + tile.width() - 1).wrapping_shr(tile.width_log2).max(1);
    let first_segment = thread::block_index() % across * tile.width();
    let first_key = thread::block_index() / across * tile.height;
    TileExtent {
        first_segment,
        segment_count: (segments - first_segment).min(tile.width()),
        first_key,
        key_count: (length - first_key).min(tile.height),
    }
}

/// Brings this thread's keys, which are of one segment, to shared memory.
///
/// # Safety
///
/// As for [`run`], with the part of this block.
#[inline(always)]
unsafe fn load_tile<K: Key>(params: &TransposeParams, part: TileExtent, words: Shared<K::Ordered>) {
    let tile = params.tile;
    let segment = thread::index() & (tile.width() - 1);
    let (first, step) =
        (thread::index().wrapping_shr(tile.width_log2), THREADS.wrapping_shr(tile.width_log2));
    let end = if segment < part.segment_count { part.key_count } else { 0 };
    let key_at = |nth: usize| first + nth as u32 * step;

    let keys = Global::<K>::new(params.keys, u64::MAX);
    let front = params.axis.first_key_offset((part.first_segment + segment).into());
    let front = front.wrapping_add(u64::from(part.first_key + first).wrapping_mul(params.key_stride));
    let stride = u64::from(step).wrapping_mul(params.key_stride);
    let loaded: [K; KEYS_PER_THREAD] = from_fn(|nth| {
        keys.load_once_if_below(
            front.wrapping_add((nth as u64).wrapping_mul(stride)),
            key_at(nth),
            end,
            K::ZERO,
        )
    });
    for (nth, &key) in loaded.iter().enumerate() {
        if key_at(nth) < end {
            words.store(segment * tile.pitch + key_at(nth), params.magnitude.apply(key).zero_extended());
        }
    }
}

/// Writes this thread's keys from shared memory to the rows.
///
/// # Safety
///
/// As for [`load`], and a barrier has followed that.
#[inline(always)]
unsafe fn store_tile<K: Key>(params: &TransposeParams, part: TileExtent, words: Shared<K::Ordered>) {
    let (tile, length) = (params.tile, u64::from(params.length));
    let rows = Global::<K>::new(params.rows_out, u64::from(params.segments) * length);
    let front = u64::from(part.first_segment) * length + u64::from(part.first_key);
    for nth in 0..KEYS_PER_THREAD as u32 {
        let (segment, key) = tile.segment_and_key(thread::index() + nth * THREADS);
        if segment < part.segment_count && key < part.key_count {
            let word = words.load(segment * tile.pitch + key);
            rows.store(front + u64::from(segment) * length + u64::from(key), K::truncate(word.widen()));
        }
    }
}
