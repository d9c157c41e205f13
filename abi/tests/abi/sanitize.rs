//! Tests that arbitrary values from device memory are clamped to safe ranges. Also tests the flags and
//! scalars of the kernel parameters.

use cluster_topk_abi::key_order::{Direction, KeyType};
use cluster_topk_abi::params::{Flags, KernelParams, ScalarForm, ScalarSource, ScalarType, SegmentForm};
use cluster_topk_abi::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
use cluster_topk_abi::sanitize::{
    SegmentRange, clamp_to_bound, keys_remaining, offset_segment, output_row_len, segment_range,
    selected_count, strided_segment,
};
use proptest::prelude::*;

const MAX: i64 = (1 << 31) - 1;

fn params(keys_len: u64, segment_stride: u64, stride: u64, form: SegmentForm, max: i64) -> KernelParams {
    KernelParams {
        keys_len,
        segment_stride,
        key_element_stride: stride,
        segment_form: form,
        size: ScalarSource::deferred(8, ScalarType::I64, max),
        k: ScalarSource::deferred(8, ScalarType::I64, max),
        ..KernelParams::empty(KeyType::F32, Direction::Largest, Contract::DEFAULT)
    }
}

/// The oracle: computes the buffer offsets of a segment's keys in 128-bit arithmetic, and stops at the first
/// offset that is outside the buffer.
fn nominal(first: u128, stride: u128, len: u128, keys_len: u64) -> Vec<u64> {
    (0..len)
        .map(|index| first + index * stride)
        .take_while(|&element| element < u128::from(keys_len))
        .map(|element| element as u64)
        .collect()
}

fn elements(range: SegmentRange) -> Vec<u64> {
    (0..range.len).map(|index| range.element(index)).collect()
}

/// Generates arbitrary numbers, many of them near the limits at which a comparison could go wrong.
fn garbage() -> impl Strategy<Value = i64> {
    prop_oneof![
        any::<i64>(),
        -20i64..200,
        Just(i64::MIN),
        Just(i64::MAX),
        MAX - 2..=MAX + 2,
        (1i64 << 32) - 2..=(1i64 << 32) + 2,
    ]
}

fn garbage_u64() -> impl Strategy<Value = u64> {
    prop_oneof![garbage().prop_map(|value| value as u64), 0u64..200, Just(1u64)]
}

#[test]
fn documented_table() {
    let strided = params(100, 40, 1, SegmentForm::Strided, 30);
    for (segment, size, first, len) in [
        (0, 10, 0, 10),
        (1, 10, 40, 10),
        (0, -1, 0, 0),
        (0, i64::MIN, 0, 0),
        (0, 0, 0, 0),
        (0, 31, 0, 30),
        (0, i64::MAX, 0, 30),
        (2, 25, 80, 20),
        (3, 5, 0, 0),
        (u64::MAX, 5, 0, 0),
    ] {
        let expected = SegmentRange { first, stride: 1, len };
        assert_eq!(strided_segment(&strided, segment, size, 0), expected, "{segment} {size}");
        assert_eq!(segment_range(&strided, segment, size, -7, 9), expected);
    }
    // A start offset shifts the row, which is then cut off at the end of the buffer.
    assert_eq!(segment_range(&strided, 2, 25, 7, 9), SegmentRange { first: 87, stride: 1, len: 13 });
    // A product of 2^64 is past the end of the buffer, and must not wrap around to its start.
    let huge_stride = params(100, 1 << 32, 1, SegmentForm::Strided, 30);
    assert_eq!(strided_segment(&huge_stride, 1 << 32, 10, 0), SegmentRange::EMPTY);
    let ragged = params(100, 0, 1, SegmentForm::Offsets, 30);
    for (begin, end, first, len) in [
        (10, 20, 10, 10),
        (20, 10, 0, 0),
        (10, 10, 0, 0),
        (10, 11, 10, 1),
        (-5, 7, 0, 7),
        (10, -1, 0, 0),
        (90, 200, 90, 10),
        (200, 300, 0, 0),
        (10, 90, 10, 30),
        (i64::MIN, i64::MAX, 0, 30),
    ] {
        let expected = SegmentRange { first, stride: 1, len };
        assert_eq!(offset_segment(&ragged, begin, end), expected, "{begin} {end}");
        assert_eq!(segment_range(&ragged, 3, 17, begin, end), expected);
        let windows = KernelParams { segment_form: SegmentForm::Windows, ..ragged };
        assert_eq!(segment_range(&windows, 3, end, begin, end), expected);
    }
}

