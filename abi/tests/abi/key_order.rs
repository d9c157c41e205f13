//! Compares the key order with oracles that compare keys as values of their own types.

use std::cmp::Ordering;

use cluster_topk_abi::key_order::{Direction, KeyBits, KeyMasks, KeyType, KeyWidth};
use half::{bf16, f16};
use proptest::prelude::*;

/// The oracle: compares two keys as values of their type. Floats are compared by `total_cmp`, after −0 has
/// been replaced by +0.
pub(crate) fn compare(key_type: KeyType, a: u64, b: u64) -> Ordering {
    match key_type {
        KeyType::U8 => (a as u8).cmp(&(b as u8)),
        KeyType::I8 => (a as i8).cmp(&(b as i8)),
        KeyType::U16 => (a as u16).cmp(&(b as u16)),
        KeyType::I16 => (a as i16).cmp(&(b as i16)),
        KeyType::U32 => (a as u32).cmp(&(b as u32)),
        KeyType::I32 => (a as i32).cmp(&(b as i32)),
        KeyType::U64 => a.cmp(&b),
        KeyType::I64 => (a as i64).cmp(&(b as i64)),
        KeyType::F16 => {
            let merge_zeros = |bits: u64| {
                let value = f16::from_bits(bits as u16);
                if value == f16::ZERO { f16::ZERO } else { value }
            };
            merge_zeros(a).total_cmp(&merge_zeros(b))
        }
        KeyType::BF16 => {
            let merge_zeros = |bits: u64| {
                let value = bf16::from_bits(bits as u16);
                if value == bf16::ZERO { bf16::ZERO } else { value }
            };
            merge_zeros(a).total_cmp(&merge_zeros(b))
        }
        KeyType::F32 => {
            let merge_zeros = |bits: u64| {
                let value = f32::from_bits(bits as u32);
                if value == 0.0 { 0.0 } else { value }
            };
            merge_zeros(a).total_cmp(&merge_zeros(b))
        }
        KeyType::F64 => {
            let merge_zeros = |bits: u64| {
                let value = f64::from_bits(bits);
                if value == 0.0 { 0.0 } else { value }
            };
            merge_zeros(a).total_cmp(&merge_zeros(b))
        }
    }
}

fn ordered_as<K: KeyBits>(key_type: KeyType, bits: u64) -> u64 {
    let masks = K::narrow_masks(key_type.masks());
    K::from_u64(bits).to_ordered(masks).to_u64()
}

/// Applies the mapping under test, from a key's bits to its ordered key, at the width of `key_type`.
fn ordered(key_type: KeyType, bits: u64) -> u64 {
    match key_type.width() {
        KeyWidth::W8 => ordered_as::<u8>(key_type, bits),
        KeyWidth::W16 => ordered_as::<u16>(key_type, bits),
        KeyWidth::W32 => ordered_as::<u32>(key_type, bits),
        KeyWidth::W64 => ordered_as::<u64>(key_type, bits),
    }
}

fn restored_as<K: KeyBits>(key_type: KeyType, ordered: u64) -> u64 {
    K::from_ordered(K::from_u64(ordered), K::narrow_masks(key_type.masks())).to_u64()
}

/// Applies the inverse mapping, from an ordered key to the key's bits.
fn restored(key_type: KeyType, ordered: u64) -> u64 {
    match key_type.width() {
        KeyWidth::W8 => restored_as::<u8>(key_type, ordered),
        KeyWidth::W16 => restored_as::<u16>(key_type, ordered),
        KeyWidth::W32 => restored_as::<u32>(key_type, ordered),
        KeyWidth::W64 => restored_as::<u64>(key_type, ordered),
    }
}

fn check_pair(key_type: KeyType, a: u64, b: u64) {
    assert_eq!(
        ordered(key_type, a).cmp(&ordered(key_type, b)),
        compare(key_type, a, b),
        "{key_type} {a:#x} {b:#x}"
    );
}

fn check_inverse(key_type: KeyType, bits: u64) {
    let is_float = matches!(key_type, KeyType::F16 | KeyType::BF16 | KeyType::F32 | KeyType::F64);
    let expected = if is_float && bits == key_type.width().sign_bit() { 0 } else { bits };
    assert_eq!(restored(key_type, ordered(key_type, bits)), expected, "{key_type} {bits:#x}");
}

