//! How a row is streamed.
//!
//! A warp reads a *turn* of 2 KiB at a time. Its *ring* in shared memory has a *buffer* for each of two
//! turns, so the next is on its way while it filters one. A lane reads only what it has copied itself, and so
//! needs no barrier.

use super::keys::VECTORS_PER_BATCH;
use super::lane;
use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{copy, opaque};
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use cluster_topk_abi::params::ServingPlan;

/// The vectors of a turn.
pub(super) const VECTORS_PER_CHUNK: u32 = VECTORS_PER_BATCH as u32 * WARP_SIZE;
const _: () = assert!(16 * VECTORS_PER_CHUNK == ServingPlan::BYTES_PER_CHUNK);

/// The words from a lane's first vector in a buffer to the end of its last.
pub(super) const LANE_SPAN_WORDS: u32 = 4 * (VECTORS_PER_CHUNK - WARP_SIZE + 1);

/// Asks for the turn that begins with vector `turn` of the `keys`. `buffer` begins with this lane's first
/// vector. From vector `end` on, the last one is copied again.
#[inline(always)]
pub(super) fn request_chunk<K: Key>(keys: Global<K>, turn: u32, end: u32, buffer: Shared<u32>) {
    if turn + VECTORS_PER_CHUNK <= end {
        copy_full_chunk(keys, turn, buffer);
    } else if turn < end {
        for_each_lane_vector(turn, end, buffer, |to, number| copy::start(to, keys_from_vector(keys, number)));
    }
    copy::commit();
}

/// Starts the copies of a whole turn.
#[inline(always)]
pub(super) fn copy_full_chunk<K: Key>(keys: Global<K>, turn: u32, buffer: Shared<u32>) {
    let first = keys_from_vector(keys, turn + lane());
    for ahead in (0..VECTORS_PER_BATCH as u32).map(|nth| nth * WARP_SIZE) {
        copy::start(buffer.slice(4 * ahead, 4), keys_from_vector(first, ahead));
    }
}

/// Calls `each` with this lane's places in the `buffer`, and with the vector below `end` that belongs there.
#[inline(always)]
pub(super) fn for_each_lane_vector(
    turn: u32,
    end: u32,
    buffer: Shared<u32>,
    each: impl Fn(Shared<u32>, u32),
) {
    for ahead in strided(0, opaque(VECTORS_PER_CHUNK), WARP_SIZE) {
        each(buffer.slice(4 * ahead, 4), (turn + lane() + ahead).min(end - 1));
    }
}

/// The `keys` from vector `number` on.
#[inline(always)]
pub(super) fn keys_from_vector<K: Key>(keys: Global<K>, number: u32) -> Global<K> {
    keys.slice(u64::from(number) * K::PER_VEC16 as u64, u64::MAX)
}
