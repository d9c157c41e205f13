//! Tests the column kernel's division, its order of keys, and the invariants of its plans.

use crate::inputs::any_number;
use crate::key_order::compare;
use cluster_topk_abi::MAX_GRID_BLOCKS;
use cluster_topk_abi::key_order::{Direction, KeyKind, KeyType, KeyWidth, NanOrder};
use cluster_topk_abi::params::{
    AxisStrides, BooleanMask, ColumnOrder, ColumnParams, ColumnPass, Divisor, KernelParams, WriteItemsParams,
};
use cluster_topk_abi::plan::{ColumnPlan, Columns};
use cluster_topk_abi::requirement::Contract;
use proptest::prelude::*;
use proptest::sample::select;
use std::cmp::Ordering;

const MAX_INDEX: u32 = i32::MAX as u32;

#[test]
fn a_divisor_of_0_counts_as_1() {
    assert_eq!(Divisor::new(0), Divisor::new(1));
}

/// Applies `order` to a key, in the arithmetic of the kernel.
fn ordered_key(order: &ColumnOrder, width: KeyWidth, key: u64) -> u64 {
    let is_negative = key & width.sign_bit() != 0;
    let (map, extended) =
        if is_negative { (order.negative, key | !width.mask()) } else { (order.non_negative, key) };
    let register_mask = width.mask().max(u32::MAX.into());
    extended.wrapping_mul(map.factor).wrapping_add(map.addend) & register_mask
}

/// A call's order of keys, with an oracle for it.
#[derive(Clone, Copy, Debug)]
struct CallOrder {
    key_type: KeyType,
    direction: Direction,
    nans: NanOrder,
    by_magnitude: bool,
}

impl CallOrder {
    fn all_for(key_type: KeyType) -> impl Iterator<Item = Self> {
        let pairs =
            Direction::ALL.into_iter().flat_map(|direction| NanOrder::ALL.map(|nans| (direction, nans)));
        pairs.flat_map(move |(direction, nans)| {
            [false, true].map(|by_magnitude| Self { key_type, direction, nans, by_magnitude })
        })
    }

    fn column_order(self) -> ColumnOrder {
        let mut call = KernelParams::empty(self.key_type, self.direction, Contract::WEAKEST);
        call.set_order(self.nans, 0);
        if self.by_magnitude {
            call.set_by_magnitude();
        }
        ColumnOrder::from_call(&call)
    }

    /// The oracle: a better key is less.
    fn compare(self, a: u64, b: u64) -> Ordering {
        let (width, is_largest) = (self.key_type.width(), self.direction == Direction::Largest);
        let sign = width.sign_bit();
        let [a, b] = [a, b].map(|key| match self.key_type.kind() {
            KeyKind::Float if self.by_magnitude => key & !sign,
            KeyKind::Signed if self.by_magnitude && key & sign != 0 => key.wrapping_neg() & width.mask(),
            _ => key,
        });
        // The NaNs of one sign move past the opposite end of the total order.
        let is_nan = |key: u64| key & !sign >= sign - self.key_type.nans_of_a_sign();
        let band = |key: u64| match (self.nans, is_largest) {
            _ if !is_nan(key) => 0,
            (NanOrder::BySignAndPayload, _) => 0,
            (NanOrder::Largest, _) | (NanOrder::Last, false) => i8::from(key & sign != 0),
            (NanOrder::Smallest, _) | (NanOrder::Last, true) => -i8::from(key & sign == 0),
        };
        let key_type = if self.by_magnitude { self.key_type.of_magnitudes() } else { self.key_type };
        let ascending = band(a).cmp(&band(b)).then(compare(key_type, a, b));
        if is_largest { ascending.reverse() } else { ascending }
    }
}

/// Returns all keys of up to 16 bits. For wider types, it returns the neighbours of zero, of the infinities and
/// of the extremes, and keys that are spread over the whole range.
fn test_keys(key_type: KeyType) -> Vec<u64> {
    let width = key_type.width();
    if width.bits() <= 16 {
        return Vec::from_iter(0..=width.mask());
    }
    let infinity = width.sign_bit() - 1 - key_type.nans_of_a_sign();
    let edges = [0, infinity, width.sign_bit(), width.sign_bit() | infinity];
    let neighbours =
        edges.into_iter().flat_map(|edge| (-3..=3).map(move |step| edge.wrapping_add_signed(step)));
    let spread = (0..2000u64).map(|i| i.wrapping_mul(0x9E37_79B9_7F4A_7C15));
    neighbours.chain(spread).map(|key| key & width.mask()).collect()
}

