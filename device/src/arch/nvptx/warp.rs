//! Operations of a warp.
//!
//! For every function that takes a `mask`: **the lanes in it, and no others, execute the same call
//! together**; a lane that calls is in the mask. Of all these functions only [`sync`] orders memory accesses.

use super::intrinsics;

/// All 32 lanes.
pub const FULL_MASK: u32 = u32::MAX;
/// `shfl`'s clamp operand for a segment of 32 lanes, except for `up`.
const LAST_LANE: u32 = 31;

/// Waits for the lanes in `mask` and orders their memory accesses: PTX `bar.warp.sync`.
///
/// # Safety
///
/// The lanes in `mask` execute this call together; the calling lane is in it.
#[inline(always)]
pub unsafe fn sync(mask: u32) {
    intrinsics::warp_sync(mask)
}

/// A value that shuffles move.
pub trait Shuffle: Copy {
    /// Applies `f` to each 32-bit word.
    #[doc(hidden)]
    fn map_words(self, f: impl Fn(u32) -> u32) -> Self;
}

impl Shuffle for u32 {
    #[inline(always)]
    fn map_words(self, f: impl Fn(u32) -> u32) -> Self {
        f(self)
    }
}

impl Shuffle for u64 {
    #[inline(always)]
    fn map_words(self, f: impl Fn(u32) -> u32) -> Self {
        u64::from(f(self as u32)) | u64::from(f((self >> 32) as u32)) << 32
    }
}

/// The value of lane `lane` (modulo 32): PTX `shfl.sync.idx.b32`, once per 32-bit word.
///
/// # Safety
///
/// The lanes in `mask` execute this call together; the calling lane and `lane` are in it.
#[inline(always)]
pub unsafe fn shuffle<T: Shuffle>(mask: u32, value: T, lane: u32) -> T {
    value.map_words(|w| intrinsics::shfl_idx(mask, w, lane, LAST_LANE))
}

/// The value of the lane `delta` below, or this lane's own where there is none: PTX `shfl.sync.up.b32`.
///
/// # Safety
///
/// The lanes in `mask` execute this call together; the calling lane and the one read are in it.
#[inline(always)]
pub unsafe fn shuffle_up<T: Shuffle>(mask: u32, value: T, delta: u32) -> T {
    value.map_words(|w| intrinsics::shfl_up(mask, w, delta, 0))
}

/// The value of the lane whose index differs in the bits `lanes`: PTX `shfl.sync.bfly.b32`.
///
/// # Safety
///
/// The lanes in `mask` execute this call together; the calling lane and the one read are in it; `lanes < 32`.
#[inline(always)]
pub unsafe fn shuffle_xor<T: Shuffle>(mask: u32, value: T, lanes: u32) -> T {
    value.map_words(|w| intrinsics::shfl_xor(mask, w, lanes, LAST_LANE))
}

macro_rules! collective {
    ($($(#[$doc:meta])* $name:ident($value:ident: $t:ty) -> $r:ty = |$m:ident| $call:expr;)*) => {$(
        $(#[$doc])*
        ///
        /// # Safety
        ///
        /// The lanes in `mask` execute this call together; the calling lane is in it.
        #[inline(always)]
        pub unsafe fn $name($m: u32, $value: $t) -> $r {
            // SAFETY: the caller's promise.
            unsafe { $call }
        }
    )*};
}

collective! {
    /// The lanes of `mask` that passed `true`, as a mask: PTX `vote.sync.ballot.b32`.
    ballot(predicate: bool) -> u32 = |mask| intrinsics::vote_ballot(mask, predicate);
    /// Whether all lanes of `mask` passed `true`: PTX `vote.sync.all.pred`.
    all(predicate: bool) -> bool = |mask| intrinsics::vote_all(mask, predicate);
    /// The wrapping sum over `mask`: PTX `redux.sync.add.u32` (sm_80).
    reduce_add(value: u32) -> u32 = |mask| intrinsics::redux_add(value, mask);
    /// The least value over `mask`: PTX `redux.sync.min.u32` (sm_80).
    reduce_min(value: u32) -> u32 = |mask| intrinsics::redux_min(value, mask);
    /// The greatest value over `mask`: PTX `redux.sync.max.u32` (sm_80).
    reduce_max(value: u32) -> u32 = |mask| intrinsics::redux_max(value, mask);
}

/// Whether this lane is the one that the warp elected among `mask`: PTX `elect.sync` (sm_90, PTX ISA 8.0).
///
/// The lane elected is the same at every call with the same mask.
///
/// # Safety
///
/// The lanes in `mask` execute this call together; the calling lane is in it.
#[cfg(feature = "cluster")]
#[inline(always)]
pub unsafe fn elect(mask: u32) -> bool {
    let elected = intrinsics::elect(mask);
    elected.is_this_lane
}

/// The lanes below this one, as a mask: PTX `%lanemask_lt`. Any thread.
#[inline(always)]
pub fn lanes_below() -> u32 {
    intrinsics::lanemask_lt()
}
