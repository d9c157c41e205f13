//! Tests that ordered keys and key limits agree with the order that `abi::key_order` defines.

extern crate std;

use super::{Key, KeyLimit, KeyOrder, OrderedKey};
use crate::arch::{Scalar, Vec16};
use cluster_topk_abi::key_order::{Direction, KeyType, NanOrder};
use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::requirement::Contract;
use std::vec::Vec;

/// Returns whether `key` is within `limit`, after the correction for the NaN shift. An 8-bit or 16-bit key is
/// tested in a word that also contains the key `other`.
fn admits_with_nan_shift<K: Key>(order: KeyOrder<K>, limit: KeyLimit<K>, key: K, other: K) -> bool {
    let (correction_limit, is_inverted) = order.nan_shift_correction(limit);
    admits_uncorrected(limit, key, other)
        ^ (order.has_nan_shift() && admits_uncorrected(correction_limit, key, other) != is_inverted)
}

/// Returns whether `key` is within `limit`, without the correction for the NaN shift. An 8-bit or 16-bit key
/// is tested at both ends of a word, with `other` at the opposite end.
fn admits_uncorrected<K: Key>(limit: KeyLimit<K>, key: K, other: K) -> bool {
    if K::BYTES >= 4 {
        return limit.admits(key);
    }
    let bits = 8 * K::BYTES;
    let word = |low: K, high: K| low.widen() as u32 | (high.widen() as u32) << (32 - bits);
    let low = limit.admits_packed(word(key, other)) >> (bits - 1) & 1;
    assert_eq!(low, limit.admits_packed(word(other, key)) >> 31);
    low == 1
}

/// Checks, for every pair of `keys` in every order, that the inclusive and the exclusive limit of one key
/// classify the other key as a comparison of ordered keys does. Also checks [`KeyOrder::best_in_vector`].
fn check_limits_agree<K: Key>(types: &[KeyType], keys: &[u64]) {
    let keys: Vec<K> = keys.iter().map(|&bits| <K as Scalar>::truncate(bits)).collect();
    for &key_type in types {
        for (direction, nans) in
            Direction::ALL.into_iter().flat_map(|direction| NanOrder::ALL.map(|nans| (direction, nans)))
        {
            let mut params = KernelParams::empty(key_type, direction, Contract::DEFAULT);
            params.set_order(nans, 0);
            let (order, masks) = (KeyOrder::<K>::from_params(&params), K::narrow_masks(key_type.masks()));
            let shifted =
                |key: K| key.to_ordered(masks).widen().wrapping_add(nans.shift(key_type, direction));
            let reference = |key: K| <K as Scalar>::truncate(shifted(key)) ^ order.direction_mask;
            assert!(keys.iter().all(|&key| reference(key) <= reference(order.worst_key())));
            for &other in &keys {
                let cutoff = order.ordered(other);
                assert!(order.ordered_array(&[other]) == [cutoff], "{key_type:?} {direction:?} {other:x?}");
                match order.key(cutoff) {
                    Some(key) => assert_eq!(key, other),
                    None => assert!(cutoff == order.ordered_zero(), "{other:x?}"),
                }
                let within = order.key_limit(order.total_order_limit(cutoff));
                let better = order.key_limit(order.total_order_limit_below(cutoff));
                for &key in &keys {
                    let ordered = order.ordered(key);
                    let case =
                        || std::format!("{key_type:?} {direction:?} {:x?}", [key, other].map(Scalar::widen));
                    assert_eq!(ordered.cmp(&cutoff), reference(key).cmp(&reference(other)), "{}", case());
                    assert_eq!(
                        admits_with_nan_shift(order, within, key, other),
                        ordered <= cutoff,
                        "{}",
                        case()
                    );
                    for position in 0..K::PER_VEC16 {
                        let vector = Vec16::from_fn(|i| if i == position { key } else { other });
                        assert!(
                            order.best_in_vector(vector) == ordered.min(cutoff),
                            "{}, at {position}",
                            case()
                        );
                    }
                    if cutoff != K::Ordered::BEST {
                        assert_eq!(
                            admits_with_nan_shift(order, better, key, other),
                            ordered < cutoff,
                            "{}",
                            case()
                        );
                    }
                }
            }
        }
    }
}

#[test]
fn limits_order_keys_as_ordered_keys_do() {
    use KeyType::{BF16, F16, F32, F64, I8, I16, I32, I64, U8, U16, U32, U64};
    check_limits_agree::<u8>(&[U8, I8], &(0..256).collect::<Vec<_>>());
    /// Returns the keys around zero, around the ends of the type and around each of `centers`, with both
    /// signs.
    fn keys_near(bits: u32, centers: &[u64]) -> Vec<u64> {
        let sign = 1u64 << (bits - 1);
        let near = |&center: &u64| [center.wrapping_sub(1), center, center + 1];
        let positive: Vec<u64> = centers.iter().chain(&[0, sign - 1]).flat_map(near).collect();
        positive.iter().flat_map(|key| [*key, key ^ sign]).collect()
    }
    check_limits_agree::<u16>(&[U16, I16, F16, BF16], &keys_near(16, &[0x3c00, 0x7c00, 0x3f80, 0x7f80]));
    check_limits_agree::<u32>(&[U32, I32, F32], &keys_near(32, &[0x3f80_0000, 0x7f80_0000]));
    check_limits_agree::<u64>(&[U64, I64, F64], &keys_near(64, &[0x3ff0 << 48, 0x7ff0 << 48]));
}
