//! The sorting network. A lane sorts its own words by Batcher's odd-even merges, which need the fewest
//! comparators. Lanes merge theirs by bitonic merges, in which every word has a partner at each step.

use super::tile::SLOTS_PER_LANE;
use crate::arch::{opaque, thread, warp};

/// Sorts each run of `len` slots, a power of two up to 512. A lane's words are in adjacent slots.
///
/// # Safety
///
/// All 32 lanes call it together with the same `len`.
#[inline(always)]
pub(super) unsafe fn sort(words: &mut [u32; SLOTS_PER_LANE], len: u32) {
    sort_within_lane(words, len);
    // The words of so many lanes are sorted. Opaque, so that the loops stay rolled and the code short.
    let mut lanes = opaque(1);
    while lanes * (SLOTS_PER_LANE as u32) < len {
        // The second run of each pair is read backwards, so both ascend afterwards.
        let mirrored = core::array::from_fn(|nth| words[SLOTS_PER_LANE - 1 - nth]);
        compare_across_lanes(words, mirrored, 2 * lanes - 1, lanes);
        let mut half = lanes / 2;
        while half > 0 {
            compare_across_lanes(words, *words, half, half);
            half /= 2;
        }
        merge_bitonic(words);
        lanes *= 2;
    }
}

/// Sorts each run of `len` words, or all if there are fewer.
#[inline(always)]
fn sort_within_lane(words: &mut [u32; SLOTS_PER_LANE], len: u32) {
    const { assert!(SLOTS_PER_LANE == 16) };
    merge_odd_even::<1>(words, len);
    merge_odd_even::<2>(words, len);
    merge_odd_even::<4>(words, len);
    merge_odd_even::<8>(words, len);
}

/// Merges sorted runs of `RUN` words two by two, unless runs of `len` are all that is wanted.
#[inline(always)]
fn merge_odd_even<const RUN: usize>(words: &mut [u32; SLOTS_PER_LANE], len: u32) {
    if len <= RUN as u32 {
        return;
    }
    for step in 0..RUN.ilog2() + 1 {
        let distance = RUN >> step;
        for low in 0..SLOTS_PER_LANE {
            let is_in_one_pair = low / (2 * RUN) == (low + distance) / (2 * RUN);
            if is_in_one_pair && (low & distance == 0) == (step == 0) {
                compare_and_swap(words, low, low + distance);
            }
        }
    }
}

/// Sorts words that first rise and then fall, or a rotation of such.
#[inline(always)]
fn merge_bitonic(words: &mut [u32; SLOTS_PER_LANE]) {
    for step in 0..SLOTS_PER_LANE.ilog2() {
        let distance = (SLOTS_PER_LANE / 2) >> step;
        for low in 0..SLOTS_PER_LANE {
            if low & distance == 0 {
                compare_and_swap(words, low, low | distance);
            }
        }
    }
}

/// A comparator.
#[inline(always)]
fn compare_and_swap(words: &mut [u32; SLOTS_PER_LANE], low: usize, high: usize) {
    (words[low], words[high]) = (words[low].min(words[high]), words[low].max(words[high]));
}

/// Compares each word with the one that is `offered` by the lane whose number differs in the bits `lanes`.
/// The lane without the bit `high` keeps the lesser.
///
/// # Safety
///
/// All 32 lanes call it together with the same `lanes`, which is below 32.
#[inline(always)]
unsafe fn compare_across_lanes(
    words: &mut [u32; SLOTS_PER_LANE],
    offered: [u32; SLOTS_PER_LANE],
    lanes: u32,
    high: u32,
) {
    let is_low = thread::lane() & high == 0;
    for (word, &offered) in words.iter_mut().zip(&offered) {
        let other = warp::shuffle_xor(warp::FULL_MASK, offered, lanes);
        *word = if is_low { other.min(*word) } else { other.max(*word) };
    }
}

#[cfg(all(test, not(target_arch = "nvptx64")))]
mod tests {
    use super::*;

    /// A comparator network that is right for all inputs of zeros and ones is right for all inputs.
    #[test]
    fn a_lane_sorts_all_zeros_and_ones() {
        for len in [1, 2, 4, 8, 16] {
            for bits in 0..=u16::MAX {
                let mut words = core::array::from_fn(|at| u32::from(bits >> at & 1));
                let mut expected = words;
                expected.chunks_mut(len).for_each(<[u32]>::sort_unstable);
                sort_within_lane(&mut words, len as u32);
                assert_eq!(words, expected, "{bits:016b} in runs of {len}");
            }
        }
    }
}