#[test]
fn selected_items_stay_in_the_row() {
    let mut call = params(0, 0, 1, SegmentForm::Strided, 30);
    call.output_pitch = 20;
    for (k, slots) in [(5, 5), (-3, 0), (0, 0), (20, 20), (21, 20), (i64::MAX, 20)] {
        assert_eq!(output_row_len(&call, k), slots, "{k}");
    }
    assert_eq!(
        (selected_count(5, 3), selected_count(3, 5), selected_count(0, 9), selected_count(9, 0)),
        (3, 3, 0, 0)
    );
}

#[test]
fn beyond_two_to_the_thirty_two_elements() {
    let call = params(5 << 32, 1 << 31, 1, SegmentForm::Strided, MAX);
    let range = strided_segment(&call, 9, MAX, 0);
    assert_eq!((range.first, range.len), (9 << 31, MAX as u32));
    let last = strided_segment(&call, 9, MAX, 0).element(range.len - 1);
    assert_eq!(last, (9 << 31) + MAX as u64 - 1);
    let ragged = params(5 << 32, 0, 1, SegmentForm::Offsets, MAX);
    let range = offset_segment(&ragged, 4 << 32, i64::MAX);
    assert_eq!((range.first, range.len), (4 << 32, MAX as u32));
    // The offset and the stride fit in 32 bits, but their product does not.
    let ragged = params(5 << 32, 0, 3, SegmentForm::Offsets, MAX);
    let range = offset_segment(&ragged, 3 << 30, (3 << 30) + 7);
    assert_eq!((range.first, range.stride, range.len), (9 << 30, 3, 7));
}

#[test]
fn scalars_are_widened_as_their_type() {
    let bits = 0xFEDC_BA98_F6F5_F4F3_u64;
    for (scalar, value) in [
        (ScalarType::U8, i64::from(bits as u8)),
        (ScalarType::I8, i64::from(bits as u8 as i8)),
        (ScalarType::U16, i64::from(bits as u16)),
        (ScalarType::I16, i64::from(bits as u16 as i16)),
        (ScalarType::U32, i64::from(bits as u32)),
        (ScalarType::I32, i64::from(bits as u32 as i32)),
        (ScalarType::U64, i64::MAX),
        (ScalarType::I64, bits as i64),
    ] {
        assert_eq!(scalar.value_from_bits(bits), value, "{scalar}");
        let name = scalar.to_string();
        assert_eq!(scalar.bytes() * 8, name[1..].parse::<u32>().unwrap(), "{scalar}");
        assert_eq!(scalar.is_signed(), name.starts_with('i'), "{scalar}");
    }
    // Values above `i64::MAX` saturate.
    for (bits, value) in [(5, 5), (i64::MAX as u64, i64::MAX), (1 << 63, i64::MAX), (u64::MAX, i64::MAX)] {
        assert_eq!(ScalarType::U64.value_from_bits(bits), value);
    }
    let largest = [255, 127, 65_535, 32_767, 4_294_967_295, 2_147_483_647, u64::MAX, i64::MAX as u64];
    assert_eq!(ScalarType::ALL.map(ScalarType::max), largest);
}

#[test]
fn sources_read_inside_their_buffers() {
    for (value, bound) in [(7, 7), (1, 1), (0, 0), (-7, 0)] {
        let immediate = ScalarSource::immediate(value);
        assert_eq!((immediate.address_of(3), immediate.fallback_value()), (None, value));
        assert_eq!(immediate.max, bound);
    }
    let one = ScalarSource::deferred(1000, ScalarType::I32, 9);
    assert_eq!((one.address_of(0), one.address_of(u64::MAX)), (Some(1000), Some(1000)));
    let sequence = ScalarSource::deferred_sequence(1000, 4, ScalarType::U16, 9);
    assert_eq!(sequence.form, ScalarForm::DeferredSequence);
    assert_eq!((sequence.address_of(3), sequence.address_of(4)), (Some(1006), None));
    assert_eq!(sequence.fallback_value(), 0);
}

