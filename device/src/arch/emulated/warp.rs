//! Warp-level collectives: synchronisation, shuffles, votes and reductions.
//!
//! If a function takes a `mask`, **exactly the lanes in that mask must execute the call together**, so the
//! mask must include the calling lane. Only [`sync`] orders memory accesses.

use super::thread;
use cluster_topk_emulate::device::{self, From as SourceLane, Vote};

/// The mask of all 32 lanes.
pub const FULL_MASK: u32 = u32::MAX;

/// Waits for the lanes in `mask`, and orders their memory accesses (PTX `bar.warp.sync`).
///
/// # Safety
///
/// `mask` must include the calling lane, and all lanes in it must execute this call together.
#[track_caller]
pub unsafe fn sync(mask: u32) {
    device::warp_sync(mask);
}

/// A type that warp shuffles can move between lanes.
pub trait Shuffle: Copy {
    #[doc(hidden)]
    fn to_bits(self) -> u64;
    #[doc(hidden)]
    fn from_bits(bits: u64) -> Self;
}

macro_rules! impl_shuffle {
    ($($t:ty)*) => {$(
        impl Shuffle for $t {
            fn to_bits(self) -> u64 {
                self.into()
            }
            fn from_bits(bits: u64) -> Self {
                bits as $t
            }
        }
    )*};
}
impl_shuffle!(u32 u64);

/// Defines one shuffle function for each entry `name(argument) = source lane;`.
macro_rules! shuffles {
    ($($(#[$doc:meta])* $name:ident($arg:ident) = $from:expr;)*) => {$(
        $(#[$doc])*
        ///
        /// # Safety
        ///
        /// `mask` must include the calling lane and the source lane, and all lanes in it must execute this
        /// call together.
        #[track_caller]
        pub unsafe fn $name<T: Shuffle>(mask: u32, value: T, $arg: u32) -> T {
            T::from_bits(device::shuffle(mask, value.to_bits(), $from))
        }
    )*};
}

shuffles! {
    /// Returns the `value` of lane `lane`, which is taken modulo 32 (PTX `shfl.sync.idx.b32`, once per 32-bit
    /// word).
    shuffle(lane) = SourceLane::Lane(lane);
    /// Returns the `value` of the lane that is `delta` below this one. If there is no such lane, returns this
    /// lane's `value` (PTX `shfl.sync.up.b32`).
    shuffle_up(delta) = SourceLane::Below(delta);
    /// Returns the `value` of the lane whose index is this lane's index XOR `xor_mask`, which must be below
    /// 32 (PTX `shfl.sync.bfly.b32`).
    shuffle_xor(xor_mask) = SourceLane::Xor(xor_mask);
}

/// Defines one vote or reduction for each entry. After `=` come the emulator's `Vote` variant, and a closure
/// that converts the emulator's `u32` result.
macro_rules! collective {
    ($($(#[$doc:meta])* $name:ident($value:ident: $value_type:ty) -> $result_type:ty = $vote:ident, |$out:ident| $result:expr;)*) => {$(
        $(#[$doc])*
        ///
        /// # Safety
        ///
        /// `mask` must include the calling lane, and all lanes in it must execute this call together.
        #[track_caller]
        pub unsafe fn $name(mask: u32, $value: $value_type) -> $result_type {
            let $out = device::vote(mask, Vote::$vote, $value.into());
            $result
        }
    )*};
}

collective! {
    /// Returns the bitmask of the lanes in `mask` that passed `true` (PTX `vote.sync.ballot.b32`).
    ballot(predicate: bool) -> u32 = Ballot, |lanes| lanes;
    /// Returns whether all lanes in `mask` passed `true` (PTX `vote.sync.all.pred`).
    all(predicate: bool) -> bool = All, |all| all != 0;
    /// Returns the wrapping sum of `value` over the lanes in `mask` (PTX `redux.sync.add.u32`).
    reduce_add(value: u32) -> u32 = Add, |sum| sum;
    /// Returns the minimum of `value` over the lanes in `mask` (PTX `redux.sync.min.u32`).
    reduce_min(value: u32) -> u32 = Min, |min| min;
    /// Returns the maximum of `value` over the lanes in `mask` (PTX `redux.sync.max.u32`).
    reduce_max(value: u32) -> u32 = Max, |max| max;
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
#[track_caller]
pub unsafe fn elect(mask: u32) -> bool {
    device::vote(mask, Vote::Elect, 0) != 0
}

/// Returns the bitmask of the lanes below this one (PTX `%lanemask_lt`).
pub fn lanes_below() -> u32 {
    (1 << thread::lane()) - 1
}
