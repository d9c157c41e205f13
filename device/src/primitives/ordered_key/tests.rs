//! Tests that ordered keys and key limits agree with the order that `abi::key_order` defines.

extern crate std;

use super::{Key, KeyLimit, KeyOrder, OrderedKey};
use crate::arch::{Scalar, Vec16};
use cluster_topk_abi::key_order::{Direction, KeyType, NanOrder};
use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::requirement::Contract;
use std::vec::Vec;

/// Returns whether `key` is within `limit`, after the correction for the NaN shift. An 8-bit or 16-bit key is
/// tested in a word that also contains the key `neighbor`.
fn admits_with_nan_shift<K: Key>(order: KeyOrder<K>, limit: KeyLimit<K>, key: K, neighbor: K) -> bool {
    let (correction_limit, is_inverted) = order.nan_shift_correction(limit);
    admits_uncorrected(limit, key, neighbor)
        ^ (order.has_nan_shift() && admits_uncorrected(correction_limit, key, neighbor) != is_inverted)
}

/// Returns whether `key` is within `limit`, without the correction for the NaN shift. An 8-bit or 16-bit key
/// is tested at both ends of a word, with `neighbor` at the opposite end.
fn admits_uncorrected<K: Key>(limit: KeyLimit<K>, key: K, neighbor: K) -> bool {
    if K::BYTES >= 4 {
        return limit.admits(key);
    }
    let key_bits = 8 * K::BYTES;
    let word = |low: K, high: K| low.widen() as u32 | (high.widen() as u32) << (32 - key_bits);
    let result_at_low_end = limit.admits_packed(word(key, neighbor)) >> (key_bits - 1) & 1;
    assert_eq!(result_at_low_end, limit.admits_packed(word(neighbor, key)) >> 31);
    result_at_low_end == 1
}

/// Checks every pair of `keys`, for each key type, direction and order of NaNs. One key of the pair serves as
/// the limit. Testing the other key against that limit must give the same answer as comparing their ordered
/// keys. Also checks [`KeyOrder::ordered_array`], [`KeyOrder::key`] and [`KeyOrder::best_in_vector`].
fn check_limits_agree<K: Key>(types: &[KeyType], keys: &[u64]) {
    let keys: Vec<K> = keys.iter().map(|&bits| <K as Scalar>::truncate(bits)).collect();
    for &key_type in types {
        for (direction, nan_order) in Direction::ALL
            .into_iter()
            .flat_map(|direction| NanOrder::ALL.map(|nan_order| (direction, nan_order)))
        {
            let mut params = KernelParams::empty(key_type, direction, Contract::DEFAULT);
            // The 0 means that no key is excluded from the selection.
            params.set_order(nan_order, 0);
            let (order, masks) = (KeyOrder::<K>::from_params(&params), K::narrow_masks(key_type.masks()));
            let shifted =
                |key: K| key.to_ordered(masks).widen().wrapping_add(nan_order.shift(key_type, direction));
            let expected_order = |key: K| <K as Scalar>::truncate(shifted(key)) ^ order.direction_mask;
            assert!(keys.iter().all(|&key| expected_order(key) <= expected_order(order.worst_key())));
            for &limit_key in &keys {
                let ordered_limit = order.ordered(limit_key);
                assert!(
                    order.ordered_array(&[limit_key]) == [ordered_limit],
                    "{key_type:?} {direction:?} {limit_key:x?}"
                );
                match order.key(ordered_limit) {
                    Some(key) => assert_eq!(key, limit_key),
                    None => assert!(ordered_limit == order.ordered_zero(), "{limit_key:x?}"),
                }
                let inclusive_limit = order.key_limit(order.total_order_limit(ordered_limit));
                let exclusive_limit = order.key_limit(order.total_order_limit_below(ordered_limit));
                for &key in &keys {
                    let ordered = order.ordered(key);
                    let describe_case = || {
                        std::format!("{key_type:?} {direction:?} {:x?}", [key, limit_key].map(Scalar::widen))
                    };
                    assert_eq!(
                        ordered.cmp(&ordered_limit),
                        expected_order(key).cmp(&expected_order(limit_key)),
                        "{}",
                        describe_case()
                    );
                    assert_eq!(
                        admits_with_nan_shift(order, inclusive_limit, key, limit_key),
                        ordered <= ordered_limit,
                        "{}",
                        describe_case()
                    );
                    for position in 0..K::PER_VEC16 {
                        let vector = Vec16::from_fn(|i| if i == position { key } else { limit_key });
                        assert!(
                            order.best_in_vector(vector) == ordered.min(ordered_limit),
                            "{}, at {position}",
                            describe_case()
                        );
                    }
                    if ordered_limit != K::Ordered::BEST {
                        assert_eq!(
                            admits_with_nan_shift(order, exclusive_limit, key, limit_key),
                            ordered < ordered_limit,
                            "{}",
                            describe_case()
                        );
                    }
                }
            }
        }
    }
}

#[test]
fn key_limits_agree_with_ordered_keys() {
    use KeyType::{BF16, F16, F32, F64, I8, I16, I32, I64, U8, U16, U32, U64};
    check_limits_agree::<u8>(&[U8, I8], &(0..256).collect::<Vec<_>>());
    /// Returns the keys around zero, around the ends of the type and around each of `centers`, with both
    /// signs.
    fn keys_near(key_bits: u32, centers: &[u64]) -> Vec<u64> {
        let sign = 1u64 << (key_bits - 1);
        let with_neighbors = |&center: &u64| [center.wrapping_sub(1), center, center + 1];
        let positive: Vec<u64> = centers.iter().chain(&[0, sign - 1]).flat_map(with_neighbors).collect();
        positive.iter().flat_map(|key| [*key, key ^ sign]).collect()
    }
    // The centres are the bits of 1.0 and of +∞ in each float type.
    check_limits_agree::<u16>(&[U16, I16, F16, BF16], &keys_near(16, &[0x3c00, 0x7c00, 0x3f80, 0x7f80]));
    check_limits_agree::<u32>(&[U32, I32, F32], &keys_near(32, &[0x3f80_0000, 0x7f80_0000]));
    check_limits_agree::<u64>(&[U64, I64, F64], &keys_near(64, &[0x3ff0 << 48, 0x7ff0 << 48]));
}
