//! The arithmetic of PTX instructions, on bit patterns in `u64`s.
//!
//! Operands and results may have extra bits above the width of their type. The caller truncates a result to
//! the width of its register.

use crate::instruction::{Binary, Comparison, Kind, Type, Unary};

/// Sign-extends or zero-extends `bits` from type `ty` to 64 bits.
fn extend(ty: Type, bits: u64) -> u64 {
    let unused = 64 - ty.bits;
    if ty.kind == Kind::Signed { ((bits << unused) as i64 >> unused) as u64 } else { bits & ty.mask() }
}

fn float(bits: u64) -> f32 {
    f32::from_bits(bits as u32)
}

/// Flushes a subnormal number to zero, like `.ftz`.
fn flushed(number: f32) -> f32 {
    if number.is_subnormal() { 0f32.copysign(number) } else { number }
}

/// The NaN that a GPU's arithmetic returns.
const CANONICAL_NAN: f32 = f32::from_bits(0x7fff_ffff);

/// Computes `fma`. If `saturates` is set (`.sat`), the result is clamped to [0, 1], and a NaN becomes 0.
pub(crate) fn fused_multiply_add([a, b, c]: [u64; 3], saturates: bool) -> u64 {
    let sum = float(a).mul_add(float(b), float(c));
    let sum = if sum.is_nan() { CANONICAL_NAN } else { sum };
    let cut = if sum > 0.0 { sum.clamp(0.0, 1.0) } else { 0.0 };
    if saturates { cut } else { sum }.to_bits().into()
}

pub(crate) fn unary(function: Unary, ty: Type, a: u64) -> u64 {
    let a = extend(ty, a);
    match function {
        Unary::Not => !a,
        Unary::Negate if ty.kind == Kind::Float => (-float(a)).to_bits().into(),
        Unary::Absolute if ty.kind == Kind::Float => float(a).abs().to_bits().into(),
        Unary::Reciprocal => flushed(flushed(float(a)).recip()).to_bits().into(),
        Unary::Negate => a.wrapping_neg(),
        Unary::Absolute => (a as i64).wrapping_abs() as u64,
        Unary::CountOnes => a.count_ones().into(),
        Unary::ReverseBits => a.reverse_bits() >> (64 - ty.bits),
        Unary::HighestBit => a.checked_ilog2().unwrap_or(u32::MAX).into(),
        Unary::LeadingZeros => u64::from(a.leading_zeros() - (64 - ty.bits)),
    }
}

#[inline(always)]
pub(crate) fn binary(function: Binary, ty: Type, a: u64, b: u64) -> u64 {
    if ty.kind == Kind::Float {
        let (a, b) = (float(a), float(b));
        let result = match function {
            Binary::Add => a + b,
            Binary::Subtract => a - b,
            Binary::Multiply => a * b,
            Binary::Divide => a / b,
            // Without `.NaN` a NaN loses; +0 is the larger zero.
            Binary::MaxOrNan if a.is_nan() || b.is_nan() => CANONICAL_NAN,
            Binary::Max | Binary::MaxOrNan if b.is_nan() || !a.is_nan() && a.total_cmp(&b).is_gt() => a,
            Binary::Min if b.is_nan() || !a.is_nan() && a.total_cmp(&b).is_lt() => a,
            Binary::Max | Binary::MaxOrNan | Binary::Min => b,
            other => panic!("{other:?} of floats"),
        };
        return result.to_bits().into();
    }
    if matches!(function, Binary::ShiftLeft | Binary::ShiftRight) {
        // The distance is a `u32`, and counts as the width if it is more.
        let distance = (b as u32).min(ty.bits);
        let a = extend(ty, a);
        return match function {
            Binary::ShiftLeft => a.checked_shl(distance).unwrap_or(0),
            _ if ty.kind == Kind::Signed => (a as i64 >> distance.min(63)) as u64,
            _ => a.checked_shr(distance).unwrap_or(0),
        };
    }
    let (a, b) = (extend(ty, a), extend(ty, b));
    let is_signed = ty.kind == Kind::Signed;
    match function {
        Binary::Add => a.wrapping_add(b),
        Binary::Subtract => a.wrapping_sub(b),
        Binary::Multiply | Binary::MultiplyWide => a.wrapping_mul(b),
        Binary::MultiplyHigh if is_signed => ((a as i64 as i128 * b as i64 as i128) >> ty.bits) as u64,
        Binary::MultiplyHigh => ((u128::from(a) * u128::from(b)) >> ty.bits) as u64,
        // A GPU gives some value for a division by 0. No kernel should need it.
        Binary::Divide if is_signed => (a as i64).wrapping_div(b as i64) as u64,
        Binary::Divide => a / b,
        Binary::Remainder if is_signed => (a as i64).wrapping_rem(b as i64) as u64,
        Binary::Remainder => a % b,
        Binary::Min if is_signed => (a as i64).min(b as i64) as u64,
        Binary::Min => a.min(b),
        Binary::Max if is_signed => (a as i64).max(b as i64) as u64,
        Binary::Max => a.max(b),
        Binary::And => a & b,
        Binary::Or => a | b,
        Binary::Xor => a ^ b,
        Binary::ShiftLeft | Binary::ShiftRight | Binary::MaxOrNan => unreachable!("above"),
    }
}

