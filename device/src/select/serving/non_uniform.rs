//! Helpers that hide from the assembler that a value is *uniform*, that is, the same in all lanes of a warp.

use crate::arch::{opaque, warp};
use crate::primitives::region::SharedRegion;

/// Returns `value` unchanged, but in a way that the assembler cannot recognise as uniform.
///
/// The assembler would otherwise keep everything that is derived from the value in its few uniform registers,
/// and would wait for each load into such a register before it issues the next load.
#[inline(always)]
pub(super) fn as_non_uniform(value: u32) -> u32 {
    // Bit 31 of `lanes_below` is never set, so this adds zero.
    value + (warp::lanes_below() >> 31)
}

/// Returns a zero that the assembler cannot recognise as uniform. The compiler recomputes it for each use
/// instead of keeping it in a register.
#[inline(always)]
pub(super) fn non_uniform_zero() -> u32 {
    opaque(warp::lanes_below()) >> 31
}

/// Reserves `count` consecutive slots of a list by atomically adding to its `counter`, and returns the first
/// of these slots.
///
/// The address is made non-uniform on purpose. With a uniform address, the assembler would first sum the
/// counts of the active lanes, which is slower if only a few lanes are active.
#[inline(always)]
pub(super) fn reserve_slots(counter: &mut SharedRegion<u32>, count: u32) -> u32 {
    counter.get_mut().fetch_add(non_uniform_zero(), count)
}