#[test]
fn flags_of_every_contract() {
    for determinism in Determinism::ALL {
        for tie_break in TieBreak::ALL {
            for ordering in OutputOrdering::ALL {
                let contract = Contract { determinism, tie_break, ordering };
                if !contract.is_legal() {
                    continue;
                }
                let flags = Flags::from_contract(contract, Direction::Largest);
                assert_eq!(flags.contains(Flags::DETERMINISTIC), determinism != Determinism::NotGuaranteed);
                assert_eq!(
                    flags.contains(Flags::PREFER_LARGER_INDEX),
                    tie_break == TieBreak::PreferLargerIndex
                );
                let by_key = matches!(ordering, OutputOrdering::Sorted | OutputOrdering::StableSorted);
                assert_eq!(flags.contains(Flags::SORTED), by_key);
                assert_eq!(flags.contains(Flags::STABLE), ordering == OutputOrdering::StableSorted);
                assert!(!flags.intersects(Flags::WRITE_KEYS | Flags::FILL));
                for direction in Direction::ALL {
                    assert_eq!(Flags::from_contract(contract, direction).direction(), direction);
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20_000))]

    #[test]
    fn bounds_hold(value in garbage(), max in 0..=MAX) {
        let cut = i64::from(clamp_to_bound(&ScalarSource::deferred(0, ScalarType::I64, max), value));
        prop_assert_eq!(cut, value.clamp(0, max));
    }

    /// Even a bound that the host would reject gives a valid result.
    #[test]
    fn absurd_bounds_give_a_legal_number(value in garbage(), max in garbage()) {
        let cut = clamp_to_bound(&ScalarSource::deferred(0, ScalarType::I64, max), value);
        prop_assert_eq!(i64::from(cut), value.min(max).clamp(0, MAX));
    }

    #[test]
    fn small_strided_segments_by_definition(
        keys_len in 0u64..300, segment_stride in 0u64..60, stride in 1u64..5, segment in 0u64..12,
        size in garbage(), max in 0i64..80,
    ) {
        let call = params(keys_len, segment_stride, stride, SegmentForm::Strided, max);
        let len = size.clamp(0, max);
        let first = u128::from(segment) * u128::from(segment_stride);
        let expected = nominal(first, stride.into(), len as u128, keys_len);
        prop_assert_eq!(elements(strided_segment(&call, segment, size, 0)), expected);
    }

    #[test]
    fn small_ragged_segments_by_definition(
        keys_len in 0u64..300, stride in 1u64..5, begin in garbage(), end in garbage(), max in 0i64..80,
    ) {
        let call = params(keys_len, 0, stride, SegmentForm::Offsets, max);
        // A negative begin counts as 0, and a segment never has more than `max` keys.
        let from = begin.max(0);
        let len = (i128::from(end) - i128::from(from)).clamp(0, i128::from(max)) as u128;
        let expected = nominal(from as u128 * u128::from(stride), stride.into(), len, keys_len);
        prop_assert_eq!(elements(offset_segment(&call, begin, end)), expected);
    }

    /// For any values in memory and in the parameters, a segment starts at the specified offset, and its last
    /// key is inside the buffer.
    #[test]
    fn never_outside(
        keys_len in garbage_u64(), segment_stride in garbage_u64(), stride in garbage_u64(), segment in garbage_u64(),
        (size, begin, end) in (garbage(), garbage(), garbage()), max in garbage(),
        form in prop_oneof![Just(SegmentForm::Strided), Just(SegmentForm::Offsets), Just(SegmentForm::Windows)],
    ) {
        let call = params(keys_len, segment_stride, stride, form, max);
        let range = segment_range(&call, segment, size, begin, end);
        if range.len > 0 {
            let row = if form == SegmentForm::Strided { u128::from(segment) * u128::from(segment_stride) } else { 0 };
            let first = row + u128::from(begin.max(0) as u64) * u128::from(stride.max(1));
            prop_assert_eq!(u128::from(range.first), first);
            let last = u128::from(range.first) + u128::from(range.stride) * u128::from(range.len - 1);
            prop_assert!(last < u128::from(keys_len));
            prop_assert_eq!(u128::from(range.element(range.len - 1)), last);
            prop_assert!(i64::from(range.len) <= MAX);
        }
        prop_assert!(keys_remaining(keys_len, segment, stride) <= keys_len);
    }

    #[test]
    fn rows_end_at_the_pitch(k in garbage(), pitch in garbage_u64(), max in garbage(), len: u32) {
        let mut call = params(0, 0, 1, SegmentForm::Strided, max);
        call.output_pitch = pitch;
        let slots = output_row_len(&call, k);
        prop_assert!(u64::from(slots) <= pitch);
        prop_assert!(k >= 0 || slots == 0);
        prop_assert!(selected_count(slots, len) <= slots.min(len));
    }
}
