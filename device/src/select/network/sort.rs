//! The sorting network, which sorts the [words](super::words) in a warp's registers. Each lane first sorts
//! its own words with Batcher's odd-even merges, which need the fewest comparators. The lanes' sorted
//! sequences, or *runs*, are then combined with bitonic merges, in which every word has a partner in every
//! step.

use super::tile::SLOTS_PER_LANE;
use crate::arch::{opaque, thread, warp};

/// Divides the warp's 512 slots into groups of `len` adjacent slots, and sorts each group in ascending order.
/// `len` is a power of two up to 512, and each lane's `words` occupy adjacent slots.
///
/// # Safety
///
/// All 32 lanes must call this together, with the same `len`.
#[inline(always)]
pub(super) unsafe fn sort(words: &mut [u32; SLOTS_PER_LANE], len: u32) {
    sort_within_lane(words, len);
    // The number of lanes that each sorted run spans. `opaque` keeps the compiler from unrolling the loops,
    // which keeps the code small.
    let mut run_lanes = opaque(1);
    while run_lanes * (SLOTS_PER_LANE as u32) < len {
        // The first step of a merge reads the partner run backwards, so that both runs can be in ascending
        // order. XORing a lane's number with `2 * run_lanes - 1` gives the lane at the mirrored position in
        // the partner run.
        let mirrored = core::array::from_fn(|i| words[SLOTS_PER_LANE - 1 - i]);
        compare_across_lanes(words, mirrored, 2 * run_lanes - 1, run_lanes);
        let mut distance = run_lanes / 2;
        while distance > 0 {
            compare_across_lanes(words, *words, distance, distance);
            distance /= 2;
        }
        // The remaining steps of the merge compare words within one lane.
        merge_bitonic(words);
        run_lanes *= 2;
    }
}

/// Sorts each group of `len` adjacent words of this lane. If `len` exceeds the lane's 16 words, it sorts all
/// 16.
#[inline(always)]
fn sort_within_lane(words: &mut [u32; SLOTS_PER_LANE], len: u32) {
    const { assert!(SLOTS_PER_LANE == 16) };
    merge_odd_even::<1>(words, len);
    merge_odd_even::<2>(words, len);
    merge_odd_even::<4>(words, len);
    merge_odd_even::<8>(words, len);
}

/// Merges pairs of sorted runs of `RUN` words. Does nothing if `RUN` is at least `len`, the length of the
/// runs that the whole sort must produce.
#[inline(always)]
fn merge_odd_even<const RUN: usize>(words: &mut [u32; SLOTS_PER_LANE], len: u32) {
    if len <= RUN as u32 {
        return;
    }
    for step in 0..RUN.ilog2() + 1 {
        let distance = RUN >> step;
        for low in 0..SLOTS_PER_LANE {
            // Step 0 compares each word of the first run with the corresponding word of the second. In the
            // later steps, `low` must instead have the bit `distance` set, so that the comparisons cross the
            // boundaries between blocks of `2 * distance` words.
            let is_in_same_merge = low / (2 * RUN) == (low + distance) / (2 * RUN);
            if is_in_same_merge && (low & distance == 0) == (step == 0) {
                compare_and_swap(words, low, low + distance);
            }
        }
    }
}

/// Sorts a bitonic sequence: one that first rises and then falls, or a rotation of such a sequence.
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

/// Puts the smaller of two words at index `low`, and the larger at index `high`.
#[inline(always)]
fn compare_and_swap(words: &mut [u32; SLOTS_PER_LANE], low: usize, high: usize) {
    (words[low], words[high]) = (words[low].min(words[high]), words[low].max(words[high]));
}

/// Compares each of this lane's `words` with the corresponding element of the partner lane's `sent_words`.
/// The partner is lane `lane ^ partner_mask`. The lane for which `lane & high_bit` is 0 keeps the smaller
/// word, and its partner keeps the larger.
///
/// # Safety
///
/// All 32 lanes must call this together, with the same `partner_mask`, which must be below 32.
#[inline(always)]
unsafe fn compare_across_lanes(
    words: &mut [u32; SLOTS_PER_LANE],
    sent_words: [u32; SLOTS_PER_LANE],
    partner_mask: u32,
    high_bit: u32,
) {
    let is_low = thread::lane() & high_bit == 0;
    for (word, &sent) in words.iter_mut().zip(&sent_words) {
        let partner_word = warp::shuffle_xor(warp::FULL_MASK, sent, partner_mask);
        *word = if is_low { partner_word.min(*word) } else { partner_word.max(*word) };
    }
}

#[cfg(all(test, not(target_arch = "nvptx64")))]
mod tests {
    use super::*;

    /// By the zero-one principle, a comparator network that sorts all inputs of zeros and ones sorts every
    /// input.
    #[test]
    fn sort_within_lane_sorts_every_zero_one_input() {
        for len in [1, 2, 4, 8, 16] {
            for bits in 0..=u16::MAX {
                let mut words = core::array::from_fn(|i| u32::from(bits >> i & 1));
                let mut expected = words;
                expected.chunks_mut(len).for_each(<[u32]>::sort_unstable);
                sort_within_lane(&mut words, len as u32);
                assert_eq!(words, expected, "{bits:016b} in runs of {len}");
            }
        }
    }
}
