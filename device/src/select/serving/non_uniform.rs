//! Values and counters that the assembler is not to treat as the same in all lanes of a warp.

use crate::arch::{opaque, warp};
use crate::primitives::region::SharedRegion;

/// The same value, of which the assembler cannot tell that all lanes share it. It would keep all that follows
/// from it in its few uniform registers, and wait for each load into one of these before the next.
#[inline(always)]
pub(super) fn as_non_uniform(value: u32) -> u32 {
    // The last lane is below none.
    value + (warp::lanes_below() >> 31)
}

/// The same for zero. The compiler computes it anew for each use, and keeps no register for it.
#[inline(always)]
pub(super) fn non_uniform_zero() -> u32 {
    opaque(warp::lanes_below()) >> 31
}

/// Adds to a `counter`, and returns what it has been. The assembler would first add up the lanes that come
/// here, which takes longer if they are few.
#[inline(always)]
pub(super) fn reserve_slots(counter: &mut SharedRegion<u32>, count: u32) -> u32 {
    counter.get_mut().fetch_add(non_uniform_zero(), count)
}