#[inline(always)]
pub(crate) fn compare(comparison: Comparison, ty: Type, a: u64, b: u64) -> bool {
    let order = match ty.kind {
        Kind::Float => float(a).partial_cmp(&float(b)),
        Kind::Signed => Some((extend(ty, a) as i64).cmp(&(extend(ty, b) as i64))),
        Kind::Unsigned | Kind::Predicate => Some(extend(ty, a).cmp(&extend(ty, b))),
    };
    match comparison {
        Comparison::Equal => order.is_some_and(|order| order.is_eq()),
        Comparison::NotEqual => order.is_some_and(|order| order.is_ne()),
        Comparison::Less => order.is_some_and(|order| order.is_lt()),
        Comparison::LessOrEqual => order.is_some_and(|order| order.is_le()),
        Comparison::Greater => order.is_some_and(|order| order.is_gt()),
        Comparison::GreaterOrEqual => order.is_some_and(|order| order.is_ge()),
        Comparison::EqualOrNan => order.is_none_or(|order| order.is_eq()),
        Comparison::LessOrNan => order.is_none_or(|order| order.is_lt()),
        Comparison::LessOrEqualOrNan => order.is_none_or(|order| order.is_le()),
        Comparison::GreaterOrNan => order.is_none_or(|order| order.is_gt()),
        Comparison::GreaterOrEqualOrNan => order.is_none_or(|order| order.is_ge()),
        Comparison::NotEqualOrNan => order.is_none_or(|order| order.is_ne()),
        Comparison::NoNan => order.is_some(),
        Comparison::Nan => order.is_none(),
    }
}

/// Computes `prmt`. Each hexadecimal digit of `digits` selects a byte of `low` or `high`. If the digit's
/// highest bit is set, the result has that byte's sign in all eight bits instead.
pub(crate) fn permute(low: u64, high: u64, digits: u64) -> u64 {
    let bytes = (high << 32 | low & 0xffff_ffff).to_le_bytes();
    let chosen = [0, 4, 8, 12].map(|shift| {
        let byte = bytes[(digits >> shift & 7) as usize];
        if digits >> shift & 8 == 0 { byte } else { (byte as i8 >> 7) as u8 }
    });
    u32::from_le_bytes(chosen).into()
}

/// Computes `dp4a.u32.u32`: the dot product of the bytes of `a` and `b`, plus `sum`.
pub(crate) fn add_byte_products([a, b, sum]: [u64; 3]) -> u64 {
    let product = |shift: u32| (a >> shift & 0xff) * (b >> shift & 0xff);
    sum + product(0) + product(8) + product(16) + product(24)
}

/// Computes `bfe`: extracts `len` bits of `a`, starting at bit `first`, and sign-extends or zero-extends
/// them.
pub(crate) fn extract_bits(ty: Type, a: u64, first: u64, len: u64) -> u64 {
    let (a, first, len) = (a & ty.mask(), first & 0xff, len & 0xff);
    let last = u64::from(ty.bits) - 1;
    let is_negative = ty.kind == Kind::Signed && len > 0 && a >> (first + len - 1).min(last) & 1 == 1;
    let taken = len.min((last + 1).saturating_sub(first));
    let others = u64::MAX.checked_shl(taken as u32).unwrap_or(0);
    (a >> first.min(last) & !others | if is_negative { others } else { 0 }) & ty.mask()
}

