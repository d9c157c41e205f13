//! How a row is streamed.
//!
//! A warp reads a *turn* of 2 KiB at a time. Its *ring* in shared memory has a *buffer* for each of two
//! turns, so the next is on its way while it filters one. A lane reads only what it has copied itself, and so
//! needs no barrier.

use super::keys::BATCH;
use super::lane;
use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use crate::arch::{copy, opaque};
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use cluster_topk_abi::params::ServingPlan;

/// The vectors of a turn.
pub(super) const TURN: u32 = BATCH as u32 * WARP;
const _: () = assert!(16 * TURN == ServingPlan::TURN_BYTES);

/// Asks for the turn that begins with vector `turn` of the `keys`. `buffer` begins with this lane's first
/// vector. From vector `end` on, the last one is copied again.
#[inline(always)]
pub(super) fn request<K: Key>(keys: Global<K>, turn: u32, end: u32, buffer: Shared<u32>) {
    let per_vector = K::PER_VEC16 as u64;
    let vector = |number: u32| keys.slice(u64::from(number) * per_vector, u64::MAX);
    if turn + TURN <= end {
        let first = vector(turn + lane());
        for ahead in (0..BATCH as u32).map(|nth| nth * WARP) {
            copy::start(buffer.slice(4 * ahead, 4), first.slice(u64::from(ahead) * per_vector, per_vector));
        }
    } else if turn < end {
        for ahead in strided(0, opaque(TURN), WARP) {
            copy::start(buffer.slice(4 * ahead, 4), vector((turn + lane() + ahead).min(end - 1)));
        }
    }
    copy::commit();
}
