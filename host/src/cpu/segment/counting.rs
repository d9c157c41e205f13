//! Selects from a very short segment by counting: a key's output slot is the number of better keys. This
//! needs neither a bound nor a sort.

use crate::cpu::io::output::RowWriter;
use crate::cpu::ranks::SegmentRanks;
use crate::cpu::rules::{PreferredTies, SelectionRules};
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, dispatch};
use crate::key::Key;
use cluster_topk_abi::key_order::KeyBits;

/// The maximum length of a segment. Each key needs one bit of a `u64`.
const MAX_LEN: usize = 64;

/// Writes the min(`k`, `ranks.len()`) best items, best first. The segment must not be empty. If this method
/// does not apply, it writes nothing and returns false.
#[inline]
pub(super) fn select<K: Key>(
    ranks: SegmentRanks<'_, K>,
    k: usize,
    rules: SelectionRules,
    writer: &mut RowWriter<'_, '_, K>,
) -> bool {
    if !rules.selects_in_output_order() {
        return false;
    }
    match ranks.len() {
        0..=8 => dispatch(CountingSelectOp::<_, 8> { ranks, k, rules, writer }),
        9..=16 => dispatch(CountingSelectOp::<_, 16> { ranks, k, rules, writer }),
        17..=32 => dispatch(CountingSelectOp::<_, 32> { ranks, k, rules, writer }),
        33..=MAX_LEN => dispatch(CountingSelectOp::<_, MAX_LEN> { ranks, k, rules, writer }),
        _ => return false,
    }
    true
}

/// The vectorised part of [`select`], for segments of up to `KEYS` keys.
struct CountingSelectOp<'s, 'r, 'o, K: Key, const KEYS: usize> {
    ranks: SegmentRanks<'s, K>,
    k: usize,
    rules: SelectionRules,
    writer: &'s mut RowWriter<'r, 'o, K>,
}

impl<K: Key, const KEYS: usize> SimdOp for CountingSelectOp<'_, '_, '_, K, KEYS> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { ranks, k, rules, writer } = self;
        let len = ranks.len().min(KEYS);
        let mut all_ranks = [K::Ordered::ZERO; KEYS];
        if len == KEYS {
            all_ranks = ranks.load_block(0);
        } else {
            all_ranks[..len].iter_mut().enumerate().for_each(|(index, rank)| *rank = ranks.rank(index));
        }
        let mut better_counts = [0u32; KEYS];
        for &other in &all_ranks[..len] {
            for index in 0..KEYS {
                better_counts[index] += u32::from(other > all_ranks[index]);
            }
            // This optimisation barrier makes LLVM update the counts of all keys as vectors. Without it, LLVM
            // sums the comparisons of one key at a time.
            core::hint::black_box(());
        }
        // `selected` has a bit for each key that has fewer than k better keys. With ties, there can be more
        // than k such keys. The counts are padded because `bitmask` needs a multiple of 16.
        let mut padded_counts = [0; MAX_LEN];
        padded_counts[..KEYS].copy_from_slice(&better_counts);
        let mut selected = !RankPredicate::AtLeast(k.min(len) as u32).bitmask(simd, &padded_counts)
            & u64::MAX >> (MAX_LEN - len);
        // Equal keys have the same count. They are visited in the order of the tie-break, and each takes the
        // first free slot at or after that count.
        let mut used_slots = 0u64;
        while selected != 0 {
            let index = match rules.ties {
                PreferredTies::First => selected.trailing_zeros(),
                PreferredTies::Last => selected.ilog2(),
            };
            selected ^= 1 << index;
            // The `%` changes nothing, but removes the bounds check.
            let first_slot = better_counts[index as usize % KEYS];
            let slot = first_slot + (used_slots >> first_slot).trailing_ones();
            if (slot as usize) < k {
                used_slots |= 1 << slot;
                writer.write_item(slot as usize, index as usize);
            }
        }
    }
}