/// Computes `cvt` between integer types, between an integer type and `f32`, or from `f16` to `f32`.
pub(crate) fn convert(to: Type, from: Type, a: u64) -> u64 {
    match (to.kind, from.kind) {
        (Kind::Float, Kind::Float) if from.bits == 16 => {
            half::f16::from_bits(a as u16).to_f32().to_bits().into()
        }
        (Kind::Float, Kind::Float) => a,
        (Kind::Float, Kind::Signed) => (extend(from, a) as i64 as f32).to_bits().into(),
        (Kind::Float, _) => (extend(from, a) as f32).to_bits().into(),
        (Kind::Signed, Kind::Float) => float(a) as i32 as u64,
        (_, Kind::Float) => (float(a) as u64).min(to.mask()),
        // To a register that is wider than the type: extended again.
        _ => extend(to, extend(from, a)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(name: &str) -> Type {
        Type::from_name(name).expect("it is a type")
    }

    /// The examples and rules of the PTX ISA.
    #[test]
    fn integers() {
        let u32_ = |function, a, b| binary(function, of("u32"), a, b) as u32;
        let s32 = |function, a: i32, b: i32| binary(function, of("s32"), a as u64, b as u64) as i32;
        assert_eq!(u32_(Binary::ShiftLeft, 3, 31), 1 << 31);
        assert_eq!((u32_(Binary::ShiftLeft, 3, 32), u32_(Binary::ShiftRight, 3, 99)), (0, 0));
        assert_eq!((s32(Binary::ShiftRight, -8, 1), s32(Binary::ShiftRight, -8, 99)), (-4, -1));
        assert_eq!((u32_(Binary::Subtract, 1, 2), u32_(Binary::MultiplyHigh, 1 << 31, 6)), (u32::MAX, 3));
        assert_eq!((s32(Binary::Min, -1, 1), u32_(Binary::Min, u64::from(u32::MAX), 1)), (-1, 1));
        assert_eq!(binary(Binary::MultiplyWide, of("u32"), 1 << 31, 4), 1 << 33);
        assert_eq!(binary(Binary::MultiplyHigh, of("u64"), 1 << 63, 4), 2);
        assert_eq!((s32(Binary::Divide, -7, 2), s32(Binary::Remainder, -7, 2)), (-3, -1));
        assert_eq!(
            [0x5410, 0x7b0f].map(|digits| permute(0x4433_2211, 0x8877_6655, digits)),
            [0x6655_2211, 0x8800_11ff]
        );
        assert_eq!(add_byte_products([0xff03_0201, 0xff00_0a64, 7]), 100 + 20 + 255 * 255 + 7);
        assert_eq!(unary(Unary::ReverseBits, of("b32"), 0b1101), 0xb000_0000);
        assert_eq!(unary(Unary::LeadingZeros, of("b32"), 1), 31);
        assert_eq!(unary(Unary::LeadingZeros, of("b64"), 0), 64);
        assert_eq!(
            [0, 1, 0x8000_0001].map(|bits| unary(Unary::HighestBit, of("u32"), bits)),
            [0xffff_ffff, 0, 31]
        );
        assert_eq!(unary(Unary::CountOnes, of("b32"), u64::MAX), 32);
        for (value, absolute) in [(-5, 5), (7, 7), (i32::MIN, i32::MIN)] {
            assert_eq!(unary(Unary::Absolute, of("s32"), value as u32 as u64) as i32, absolute);
        }
    }

    #[test]
    fn bits_and_conversions() {
        assert_eq!(extract_bits(of("u32"), 0xabcd, 4, 8), 0xbc);
        assert_eq!(extract_bits(of("s32"), 0xabcd, 4, 8) as u32, 0xffff_ffbc);
        assert_eq!(
            (extract_bits(of("u32"), 7, 0, 0), extract_bits(of("s32"), 1 << 31, 31, 9) as u32),
            (0, u32::MAX)
        );
        assert_eq!(convert(of("s64"), of("s8"), 0x80), 0x80u8 as i8 as u64);
        assert_eq!(convert(of("u64"), of("u16"), 0x1_8000), 0x8000);
        assert_eq!(convert(of("u32"), of("f32"), 2.9f32.to_bits().into()), 2);
        let large = 2f32.powi(40).to_bits().into();
        assert_eq!(["u32", "u64"].map(|to| convert(of(to), of("f32"), large)), [u32::MAX.into(), 1 << 40]);
        assert_eq!(convert(of("f32"), of("u32"), 3), 3f32.to_bits().into());
    }

    #[test]
    fn comparisons() {
        assert!(
            compare(Comparison::Less, of("s16"), 0xffff, 0)
                && !compare(Comparison::Less, of("u16"), 0xffff, 0)
        );
        let (nan, one) = (u64::from(f32::NAN.to_bits()), u64::from(1f32.to_bits()));
        assert!(
            !compare(Comparison::Less, of("f32"), nan, one)
                && compare(Comparison::LessOrNan, of("f32"), nan, one)
        );
        assert!(
            !compare(Comparison::NotEqual, of("f32"), nan, one)
                && compare(Comparison::Nan, of("f32"), nan, one)
                && compare(Comparison::EqualOrNan, of("f32"), nan, one)
        );
        for (a, b) in [(nan, one), (one, nan), (0, one), (one, 0)] {
            assert_eq!(binary(Binary::Max, of("f32"), a, b), one);
        }
    }
}
