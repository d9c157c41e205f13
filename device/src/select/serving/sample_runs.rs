//! Helpers for sampling the keys of a row. The sample consists of *runs* of adjacent keys. To sample one key
//! in every `step`, a hash chooses one out of every `step` consecutive runs of the row.

use crate::arch::Vec16;
use crate::arch::global::Global;
use crate::primitives::ordered_key::Key;

/// The number of keys in a run. A run is as long as a whole number of 32-byte memory sectors. With shorter
/// runs, a sample of the same size would need more memory requests.
pub(super) const KEYS_PER_RUN: u32 = 32;
/// The number of rounds whose loads are in flight together. In each *round*, a thread samples four adjacent
/// keys.
pub(super) const ROUNDS_IN_FLIGHT: usize = 4;

/// Maps `hash` to `0..count`, using the hash's high bits.
#[inline(always)]
pub(super) fn hash_to_range(hash: u32, count: u32) -> u32 {
    ((u64::from(hash) * u64::from(count)) >> 32) as u32
}

/// Starts loading the four keys from `index` on, or returns zeros if `index >= end`. The keys are returned
/// packed as in memory, so 16-bit keys fill only the first two words.
///
/// `index` must be a multiple of four, and `keys` must be aligned to 16 bytes.
#[inline(always)]
pub(super) fn load_four_keys<K: Key>(keys: Global<K>, index: u32, end: u32) -> Vec16 {
    // Both loads are predicated on `index < end`. "Once" is a cache hint that the keys are not read again.
    if K::BYTES == 4 {
        return keys.load16_once_if_below(index.into(), index, end);
    }
    let packed = keys.cast::<u64>().load_once_if_below((index / 4).into(), index, end, 0);
    Vec16([packed as u32, (packed >> 32) as u32, 0, 0])
}
