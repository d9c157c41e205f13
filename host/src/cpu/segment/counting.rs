//! Items of a very short segment: the place of a key is the number of larger ones. No bound is computed, and
//! nothing is sorted.

use crate::cpu::io::output::RowWriter;
use crate::cpu::ranks::SegmentRanks;
use crate::cpu::rules::{PreferredTies, SelectionRules};
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, dispatch};
use crate::key::Key;
use cluster_topk_abi::key_order::KeyBits;

/// The most keys of a segment: a bit of a word for each.
const MAX_LEN: usize = 64;

/// Selects `k` items, best first. Returns false, and writes nothing, if this method does not apply.
#[inline]
pub(super) fn select<K: Key>(
    ranks: SegmentRanks<'_, K>,
    k: usize,
    rules: SelectionRules,
    sink: &mut RowWriter<'_, '_, K>,
) -> bool {
    if !rules.selects_in_output_order() {
        return false;
    }
    match ranks.len() {
        0..=8 => dispatch(CountingSelectOp::<_, 8> { ranks, k, rules, sink }),
        9..=16 => dispatch(CountingSelectOp::<_, 16> { ranks, k, rules, sink }),
        17..=32 => dispatch(CountingSelectOp::<_, 32> { ranks, k, rules, sink }),
        33..=MAX_LEN => dispatch(CountingSelectOp::<_, MAX_LEN> { ranks, k, rules, sink }),
        _ => return false,
    }
    true
}

/// The work of [`select`], for up to `KEYS` keys.
struct CountingSelectOp<'s, 'r, 'o, K: Key, const KEYS: usize> {
    ranks: SegmentRanks<'s, K>,
    k: usize,
    rules: SelectionRules,
    sink: &'s mut RowWriter<'r, 'o, K>,
}

impl<K: Key, const KEYS: usize> SimdOp for CountingSelectOp<'_, '_, '_, K, KEYS> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { ranks, k, rules, sink } = self;
        let len = ranks.len().min(KEYS);
        let mut all = [K::Ordered::ZERO; KEYS];
        if len == KEYS {
            all = ranks.load_block(0);
        } else {
            all[..len].iter_mut().enumerate().for_each(|(index, rank)| *rank = ranks.rank(index));
        }
        let mut larger = [0u32; KEYS];
        for &other in &all[..len] {
            for index in 0..KEYS {
                larger[index] += u32::from(other > all[index]);
            }
            // Otherwise LLVM sums up the comparisons of one key after the other, and not those of all keys at
            // once.
            core::hint::black_box(());
        }
        let mut padded = [0; MAX_LEN];
        padded[..KEYS].copy_from_slice(&larger);
        let mut selected =
            !RankPredicate::AtLeast(k.min(len) as u32).bitmask(simd, &padded) & u64::MAX >> (MAX_LEN - len);
        // Equal keys have the same number of larger ones: they take the places from there on, in the order in
        // which they are preferred.
        let mut taken = 0u64;
        while selected != 0 {
            let index = match rules.ties {
                PreferredTies::First => selected.trailing_zeros(),
                PreferredTies::Last => selected.ilog2(),
            };
            selected ^= 1 << index;
            let first = larger[index as usize % KEYS];
            let place = first + (taken >> first).trailing_ones();
            if (place as usize) < k {
                taken |= 1 << place;
                sink.write_item(place as usize, index as usize);
            }
        }
    }
}
