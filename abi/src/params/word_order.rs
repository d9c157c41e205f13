//! The mapping from keys to ordered keys in the serving and prefill kernels.

use super::{Flags, KernelParams};
use crate::key_order::{Direction, KeyKind, KeyType, Magnitude, Ranking};

/// Maps a 16-bit or 32-bit key to an *ordered key*: a `u32` that is smaller for a better key. The mapping
/// includes the direction and the order of NaNs.
///
/// The mapping always works on 32-bit words. Keys must be *left-aligned*: a 16-bit key is passed in the high
/// half of the word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct WordKeyOrder {
    /// The bits that are flipped in a negative key. When keys are compared by value, these are all bits of a
    /// float except its sign, and no bits of an integer. When they are compared by magnitude, they are the
    /// bits that make the key positive.
    flip_mask: u32,
    /// −1 if the largest keys are selected, otherwise 1.
    direction_factor: u32,
    /// `-direction_factor` if 1 must be added after the flip, to complete a two's complement negation of a
    /// negative key; otherwise 0. It is negated because it is multiplied by the key's sign mask, which is −1
    /// for a negative key.
    negation_carry: u32,
    /// The ordered key of zero.
    pub ordered_zero: u32,
    /// A bias that makes a maximum over ordered keys ignore the worse of the two infinities, and any NaN that
    /// is worse still. Adding the bias makes those ordered keys wrap around to small values. It is 1 for
    /// integers.
    pub infinity_wrap_bias: u32,
    /// The number of ordered keys in eight octaves, minus 1; `u32::MAX` for integers. An *octave* is the
    /// range of floats between two consecutive powers of two. A histogram uses this span to spend its buckets
    /// on the eight octaves of the largest magnitudes in its range.
    pub top_octaves_span: u32,
    /// The left-aligned bits of the key that is never selected, which is −∞; 0 if no key is skipped.
    pub skipped_key: u32,
    /// Nonzero if the keys that pass a bound need not form one interval of bit patterns. That is the case if
    /// the NaNs of one sign are moved to the other end of the order, or if magnitudes are compared.
    is_discontinuous: u32,
    /// Nonzero if the keys are `f32` or `bf16`, the largest keys are selected, and all NaNs are better than
    /// any number.
    are_nans_first: u32,
}

impl WordKeyOrder {
    /// Returns the order that `call` selects by.
    #[must_use]
    pub fn from_call(call: &KernelParams) -> Self {
        let unused_bits = 32u32.saturating_sub(call.key_type.width().bits());
        if !call.flags.contains(Flags::BY_MAGNITUDE) {
            return Self::by_value(call, call.key_type, unused_bits);
        }
        // A negative key becomes positive if the bits `flipped` are inverted and `carry` is added.
        // `of_magnitudes` gives the type of the results, which is unsigned for an integer.
        let (Magnitude { flipped, carry }, order) =
            (Magnitude::of(call.key_type), Self::by_value(call, call.key_type.of_magnitudes(), unused_bits));
        // For an integer, the unused low bits are flipped too, so that the carry propagates through them.
        let flip_mask = if carry == 0 { (flipped as u32) << unused_bits } else { u32::MAX };
        Self {
            flip_mask,
            negation_carry: order.direction_factor.wrapping_neg() * carry as u32,
            is_discontinuous: 1,
            are_nans_first: 0,
            ..order
        }
    }

    /// Returns the order that compares keys of `key_type` by value. `unused_bits` is 32 minus the key width.
    fn by_value(call: &KernelParams, key_type: KeyType, unused_bits: u32) -> Self {
        let is_largest = call.flags.direction() == Direction::Largest;
        let (is_float, direction_factor) =
            (key_type.kind() == KeyKind::Float, if is_largest { u32::MAX } else { 1 });
        let sign_bit = if key_type.kind() == KeyKind::Unsigned { 0 } else { 1u32 << 31 };
        let zero = Ranking { key_type, direction: call.flags.direction(), shift: call.key_shift }.zero();
        let ordered_zero = (zero as u32) << unused_bits;
        // An octave has one key per mantissa. The count of positive NaNs is one less, because the mantissa 0
        // is +∞.
        let keys_per_octave = (key_type.nans_of_a_sign() as u32).wrapping_add(1) << unused_bits;
        // `sign_bit - keys_per_octave` is the bit pattern of +∞, and so its distance from zero.
        let worst_infinity = ordered_zero.wrapping_add(sign_bit.wrapping_sub(keys_per_octave));
        let order = Self {
            flip_mask: if is_float { u32::MAX >> 1 } else { 0 },
            direction_factor,
            negation_carry: if is_float { direction_factor.wrapping_neg() } else { 0 },
            ordered_zero,
            infinity_wrap_bias: if is_float { worst_infinity.wrapping_neg() } else { 1 },
            top_octaves_span: if is_float { keys_per_octave.saturating_mul(8) - 1 } else { u32::MAX },
            skipped_key: (call.options.rewrite.skipped_key as u32) << unused_bits,
            // The shift is nonzero exactly if the NaNs of one sign are moved.
            is_discontinuous: call.key_shift as u32,
            are_nans_first: 0,
        };
        let is_better_than_infinity =
            |nan: u32| order.ordered_key(nan) < order.ordered_key(f32::INFINITY.to_bits());
        // The two bit patterns are a positive and a negative NaN.
        let are_nans_first = matches!(key_type, KeyType::F32 | KeyType::BF16)
            && is_largest
            && is_better_than_infinity(0x7fc0_0000)
            && is_better_than_infinity(0xffc0_0000);
        Self { are_nans_first: are_nans_first.into(), ..order }
    }