#[test]
fn ordered_keys_follow_the_order_of_the_call() {
    for key_type in KeyType::ALL {
        let (width, mut keys) = (key_type.width(), test_keys(key_type));
        for call_order in CallOrder::all_for(key_type) {
            let order = call_order.column_order();
            keys.sort_by_key(|&key| ordered_key(&order, width, key));
            for &[a, b] in keys.array_windows() {
                let [ordered_a, ordered_b] = [a, b].map(|key| ordered_key(&order, width, key));
                assert_eq!(
                    ordered_a.cmp(&ordered_b),
                    call_order.compare(a, b),
                    "{call_order:?} {a:#x} {b:#x}"
                );
                // A narrow key leaves the low half of its register to the position.
                assert!(width.bits() > 16 || ordered_a & 0xffff == 0, "{call_order:?} {a:#x}");
            }
        }
    }
}

/// Generates the segments of a call: rows, or the columns of an array. They have at most 2^40 keys.
fn any_columns() -> impl Strategy<Value = Columns> {
    let adjacent = prop_oneof![Just(1), 2..40u64, any_number(24)];
    let sizes = (any_number(24), adjacent, any_number(31), 1..=ColumnParams::MAX_K);
    (select(KeyWidth::ALL.to_vec()), sizes).prop_map(|(key_width, (outer, adjacent, len, k))| {
        let adjacent = adjacent.max(1);
        let count = outer.clamp(1, u64::from(MAX_INDEX) / adjacent) * adjacent;
        let len = len.clamp(1, ((1 << 40) / count).min(MAX_INDEX.into())) as u32;
        Columns { key_width, count: count as u32, adjacent: adjacent as u32, len, items: k.min(len) }
    })
}

/// Checks the conditions that the kernel relies on in one launch.
fn check_launch(plan: &ColumnPlan, pass: ColumnPass) {
    const WORKSPACE: u64 = 1 << 40;
    let Columns { key_width, count, len, items, .. } = plan.columns;
    let call = KernelParams::empty(KeyType::U32, Direction::Largest, Contract::DEFAULT);
    let params = plan.params(pass, call, AxisStrides::NONE, BooleanMask::NONE, WORKSPACE);
    let (shape, block) = (plan.shape(pass), params.block);

    assert!(block.strips >= 1 && block.segments() * block.slices.get() <= shape.threads);
    let list_len: u32 = plan.kernel().entry.rsplit_once("_k").unwrap().1.parse().unwrap();
    assert!((items..2 * items).contains(&list_len));
    assert_eq!(shape.shared_bytes, ColumnParams::shared_bytes(key_width.bytes(), list_len));
    assert!(shape.shared_bytes <= 48 << 10);

    // The blocks cover all segments and all keys, and none of them is empty.
    let parts = if pass == ColumnPass::Parts { plan.parts } else { 1 };
    let keys = if pass == ColumnPass::Merge { plan.parts * items } else { len };
    assert_eq!(params.blocks_per_part.get(), count.div_ceil(block.segments()));
    assert_eq!(keys.div_ceil(params.keys_per_block), parts);
    assert_eq!(u64::from(shape.blocks), u64::from(params.blocks_per_part.get()) * u64::from(parts));
    assert!(u64::from(shape.blocks) <= MAX_GRID_BLOCKS);
    // The position 65,535 marks an empty slot.
    assert!(key_width.bits() > 16 || params.keys_per_block <= 65_535);

    if pass != ColumnPass::Whole {
        let slots = u64::from(count) * u64::from(plan.parts) * u64::from(params.items_per_part);
        assert!(params.partial_keys + slots * u64::from(key_width.bytes()) <= params.partial_indices);
        assert!(params.partial_indices.is_multiple_of(4));
        assert!(params.partial_indices + 4 * slots <= WORKSPACE + plan.workspace_bytes());
        assert!(u64::from(count) * u64::from(key_width.bytes().max(4)) <= Columns::MAX_STRIDE_BYTES);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20_000))]

    /// An error of the reciprocal shows first next to a multiple of the divisor.
    #[test]
    fn a_divisor_agrees_with_division(value in any_number(31), dividend in 0..=MAX_INDEX) {
        let value = value.clamp(1, 1 << 31) as u32;
        let multiple = dividend / value * value;
        for dividend in [dividend, multiple, multiple.saturating_sub(1), MAX_INDEX] {
            prop_assert_eq!(Divisor::new(value).div_rem(dividend), (dividend / value, dividend % value));
        }
    }

    /// JAX relies on this, because it sizes a call's workspace before it knows the GPU.
    #[test]
    fn a_call_that_is_faster_is_so_with_fewer_sms(columns in any_columns(), sm_count in 2..=256u32, has_mask: bool) {
        prop_assert!(!columns.is_faster(has_mask, sm_count) || columns.is_faster(has_mask, sm_count - 1));
    }

    #[test]
    fn plans_meet_the_conditions_of_the_kernel(columns in any_columns(), sm_count in 1..=200u32) {
        let Columns { key_width, count, len, .. } = columns;
        let Some(plan) = columns.plan(sm_count) else {
            // Only narrow keys can have more partial items than their positions can count.
            prop_assert!(key_width.bits() <= 16 && len > 1 << 27);
            return Ok(());
        };
        plan.passes().iter().for_each(|&pass| check_launch(&plan, pass));
        prop_assert_eq!(plan.workspace_bytes() > 0, plan.passes().len() == 2);
        // No call needs a larger workspace than it would with other kernels. Those need none for columns that a
        // block can sort, and otherwise a copy of the keys.
        prop_assert!(plan.workspace_bytes() == 0 || len > WriteItemsParams::SORT_SLOTS);
        prop_assert!(plan.workspace_bytes() <= u64::from(count) * u64::from(len) * u64::from(key_width.bytes()));
    }
}

