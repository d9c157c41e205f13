//! Items of a very short segment: the place of a key is the number of larger ones. No bound is computed, and
//! nothing is sorted.

use crate::cpu::io::output::RowSink;
use crate::cpu::ranks::Ranks;
use crate::cpu::rules::{Rules, Ties};
use crate::cpu::runtime::simd::{Predicate, Simd, Vectorized, dispatch};
use crate::key::Key;
use cluster_topk_abi::key_order::KeyBits;

/// The most keys of a segment: a bit of a word for each.
const MOST: usize = 64;

/// Selects `k` items, best first. Returns false, and writes nothing, if this method does not apply.
#[inline]
pub(super) fn select<K: Key>(
    ranks: Ranks<'_, K>,
    k: usize,
    rules: Rules,
    sink: &mut RowSink<'_, '_, K>,
) -> bool {
    if !rules.selects_in_output_order() {
        return false;
    }
    match ranks.len() {
        0..=8 => dispatch(Counting::<_, 8> { ranks, k, rules, sink }),
        9..=16 => dispatch(Counting::<_, 16> { ranks, k, rules, sink }),
        17..=32 => dispatch(Counting::<_, 32> { ranks, k, rules, sink }),
        33..=MOST => dispatch(Counting::<_, MOST> { ranks, k, rules, sink }),
        _ => return false,
    }
    true
}

/// The work of [`select`], for up to `KEYS` keys.
struct Counting<'s, 'r, 'o, K: Key, const KEYS: usize> {
    ranks: Ranks<'s, K>,
    k: usize,
    rules: Rules,
    sink: &'s mut RowSink<'r, 'o, K>,
}

impl<K: Key, const KEYS: usize> Vectorized for Counting<'_, '_, '_, K, KEYS> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { ranks, k, rules, sink } = self;
        let len = ranks.len().min(KEYS);
        let mut all = [K::Ordered::ZERO; KEYS];
        if len == KEYS {
            all = ranks.block(0);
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
        let mut padded = [0; MOST];
        padded[..KEYS].copy_from_slice(&larger);
        let mut selected =
            !Predicate::AtLeast(k.min(len) as u32).bitmask(simd, &padded) & u64::MAX >> (MOST - len);
        // Equal keys have the same number of larger ones: they take the places from there on, in the order in
        // which they are preferred.
        let mut taken = 0u64;
        while selected != 0 {
            let index = match rules.ties {
                Ties::First => selected.trailing_zeros(),
                Ties::Last => selected.ilog2(),
            };
            selected ^= 1 << index;
            let first = larger[index as usize % KEYS];
            let place = first + (taken >> first).trailing_ones();
            if (place as usize) < k {
                taken |= 1 << place;
                sink.item(place as usize, index as usize);
            }
        }
    }
}
