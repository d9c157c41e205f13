//! The serving kernel's order of keys against that of the other kernels, for every key of 16 bits.

use cluster_topk_abi::key_order::{Direction, KeyMasks, KeyType};
use cluster_topk_abi::params::{KernelParams, WordOrder};
use cluster_topk_abi::requirement::Contract;

#[test]
fn the_quick_test_admits_the_keys_within_a_bound() {
    for key_type in [KeyType::U16, KeyType::I16, KeyType::F16, KeyType::BF16] {
        for direction in [Direction::Largest, Direction::Smallest] {
            let order = WordOrder::of(&KernelParams::empty(key_type, direction, Contract::WEAKEST));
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
                        order.within(order.ordered(bound << 16) + beyond, 0xffff).unwrap();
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
