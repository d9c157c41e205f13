//! Tests the convenience API: `Top`, which allocates its results, `MaskBits`, and `u64` and `usize` indices.

use super::{outside, too_short};
use cluster_topk::prelude::*;
use cluster_topk::{ArgumentName, BufferName, Direction, Error, MaskBits, NanOrder, PageTable, Top};

#[test]
fn each_axis_and_direction_gives_what_a_sort_does() {
    let shape = [3, 5, 4];
    let keys = Vec::from_iter((0..60).map(|at| at * 37 % 11));
    for (axis, step) in [(0, 20), (1, 4), (2, 1)] {
        for (direction, k) in [(Direction::Largest, 2), (Direction::Smallest, 4), (Direction::Largest, 0)] {
            let (length, sign) = (shape[axis], if direction == Direction::Largest { -1 } else { 1 });
            let (mut best, mut indices) = (Vec::new(), Vec::new());
            for block in keys.chunks(length * step) {
                for (rank, line) in
                    (0..k.min(length)).flat_map(|rank| (0..step).map(move |line| (rank, line)))
                {
                    let mut order = Vec::from_iter(0..length);
                    order.sort_by_key(|index| sign * block[index * step + line]);
                    best.push(block[order[rank] * step + line]);
                    indices.push(order[rank]);
                }
            }
            assert_eq!(Top::new(direction, k).axis(axis).of(&keys, &shape), Ok((best, indices)));
        }
    }
    let top = Top::largest(1).nan_order(NanOrder::Largest).of(&[1.0, -f32::NAN], &[2]);
    assert_eq!(top.unwrap().1, [1]);
}

#[test]
fn shapes_are_checked_before_memory_is_asked_for() {
    let top = Top::largest(usize::MAX);
    assert_eq!(top.axis(2).of(&[1], &[1, 1]), Err(Error::NoSuchAxis { axis: 2, axes: 2 }));
    assert_eq!(top.of(&[1], &[]), Err(Error::NoSuchAxis { axis: 0, axes: 0 }));
    assert_eq!(top.of(&[1], &[usize::MAX; 3]), too_short(BufferName::Keys, u128::MAX, 1));
    assert_eq!(top.of(&[1], &[usize::MAX, 0, usize::MAX]), Ok((vec![], vec![])));
}

#[test]
fn masks_are_made_of_booleans_and_indices() {
    let bools = MaskBits::from_bools((0..34).map(|key| key != 1 && key != 32));
    assert_eq!(bools.words(), [!2, 2]);
    assert_eq!(MaskBits::except(34, [32, 1, 1]), Ok(bools.clone()));
    assert_eq!(MaskBits::except(32, [0u8; 0]).unwrap().words(), [u32::MAX]);
    let rows = MaskBits::from_iter([MaskBits::only(3, [2]).unwrap(), bools]);
    assert_eq!(MaskBits::from_iter([rows, MaskBits::from_bools([true; 0])]).words(), [4, 0, !2, 2, 0, 0]);
    assert_eq!(MaskBits::only(3, [3]), outside(ArgumentName::MaskedIndex, [0, 2], 3));
    assert_eq!(MaskBits::except(3, [-1]), outside(ArgumentName::MaskedIndex, [0, 2], -1));
    assert!(MaskBits::only(usize::MAX, [0]).is_err());
}

#[test]
fn indices_may_be_u64_and_usize() {
    let (env, keys, mut wide, mut native) = (Env::cpu(), [1, 5], [0u64; 3], [0usize; 3]);
    max_indices(&keys, 3, &mut wide).index_offsets(1i64 << 40).fill_with(u64::MAX).run(&env).unwrap();
    min_keys_and_indices(&keys, 3, &mut [0; 3], &mut native).fill_with(0, usize::MAX).run(&env).unwrap();
    assert_eq!((wide, native), ([(1 << 40) + 1, 1 << 40, u64::MAX], [0, 1, usize::MAX]));
    let is_negative = |result| matches!(result, Err(Error::OutOfBounds { lo: 0, value: ..0, .. }));
    assert!(is_negative(max_indices(&keys, 2, &mut wide).index_offsets(-1).run(&env)));
    assert!(is_negative(max_indices(&keys, 2, &mut native).paged(PageTable::rows(&[-1], 1), 2).run(&env)));
}