    /// Returns the ordered key of a left-aligned key. −0.0 and +0.0 have the same ordered key.
    ///
    /// This takes four instructions. Two of them are multiplications on purpose: a GPU runs those on another
    /// unit, which leaves the integer ALU free for other work.
    #[must_use]
    #[inline(always)]
    pub const fn ordered_key(&self, key: u32) -> u32 {
        // The result is `ordered_zero + direction_factor * value`. For an integer, `value` is the key itself.
        // For a float, the flip and the carry turn the sign and magnitude into a two's complement number. If
        // magnitudes are compared, they turn any key into its absolute value instead.
        let sign_mask = (key as i32 >> 31) as u32;
        let flipped = key ^ sign_mask & self.flip_mask;
        flipped
            .wrapping_mul(self.direction_factor)
            .wrapping_add(sign_mask.wrapping_mul(self.negation_carry).wrapping_add(self.ordered_zero))
    }

    /// Returns a cheap test for whether a key's ordered key is at most `max_ordered`, as `[factor, addend,
    /// limit]`.
    ///
    /// A key passes if `key * factor + addend <= limit`, in wrapping unsigned arithmetic. The bits in
    /// `unused_mask`, which are those below a 16-bit key, may have any value.
    ///
    /// Returns `None` if no key would pass, if the passing keys need not form an interval of bit patterns, or
    /// if the skipped key would pass.
    #[must_use]
    #[inline(always)]
    pub fn affine_bound_test(&self, max_ordered: u32, unused_mask: u32) -> Option<[u32; 3]> {
        // Counting upwards from `better_sign_bit` with wraparound, the bit patterns are first the floats of
        // the better sign, and then those of the worse sign, each by increasing magnitude. The floats that
        // pass are therefore one range of bit patterns, from `first_passing` to `first_passing + span`.
        // `better_sign_bit` is 0 if the largest keys are selected, and `1 << 31` otherwise. A `flip_mask` of
        // 0 means that the keys are integers.
        let (better_sign_bit, bound_magnitude) =
            (!self.direction_factor & 1 << 31, (max_ordered & !unused_mask).abs_diff(self.ordered_zero));
        // For floats, `flip_mask` is also the largest magnitude. A bound that is better than zero by more
        // than that is better than every key.
        let passes_no_key =
            self.flip_mask != 0 && max_ordered < self.ordered_zero && bound_magnitude > self.flip_mask;
        let bound_magnitude = bound_magnitude.min(self.flip_mask & !unused_mask);
        let (first_passing, span) = if max_ordered < self.ordered_zero {
            (better_sign_bit.wrapping_add(bound_magnitude), self.flip_mask - bound_magnitude)
        } else {
            (better_sign_bit, bound_magnitude.wrapping_add(1 << 31))
        };
        // For an integer, the test computes the ordered key itself. If that negates the key, the addend
        // includes `unused_mask`, so that the unused bits cannot borrow from the bits of the key.
        // `direction_factor >> 1` serves as the condition, because it is 0 for a factor of 1.
        let integer_test = [
            self.direction_factor,
            self.ordered_zero | self.direction_factor >> 1 & unused_mask,
            max_ordered | unused_mask,
        ];
        let is_test_exact = self.is_discontinuous == 0 && self.rejects_skipped_key(max_ordered);
        (is_test_exact && !passes_no_key).then_some(if self.flip_mask == 0 {
            integer_test
        } else {
            [1, first_passing.wrapping_neg(), span | unused_mask]
        })
    }

    /// Returns an `f32` threshold that tests whether a key's ordered key is at most `max_ordered`. A key
    /// fails only if it is less than the threshold, so every NaN passes. The bits below a 16-bit key must be
    /// zero.
    ///
    /// This test works only for the largest `f32` or `bf16` keys with all NaNs first, which is the default
    /// order in Python. Returns `None` for any other order, if the bound excludes some NaNs, or if the
    /// skipped key would pass.
    #[must_use]
    #[inline(always)]
    pub fn float_bound_test(&self, max_ordered: u32) -> Option<f32> {
        let infinity = f32::INFINITY.to_bits();
        let bound_magnitude = max_ordered.abs_diff(self.ordered_zero);
        let excludes_some_nans = max_ordered < self.ordered_zero && bound_magnitude > infinity;
        let bits = if max_ordered <= self.ordered_zero {
            bound_magnitude
        } else {
            bound_magnitude.min(infinity) | 1 << 31
        };
        (self.are_nans_first != 0 && !excludes_some_nans && self.rejects_skipped_key(max_ordered))
            .then_some(f32::from_bits(bits))
    }

    /// Returns `true` if the skipped key fails the bound `max_ordered`, or if no key is skipped.
    #[inline(always)]
    fn rejects_skipped_key(&self, max_ordered: u32) -> bool {
        self.skipped_key == 0 || self.ordered_key(self.skipped_key) > max_ordered
    }

    /// Returns whether `key` is the [skipped key](Self::skipped_key), which is never selected.
    #[must_use]
    #[inline(always)]
    pub const fn is_skipped(&self, key: u32) -> bool {
        self.skipped_key != 0 && key == self.skipped_key
    }
}
