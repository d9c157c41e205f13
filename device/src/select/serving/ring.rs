//! The ring buffers through which a long row is streamed from global memory.
//!
//! A warp reads the row in *chunks* of 2 KiB. Its *ring* in shared memory consists of two *buffers* that each
//! hold one chunk, so the next chunk is being copied while the warp filters the current one. Lane `l` copies
//! the chunk's 16-byte vectors `l`, `l + 32`, …. It reads only the vectors that it has copied itself, so no
//! barrier is needed.

use super::keys::VECTORS_PER_BATCH;
use super::lane;
use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{copy, opaque};
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use cluster_topk_abi::params::ServingPlan;

/// The number of 16-byte vectors in a chunk.
pub(super) const VECTORS_PER_CHUNK: u32 = VECTORS_PER_BATCH as u32 * WARP_SIZE;
const _: () = assert!(16 * VECTORS_PER_CHUNK == ServingPlan::BYTES_PER_CHUNK);

/// The distance in words from the start of a lane's first vector in a buffer to the end of its last vector.
pub(super) const LANE_SPAN_WORDS: u32 = 4 * (VECTORS_PER_CHUNK - WARP_SIZE + 1);

/// Starts copying this lane's vectors of the chunk that begins at vector `chunk_start` of `keys`. `buffer`
/// must point at this lane's first vector.
///
/// `end` is the number of vectors in `keys`. In a partial chunk, vector `end - 1` is copied in place of the
/// vectors from `end` on. Every call commits one `cp.async` group, even if it has nothing to copy, so that
/// the caller can wait for a chunk by counting groups.
#[inline(always)]
pub(super) fn request_chunk<K: Key>(keys: Global<K>, chunk_start: u32, end: u32, buffer: Shared<u32>) {
    if chunk_start + VECTORS_PER_CHUNK <= end {
        copy_full_chunk(keys, chunk_start, buffer);
    } else if chunk_start < end {
        for_each_lane_vector(chunk_start, end, buffer, |destination, vector| {
            copy::start(destination, keys_from_vector(keys, vector))
        });
    }
    copy::commit();
}

/// Starts copying this lane's vectors of the chunk that begins at vector `chunk_start`, without checking for
/// the end of the row.
#[inline(always)]
pub(super) fn copy_full_chunk<K: Key>(keys: Global<K>, chunk_start: u32, buffer: Shared<u32>) {
    let first = keys_from_vector(keys, chunk_start + lane());
    for offset in (0..VECTORS_PER_BATCH as u32).map(|i| i * WARP_SIZE) {
        copy::start(buffer.slice(4 * offset, 4), keys_from_vector(first, offset));
    }
}

/// Calls `visit(destination, vector)` for each of this lane's vectors of the chunk that begins at vector
/// `chunk_start`. `destination` is the vector's slot in `buffer`, and `vector` is its index in the row,
/// clamped to `end - 1`.
#[inline(always)]
pub(super) fn for_each_lane_vector(
    chunk_start: u32,
    end: u32,
    buffer: Shared<u32>,
    visit: impl Fn(Shared<u32>, u32),
) {
    // `opaque` keeps the compiler from unrolling the loop.
    for offset in strided(0, opaque(VECTORS_PER_CHUNK), WARP_SIZE) {
        visit(buffer.slice(4 * offset, 4), (chunk_start + lane() + offset).min(end - 1));
    }
}

/// Returns the part of `keys` that begins at the 16-byte vector with index `vector`. The result's length is
/// `u64::MAX`, so the caller must keep its accesses within `keys`.
#[inline(always)]
pub(super) fn keys_from_vector<K: Key>(keys: Global<K>, vector: u32) -> Global<K> {
    keys.slice(u64::from(vector) * K::PER_VEC16 as u64, u64::MAX)
}
