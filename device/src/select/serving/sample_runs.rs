//! Where the keys of a sample lie: in one *run* of adjacent keys out of every `step`, which a hash chooses.

use crate::arch::Vec16;
use crate::arch::global::Global;
use crate::primitives::ordered_key::Key;

/// The keys of a run: whole sectors. Shorter runs take more requests to memory for the same sample.
pub(super) const KEYS_PER_RUN: u32 = 32;
/// A thread loads four keys in each *round*. The loads of so many rounds are in flight together.
pub(super) const ROUNDS_IN_FLIGHT: usize = 4;

/// One of `0..count`, by the high bits of a `hash`.
#[inline(always)]
pub(super) fn hash_to_range(hash: u32, count: u32) -> u32 {
    ((u64::from(hash) * u64::from(count)) >> 32) as u32
}

/// Starts the load of the four keys from `at` on, a multiple of four, if that lies below `end`. They come as
/// they lie in memory, and `keys` begin at a multiple of 16 bytes.
#[inline(always)]
pub(super) fn load_four_keys<K: Key>(keys: Global<K>, at: u32, end: u32) -> Vec16 {
    if K::BYTES == 4 {
        return keys.load16_once_if_below(at.into(), at, end);
    }
    let four = keys.cast::<u64>().load_once_if_below((at / 4).into(), at, end, 0);
    Vec16([four as u32, (four >> 32) as u32, 0, 0])
}
