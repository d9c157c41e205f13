//! Compares the serving kernel's key order with that of the other kernels, exhaustively for 16-bit keys.

use cluster_topk_abi::key_order::{Direction, KeyMasks, KeyType, NanOrder};
use cluster_topk_abi::params::{KernelParams, WordKeyOrder};
use cluster_topk_abi::requirement::Contract;

#[test]
fn the_quick_test_admits_the_keys_within_a_bound() {
    for key_type in [KeyType::U16, KeyType::I16, KeyType::F16, KeyType::BF16] {
        for direction in [Direction::Largest, Direction::Smallest] {
            let order = WordKeyOrder::from_call(&KernelParams::empty(key_type, direction, Contract::WEAKEST));
            let masks = KeyMasks::<u16>::narrowed(key_type.masks());
            let rank = |key: u32| {
                if direction == Direction::Largest {
                    !masks.ordered(key as u16)
                } else {
                    masks.ordered(key as u16)
                }
            };
            for bound in [0, 1, 0x3c00, 0x7f80, 0x7ffe, 0x7fff, 0x8000, 0x8001, 0xbc00, 0xff80, 0xffff] {
                for beyond in [0, 0x1234, 0xffff] {
                    let [factor, addend, most] =
                        order.affine_bound_test(order.ordered_key(bound << 16) + beyond, 0xffff).unwrap();
                    for key in 0..=0xffffu32 {
                        let is_within = rank(key) <= rank(bound);
                        let word = key << 16 | key.wrapping_mul(40_503) & 0xffff;
                        assert_eq!(
                            word.wrapping_mul(factor).wrapping_add(addend) <= most,
                            is_within,
                            "{key_type:?} {direction:?} {bound:x} {key:x}"
                        );
                    }
                }
            }
        }
    }
}

/// The filter asks for a bound before the best possible key when it drops the ties with that key.
#[test]
fn no_key_lies_before_the_best() {
    for key_type in [KeyType::F16, KeyType::BF16, KeyType::F32] {
        for (direction, best) in [(Direction::Largest, u32::MAX >> 1), (Direction::Smallest, u32::MAX)] {
            let order = WordKeyOrder::from_call(&KernelParams::empty(key_type, direction, Contract::WEAKEST));
            let unused = (u64::from(u32::MAX) >> key_type.width().bits()) as u32;
            let before = order.ordered_key(best & !unused).checked_sub(1);
            assert_eq!(
                before.and_then(|bound| order.affine_bound_test(bound, unused)),
                None,
                "{key_type:?} {direction:?}"
            );
        }
    }
}

/// The NaNs that are adjacent to an infinity are the edge case, because they are the last to wrap around.
#[test]
fn all_nans_of_a_sign_move_to_the_other_end() {
    for (key_type, infinity) in
        [(KeyType::F16, 0x7c00), (KeyType::BF16, 0x7f80), (KeyType::F32, 0x7f80_0000u32)]
    {
        let unused = 32 - key_type.width().bits();
        let sign = 1 << (31 - unused);
        let numbers = [sign | infinity, sign | 1, 0, 1, infinity];
        let (positive, negative) = ([infinity + 1, sign - 1], [sign | (sign - 1), sign | (infinity + 1)]);
        for (nans, ascending) in [
            (NanOrder::Largest, [&numbers[..], &positive, &negative].concat()),
            (NanOrder::Smallest, [&positive[..], &negative, &numbers].concat()),
        ] {
            for direction in [Direction::Largest, Direction::Smallest] {
                let mut call = KernelParams::empty(key_type, direction, Contract::WEAKEST);
                call.set_order(nans, 0);
                let order = WordKeyOrder::from_call(&call);
                let mut ordered =
                    Vec::from_iter(ascending.iter().map(|key| order.ordered_key(key << unused)));
                if direction == Direction::Largest {
                    ordered.reverse();
                }
                assert!(
                    ordered.is_sorted_by(|one, next| one < next),
                    "{key_type:?} {nans:?} {direction:?} {ordered:x?}"
                );
            }
        }
    }
}

#[test]
fn magnitudes_are_ordered_as_positive_keys_are() {
    let types = [KeyType::I16, KeyType::F16, KeyType::BF16];
    for (key_type, nans) in types.into_iter().flat_map(|one| NanOrder::ALL.map(|nans| (one, nans))) {
        for direction in Direction::ALL {
            let [mut call, of_positives] = [key_type, key_type.of_magnitudes()].map(|key_type| {
                let mut call = KernelParams::empty(key_type, direction, Contract::WEAKEST);
                call.set_order(nans, 0);
                call
            });
            call.set_by_magnitude();
            let [order, of_positives] = [&call, &of_positives].map(WordKeyOrder::from_call);
            for key in 0..=u16::MAX {
                let positive =
                    if key_type == KeyType::I16 { (key as i16).unsigned_abs() } else { key & 0x7fff };
                let [key, positive] = [key, positive].map(|key| u32::from(key) << 16);
                assert_eq!(
                    order.ordered_key(key),
                    of_positives.ordered_key(positive),
                    "{key_type} {nans:?} {direction} {key:x}"
                );
                assert_eq!(order.affine_bound_test(order.ordered_key(key), 0xffff), None);
            }
        }
    }
}

#[test]
fn the_float_test_admits_the_keys_within_a_bound() {
    let order_of = |key_type, direction, nans| {
        let mut call = KernelParams::empty(key_type, direction, Contract::WEAKEST);
        call.set_order(nans, 0);
        WordKeyOrder::from_call(&call)
    };
    for key_type in [KeyType::BF16, KeyType::F32] {
        let order = order_of(key_type, Direction::Largest, NanOrder::Largest);
        for bound in [0, 1, 0x3c00, 0x7f7f, 0x7f80, 0x8000, 0x8001, 0xbc00, 0xff80] {
            for beyond in [0, 0x1234, 0xffff] {
                let greatest = order.ordered_key(bound << 16).saturating_add(beyond);
                let least = order.float_bound_test(greatest).unwrap();
                for key in (0..=0xffffu32).map(|key| key << 16) {
                    let passes = f32::from_bits(key).is_nan() || f32::from_bits(key) >= least;
                    assert_eq!(
                        passes,
                        order.ordered_key(key) <= greatest,
                        "{key_type:?} {greatest:x} {key:x}"
                    );
                }
            }
        }
        assert_eq!(order.float_bound_test(u32::MAX), Some(f32::NEG_INFINITY));
        assert_eq!(order.float_bound_test(order.ordered_key(0x7fc0_0000)), None);
    }
    for (key_type, direction, nans) in [
        (KeyType::F16, Direction::Largest, NanOrder::Largest),
        (KeyType::I32, Direction::Largest, NanOrder::Largest),
        (KeyType::F32, Direction::Smallest, NanOrder::Smallest),
        (KeyType::F32, Direction::Largest, NanOrder::Smallest),
        (KeyType::F32, Direction::Largest, NanOrder::BySignAndPayload),
    ] {
        let order = order_of(key_type, direction, nans);
        assert_eq!(order.float_bound_test(order.ordered_zero), None, "{key_type:?} {direction:?} {nans:?}");
    }
}
