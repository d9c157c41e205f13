//! Copies interleaved segments, such as the columns of a matrix, to rows in the workspace. If the call
//! selects by magnitude, the copy holds the keys' magnitudes.
//!
//! A block moves one [tile](TransposeTile) through shared memory. Adjacent threads load keys of adjacent
//! segments, and store adjacent keys of one segment, so both loads and stores use whole 32-byte memory
//! sectors.

use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, block, thread};
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::params::TransposeParams;
use cluster_topk_abi::policy::TransposeTile;
use core::array::from_fn;

const THREADS: u32 = TransposeTile::THREADS;
const KEYS_PER_THREAD: usize = TransposeTile::MAX_KEYS_PER_THREAD as usize;

/// The segments and keys that one block copies. At the edges of the matrix, they do not fill a whole tile.
#[derive(Clone, Copy)]
struct TileExtent {
    first_segment: u32,
    segment_count: u32,
    first_key: u32,
    key_count: u32,
}

/// Transposes one tile per block.
///
/// # Safety
///
/// The kernel must be launched with one block of [`TransposeTile::THREADS`] threads per tile, and
/// [`TransposeTile::shared_bytes`] of dynamic shared memory. `params` must describe live device memory.
#[inline(always)]
pub unsafe fn run<K: Key>(params: &TransposeParams) {
    let (tile, extent) = (params.tile, block_tile_extent(params));
    // The tile does not hold ordered keys. Their type only serves to widen narrow keys to a whole word.
    let shared_tile = Shared::<K::Ordered>::carve(0, tile.width() * tile.pitch);
    load_tile::<K>(params, extent, shared_tile);
    block::sync();
    store_tile::<K>(params, extent, shared_tile);
}

/// Returns the extent of this block's tile. Consecutive blocks take adjacent segments, so that they read
/// adjacent memory.
#[inline(always)]
fn block_tile_extent(params: &TransposeParams) -> TileExtent {
    let TransposeParams { segments, length, tile, .. } = *params;
    let tiles_across = (segments + tile.width() - 1).wrapping_shr(tile.width_log2).max(1);
    let first_segment = thread::block_index() % tiles_across * tile.width();
    let first_key = thread::block_index() / tiles_across * tile.height;
    TileExtent {
        first_segment,
        segment_count: (segments - first_segment).min(tile.width()),
        first_key,
        key_count: (length - first_key).min(tile.height),
    }
}

/// Copies this thread's keys, which all belong to one segment, from the input to `shared_tile`.
///
/// # Safety
///
/// The conditions of [`run`] apply, and `extent` must be the result of [`block_tile_extent`].
#[inline(always)]
unsafe fn load_tile<K: Key>(params: &TransposeParams, extent: TileExtent, shared_tile: Shared<K::Ordered>) {
    let tile = params.tile;
    // `segment` counts from the tile's first segment.
    let segment = thread::index() & (tile.width() - 1);
    let (thread_first_key, key_step) =
        (thread::index().wrapping_shr(tile.width_log2), THREADS.wrapping_shr(tile.width_log2));
    let key_count = if segment < extent.segment_count { extent.key_count } else { 0 };
    let key_in_tile = |i: usize| thread_first_key + i as u32 * key_step;

    let keys = Global::<K>::new(params.keys, u64::MAX);
    let start = params.axis.first_key_offset((extent.first_segment + segment).into());
    let start =
        start.wrapping_add(u64::from(extent.first_key + thread_first_key).wrapping_mul(params.key_stride));
    let stride = u64::from(key_step).wrapping_mul(params.key_stride);
    // A key whose position in the tile is not below `key_count` is not loaded.
    let loaded: [K; KEYS_PER_THREAD] = from_fn(|i| {
        keys.load_once_if_below(
            start.wrapping_add((i as u64).wrapping_mul(stride)),
            key_in_tile(i),
            key_count,
            K::ZERO,
        )
    });
    for (i, &key) in loaded.iter().enumerate() {
        if key_in_tile(i) < key_count {
            shared_tile
                .store(segment * tile.pitch + key_in_tile(i), params.magnitude.apply(key).zero_extended());
        }
    }
}

/// Copies this thread's keys from `shared_tile` to the output rows.
///
/// # Safety
///
/// The conditions of [`load_tile`] apply, and a block barrier must separate the two calls.
#[inline(always)]
unsafe fn store_tile<K: Key>(params: &TransposeParams, extent: TileExtent, shared_tile: Shared<K::Ordered>) {
    let (tile, length) = (params.tile, u64::from(params.length));
    let rows = Global::<K>::new(params.rows_out, u64::from(params.segments) * length);
    let tile_start = u64::from(extent.first_segment) * length + u64::from(extent.first_key);
    for i in 0..KEYS_PER_THREAD as u32 {
        let (segment, key) = tile.segment_and_key(thread::index() + i * THREADS);
        if segment < extent.segment_count && key < extent.key_count {
            let key_bits = shared_tile.load(segment * tile.pitch + key);
            rows.store(
                tile_start + u64::from(segment) * length + u64::from(key),
                K::truncate(key_bits.widen()),
            );
        }
    }
}
