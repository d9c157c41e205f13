//! Values and counters that the assembler is not to treat as the same in all lanes of a warp.

use crate::arch::warp;
use crate::primitives::region::Region;

/// The same value, of which the assembler cannot tell that all lanes share it. It would keep all that follows
/// from it in its few uniform registers, and wait for each load into one of these before the next.
#[inline(always)]
pub(super) fn in_each_lane(value: u32) -> u32 {
    // The last lane is below none.
    value + (warp::lanes_below() >> 31)
}

/// Adds to a `counter`, and returns what it has been. The assembler would first add up the lanes that come
/// here, which takes longer if they are few.
#[inline(always)]
pub(super) fn take_places(counter: &mut Region<u32>, count: u32) -> u32 {
    counter.get_mut().fetch_add(in_each_lane(0), count)
}
