//! The order of keys in the serving kernel.

use super::{Flags, KernelParams};
use crate::key_order::{Direction, KeyKind, KeyType, Magnitude, Ranking};

/// The order of keys of 16 or 32 bits that lie in the highest bits of a word, with the direction and the
/// place of NaNs. The best key is the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct WordKeyOrder {
    /// The bits that are flipped in a negative key: a float's magnitude, or those that make it positive.
    flip_mask: u32,
    /// 1 or −1, for the direction.
    direction_factor: u32,
    /// Minus `factor` where the flip is to be a negation. Otherwise 0.
    negation_carry: u32,
    /// The ordered key of zero.
    pub ordered_zero: u32,
    /// Added to an ordered key, it makes the worst infinity and all that is worse wrap around.
    pub infinity_wrap_bias: u32,
    /// How many ordered keys make the eight highest powers of two of a float's magnitude; all for an
    /// integer.
    pub top_octaves_span: u32,
    /// The bits of the key that is absent, −∞; 0 if none is.
    pub skipped_key: u32,
    /// Not 0 if the best keys are no interval of bit patterns: the NaNs of one sign have moved to the other
    /// end, or magnitudes count.
    shift: u32,
    /// Not 0 if keys are ordered as `f32` are, the largest first, with all NaNs before the numbers.
    are_nans_first: u32,
}

impl WordKeyOrder {
    /// That of a call.
    #[must_use]
    pub fn from_call(call: &KernelParams) -> Self {
        let unused = 32u32.saturating_sub(call.key_type.width().bits());
        if !call.flags.contains(Flags::BY_MAGNITUDE) {
            return Self::by_value(call, call.key_type, unused);
        }
        let (Magnitude { flipped, carry }, order) =
            (Magnitude::of(call.key_type), Self::by_value(call, call.key_type.of_magnitudes(), unused));
        // The unused bits of an integer are flipped too, so that the carry passes them.
        let flip_mask = if carry == 0 { (flipped as u32) << unused } else { u32::MAX };
        Self {
            flip_mask,
            negation_carry: order.direction_factor.wrapping_neg() * carry as u32,
            shift: 1,
            are_nans_first: 0,
            ..order
        }
    }

    fn by_value(call: &KernelParams, key_type: KeyType, unused: u32) -> Self {
        let is_largest = call.flags.direction() == Direction::Largest;
        let (is_float, direction_factor) =
            (key_type.kind() == KeyKind::Float, if is_largest { u32::MAX } else { 1 });
        let middle = if key_type.kind() == KeyKind::Unsigned { 0 } else { 1u32 << 31 };
        let zero = Ranking { key_type, direction: call.flags.direction(), shift: call.key_shift }.zero();
        let ordered_zero = (zero as u32) << unused;
        let power_of_two = (key_type.nans_of_a_sign() as u32).wrapping_add(1) << unused;
        let worst = ordered_zero.wrapping_add(middle.wrapping_sub(power_of_two));
        let order = Self {
            flip_mask: if is_float { u32::MAX >> 1 } else { 0 },
            direction_factor,
            negation_carry: if is_float { direction_factor.wrapping_neg() } else { 0 },
            ordered_zero,
            infinity_wrap_bias: if is_float { worst.wrapping_neg() } else { 1 },
            top_octaves_span: if is_float { power_of_two.saturating_mul(8) - 1 } else { u32::MAX },
            skipped_key: (call.options.rewrite.skipped_key as u32) << unused,
            shift: call.key_shift as u32,
            are_nans_first: 0,
        };
        let is_first = |nan: u32| order.ordered_key(nan) < order.ordered_key(f32::INFINITY.to_bits());
        let are_nans_first = matches!(key_type, KeyType::F32 | KeyType::BF16)
            && is_largest
            && is_first(0x7fc0_0000)
            && is_first(0xffc0_0000);
        Self { are_nans_first: are_nans_first.into(), ..order }
    }

    /// The ordered key. Both zeros of a float have the same. Two of its four instructions are
    /// multiplications, which leave the integer unit free.
    #[must_use]
    #[inline(always)]
    pub const fn ordered_key(&self, key: u32) -> u32 {
        let sign = (key as i32 >> 31) as u32;
        let flipped = key ^ sign & self.flip_mask;
        flipped
            .wrapping_mul(self.direction_factor)
            .wrapping_add(sign.wrapping_mul(self.negation_carry).wrapping_add(self.ordered_zero))
    }

    /// A test for the keys up to the ordered key `greatest`: `key × [0] + [1]` is at most `[2]`, whatever its
    /// `unused` bits are. None if there is no such key, if they are no interval, or if an absent key
    /// would pass.
    #[must_use]
    #[inline(always)]
    pub fn affine_bound_test(&self, greatest: u32, unused: u32) -> Option<[u32; 3]> {
        // The bits of the better half of the floats, from zero on, are followed by those of the worse half.
        let (better, distance) =
            (!self.direction_factor & 1 << 31, (greatest & !unused).abs_diff(self.ordered_zero));
        let is_before_all = self.flip_mask != 0 && greatest < self.ordered_zero && distance > self.flip_mask;
        let distance = distance.min(self.flip_mask & !unused);
        let (first, span) = if greatest < self.ordered_zero {
            (better.wrapping_add(distance), self.flip_mask - distance)
        } else {
            (better, distance.wrapping_add(1 << 31))
        };
        let of_integers = [
            self.direction_factor,
            self.ordered_zero | self.direction_factor >> 1 & unused,
            greatest | unused,
        ];
        let is_simple = self.shift == 0 && self.drops_absent_keys(greatest);
        (is_simple && !is_before_all).then_some(if self.flip_mask == 0 {
            of_integers
        } else {
            [1, first.wrapping_neg(), span | unused]
        })
    }

    /// A test for the same keys in the order that Python has: they are those that, as an `f32`, are not less
    /// than this one. Their unused bits must be zero. None in any other order, if not all NaNs are to
    /// pass, or if an absent key would pass.
    #[must_use]
    #[inline(always)]
    pub fn float_bound_test(&self, greatest: u32) -> Option<f32> {
        let infinity = f32::INFINITY.to_bits();
        let distance = greatest.abs_diff(self.ordered_zero);
        let is_among_nans = greatest < self.ordered_zero && distance > infinity;
        let bits = if greatest <= self.ordered_zero { distance } else { distance.min(infinity) | 1 << 31 };
        (self.are_nans_first != 0 && !is_among_nans && self.drops_absent_keys(greatest))
            .then_some(f32::from_bits(bits))
    }

    #[inline(always)]
    fn drops_absent_keys(&self, greatest: u32) -> bool {
        self.skipped_key == 0 || self.ordered_key(self.skipped_key) > greatest
    }

    /// Whether the key is absent.
    #[must_use]
    #[inline(always)]
    pub const fn is_skipped(&self, key: u32) -> bool {
        self.skipped_key != 0 && key == self.skipped_key
    }
}