/// Sorting all bit patterns by their ordered keys must agree with the oracle, including on ties.
#[test]
fn eight_and_sixteen_bits_exhaustively() {
    for key_type in KeyType::ALL {
        if key_type.width() > KeyWidth::W16 {
            continue;
        }
        let mut patterns: Vec<u64> = (0..=key_type.width().mask()).collect();
        patterns.sort_by(|&a, &b| compare(key_type, a, b));
        // Checking adjacent pairs is enough for a total order.
        for pair in patterns.windows(2) {
            check_pair(key_type, pair[0], pair[1]);
        }
        for &bits in &patterns {
            check_inverse(key_type, bits);
        }
    }
}

/// Returns the edge cases: zeros, extremes, infinities, NaNs of both signs, subnormals, and their neighbours.
fn special_patterns(key_type: KeyType) -> Vec<u64> {
    let (mask, sign) = (key_type.width().mask(), key_type.width().sign_bit());
    let infinity: u64 = match key_type {
        KeyType::F16 => 0x7C00,
        KeyType::BF16 => 0x7F80,
        KeyType::F32 => 0x7F80_0000,
        KeyType::F64 => 0x7FF0_0000_0000_0000,
        _ => sign >> 1,
    };
    let mut patterns = Vec::new();
    for base in [0, 1, sign, sign - 1, mask, infinity, infinity | sign, infinity | (infinity >> 9), mask >> 2]
    {
        for near in [base.wrapping_sub(1), base, base.wrapping_add(1)] {
            patterns.extend([near & mask, (near ^ sign) & mask]);
        }
    }
    patterns
}

#[test]
fn special_values_pairwise() {
    for key_type in KeyType::ALL {
        let patterns = special_patterns(key_type);
        for &a in &patterns {
            check_inverse(key_type, a);
            for &b in &patterns {
                check_pair(key_type, a, b);
            }
        }
    }
}

#[test]
fn the_documented_float_order() {
    let ascending = [
        -f32::from_bits(0x7FC0_0001),
        -f32::from_bits(0x7FC0_0000),
        f32::NEG_INFINITY,
        f32::MIN,
        -1.0,
        -f32::from_bits(1),
        -0.0,
        f32::from_bits(1),
        1.0,
        f32::MAX,
        f32::INFINITY,
        f32::from_bits(0x7FC0_0000),
        f32::from_bits(0x7FC0_0001),
    ];
    let keys = ascending.map(|value| ordered(KeyType::F32, u64::from(value.to_bits())));
    assert!(keys.windows(2).all(|pair| pair[0] < pair[1]), "{keys:x?}");
    assert_eq!(ordered(KeyType::F32, 0), ordered(KeyType::F32, u64::from((-0.0f32).to_bits())));
}

#[test]
fn names_and_widths() {
    let names: Vec<_> = KeyType::ALL.iter().map(ToString::to_string).collect();
    assert_eq!(names.join(" "), "u8 i8 u16 i16 u32 i32 u64 i64 f16 bf16 f32 f64");
    for width in KeyWidth::ALL {
        assert_eq!(width.bits(), width.mask().count_ones());
        assert_eq!(width.sign_bit(), 1 << (width.bits() - 1));
    }
}

/// Checks that the `const` form of the mapping can be evaluated at compile time.
const ONE: u32 = KeyMasks::<u32>::narrowed(KeyType::F32.masks()).ordered(1.0f32.to_bits());
const _: () = assert!(ONE == 0xBF80_0000);

fn any_key_type() -> impl Strategy<Value = KeyType> {
    proptest::sample::select(KeyType::ALL.to_vec())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20_000))]

    #[test]
    fn random_pairs(key_type in any_key_type(), a: u64, b: u64, same_top in 0u32..64) {
        let mask = key_type.width().mask();
        // Two independent random keys almost never share their top bits, so such a pair is constructed too.
        let near = a ^ (b >> same_top);
        for other in [b & mask, near & mask] {
            check_pair(key_type, a & mask, other);
        }
        check_inverse(key_type, a & mask);
    }

    #[test]
    fn the_mask_of_a_direction_puts_the_best_first(key_type in any_key_type(), a: u64, b: u64) {
        let mask = key_type.width().mask();
        let (x, y) = (ordered(key_type, a & mask), ordered(key_type, b & mask));
        let by_oracle = compare(key_type, a & mask, b & mask);
        for (direction, before) in [(Direction::Largest, Ordering::Greater), (Direction::Smallest, Ordering::Less)] {
            let rank = |ordered: u64| (ordered ^ direction.mask()) & mask;
            prop_assert_eq!(rank(x) < rank(y), by_oracle == before);
        }
    }
}

#[test]
fn directions_have_names() {
    assert_eq!(Direction::ALL.map(|direction| direction.to_string()), ["largest", "smallest"]);
}
