//! Warp-level collectives: synchronisation, shuffles, votes and reductions.
//!
//! If a function takes a `mask`, **exactly the lanes in that mask must execute the call together**, so the
//! mask must include the calling lane. Only [`sync`] orders memory accesses.

use super::intrinsics;

/// The mask of all 32 lanes.
pub const FULL_MASK: u32 = u32::MAX;
/// The last operand (the *clamp*) of `shfl.idx` and `shfl.bfly`, which is the highest lane that may be read.
/// For `shfl.up` that operand is the lowest such lane, so it is 0.
const LAST_LANE: u32 = 31;

/// Waits for the lanes in `mask`, and orders their memory accesses (PTX `bar.warp.sync`).
///
/// # Safety
///
/// `mask` must include the calling lane, and all lanes in it must execute this call together.
#[inline(always)]
pub unsafe fn sync(mask: u32) {
    intrinsics::warp_sync(mask)
}

/// A type that warp shuffles can move between lanes.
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

/// Returns the `value` of lane `lane`, which is taken modulo 32 (PTX `shfl.sync.idx.b32`, once per 32-bit
/// word).
///
/// # Safety
///
/// `mask` must include the calling lane and the source lane, and all lanes in it must execute this call
/// together.
#[inline(always)]
pub unsafe fn shuffle<T: Shuffle>(mask: u32, value: T, lane: u32) -> T {
    value.map_words(|word| intrinsics::shfl_idx(mask, word, lane, LAST_LANE))
}

/// Returns the `value` of the lane that is `delta` below this one. If there is no such lane, returns this
/// lane's `value` (PTX `shfl.sync.up.b32`).
///
/// # Safety
///
/// `mask` must include the calling lane and the source lane, and all lanes in it must execute this call
/// together.
#[inline(always)]
pub unsafe fn shuffle_up<T: Shuffle>(mask: u32, value: T, delta: u32) -> T {
    value.map_words(|word| intrinsics::shfl_up(mask, word, delta, 0))
}

/// Returns the `value` of the lane whose index is this lane's index XOR `xor_mask` (PTX
/// `shfl.sync.bfly.b32`).
///
/// # Safety
///
/// `mask` must include the calling lane and the source lane, and all lanes in it must execute this call
/// together. `xor_mask` must be below 32.
#[inline(always)]
pub unsafe fn shuffle_xor<T: Shuffle>(mask: u32, value: T, xor_mask: u32) -> T {
    value.map_words(|word| intrinsics::shfl_xor(mask, word, xor_mask, LAST_LANE))
}

/// Defines one warp operation for each entry, and adds the `# Safety` section that they all share.
macro_rules! collective {
    ($($(#[$doc:meta])* $name:ident($value:ident: $value_type:ty) -> $result_type:ty = |$mask:ident| $call:expr;)*) => {$(
        $(#[$doc])*
        ///
        /// # Safety
        ///
        /// `mask` must include the calling lane, and all lanes in it must execute this call together.
        #[inline(always)]
        pub unsafe fn $name($mask: u32, $value: $value_type) -> $result_type {
            // SAFETY: the caller guarantees that the lanes in `mask` execute this call together.
            unsafe { $call }
        }
    )*};
}

collective! {
    /// Returns the bitmask of the lanes in `mask` that passed `true` (PTX `vote.sync.ballot.b32`).
    ballot(predicate: bool) -> u32 = |mask| intrinsics::vote_ballot(mask, predicate);
    /// Returns whether all lanes in `mask` passed `true` (PTX `vote.sync.all.pred`).
    all(predicate: bool) -> bool = |mask| intrinsics::vote_all(mask, predicate);
    /// Returns the wrapping sum of `value` over the lanes in `mask` (PTX `redux.sync.add.u32`).
    reduce_add(value: u32) -> u32 = |mask| intrinsics::redux_add(value, mask);
    /// Returns the minimum of `value` over the lanes in `mask` (PTX `redux.sync.min.u32`).
    reduce_min(value: u32) -> u32 = |mask| intrinsics::redux_min(value, mask);
    /// Returns the maximum of `value` over the lanes in `mask` (PTX `redux.sync.max.u32`).
    reduce_max(value: u32) -> u32 = |mask| intrinsics::redux_max(value, mask);
}

/// Elects one of the lanes in `mask`, and returns `true` only in that lane (PTX `elect.sync`; sm_90, PTX ISA
/// 8.0).
///
/// Every call with the same mask elects the same lane.
///
/// # Safety
///
/// `mask` must include the calling lane, and all lanes in it must execute this call together.
#[cfg(feature = "cluster")]
#[inline(always)]
pub unsafe fn elect(mask: u32) -> bool {
    let elected = intrinsics::elect(mask);
    elected.is_this_lane
}

/// Returns the bitmask of the lanes below this one (PTX `%lanemask_lt`).
#[inline(always)]
pub fn lanes_below() -> u32 {
    intrinsics::lanemask_lt()
}