#[test]
fn a_few_long_columns_fill_the_gpu() {
    for (key_width, sm_count) in
        KeyWidth::ALL.into_iter().flat_map(|width| [8, 58, 132].map(|sms| (width, sms)))
    {
        let plan =
            Columns { key_width, count: 15, adjacent: 5, len: 1 << 21, items: 2 }.plan(sm_count).unwrap();
        assert!(plan.shape(ColumnPass::Parts).blocks >= 2 * sm_count, "{plan:?}");
    }
}

/// Pins the rule for an H200 on shapes at which one path clearly wins, or at which the two are level.
#[test]
fn long_lists_of_wide_keys_need_many_columns_or_many_keys() {
    use KeyWidth::{W16, W32, W64};
    for (key_width, [count, len, items], is_faster) in [
        (W16, [256, 4096, 16], true),
        (W32, [256, 4096, 8], false),
        (W32, [1024, 2048, 8], true),
        (W32, [16, 1 << 19, 8], true),
        (W32, [256, 4096, 16], false),
        (W32, [512, 4096, 16], false),
        (W32, [16, 1 << 19, 16], false),
        (W32, [8192, 1024, 16], true),
        (W64, [256, 4096, 8], false),
        (W64, [4096, 1024, 8], true),
        (W64, [16, 1 << 19, 16], false),
        (W64, [8192, 256, 16], false),
        (W64, [8192, 64, 16], true),
    ] {
        let columns = Columns { key_width, count, adjacent: 16, len, items };
        assert_eq!(columns.is_faster(false, 132), is_faster, "{columns:?}");
        // With a mask, only the longest lists of the widest keys can lose.
        let is_faster_with_mask = is_faster || (key_width, items) != (W64, 16);
        assert_eq!(columns.is_faster(true, 132), is_faster_with_mask, "{columns:?}");
    }
}

#[test]
fn few_rows_of_64_bit_keys_keep_a_warp_each() {
    let rows = |count| Columns { key_width: KeyWidth::W64, count, adjacent: 1, len: 47, items: 1 };
    assert!(!rows(4096).is_faster(false, 132));
    assert!(rows(8192).is_faster(false, 132));
    assert!(rows(4).is_faster(true, 132), "a mask makes the other kernels slower");
}
