//! Tests masks and page tables that have more rows than the call has segments, and mapped indices that do not
//! fit in the output type.

use cluster_topk::prelude::*;
use cluster_topk::{ArgumentName, Error, Mask, PageTable};

const KEYS: [i32; 4] = [1, 2, 3, 4];

fn outside(argument: ArgumentName, segment: usize, (lo, hi): (i128, i128), value: i128) -> Result<(), Error> {
    Err(Error::OutOfBounds { argument, segment: Some(segment), lo, hi, value })
}

#[test]
fn spare_rows_are_not_read() {
    let (rows, env, mut best) = (Segments::rows(&KEYS, 2, 2), Env::cpu(), [9u32; 2]);
    max_indices(rows, 1, &mut best).mask(Mask::rows(&[1u32, 2, 1, 1], 1)).run(&env).unwrap();
    assert_eq!(best, [0, 1]);
    let table = PageTable::rows(&[10, 11, 20, 21, 30, 31, 40, 41], 2);
    max_indices(rows, 1, &mut best).paged(table, 2).run(&env).unwrap();
    assert_eq!(best, [21, 41]);
}

#[test]
fn offsets_keep_indices_within_their_type() {
    let (env, name) = (Env::cpu(), ArgumentName::OutputIndex);
    macro_rules! edges {
        ($index:ty) => {{
            let (least, most, mut best) = (<$index>::MIN, <$index>::MAX, [9 as $index; 4]);
            let range = (i128::from(least), i128::from(most));
            let offsets = [least, most];
            let refused = max_indices(Segments::rows(&KEYS, 2, 2), 2, &mut best)
                .index_offsets(DeferredSequence::new(&offsets))
                .run(&env);
            assert_eq!((refused, best), (outside(name, 1, range, range.1 + 1), [9; 4]));
            let offsets = [least, most - 1];
            max_indices(Segments::rows(&KEYS, 2, 2), 2, &mut best)
                .index_offsets(DeferredSequence::new(&offsets))
                .run(&env)
                .unwrap();
            assert_eq!(best, [least + 1, least, most, most - 1]);
        }};
    }
    edges!(u32);
    edges!(i32);
    edges!(i64);
    let (mut best, range) = ([9u32; 2], (0, u32::MAX.into()));
    let far =
        max_indices(Segments::rows(&KEYS, 2, 2), 1, &mut best).index_offsets(5_000_000_000u64).run(&env);
    assert_eq!(far, outside(name, 0, range, 5_000_000_000));
    assert_eq!(
        max_indices(Segments::rows(&KEYS, 2, 2), 1, &mut best).index_offsets(-1).run(&env),
        outside(name, 0, range, -1)
    );
    // Whatever is selected: key 0 is masked out, and the second segment has no item.
    for (offsets, segment, value) in [([-1, 0], 0, -1), ([0, -7], 1, -7)] {
        let ks = DeferredSequence::new(&[1u8, 0]).bounds(0..=1);
        let request = max_indices(Segments::rows(&KEYS, 2, 2), ks, &mut best).mask(Mask::shared(&[2u32]));
        let refused = request.index_offsets(DeferredSequence::new(&offsets)).run(&env);
        assert_eq!(refused, outside(name, segment, range, value));
    }
}

#[test]
fn pages_keep_indices_within_their_type() {
    let run = |entries: [i64; 3], offset: i32, mask: u32, last| {
        let mut best = [9u32];
        let request = max_indices(&KEYS, 1, &mut best).paged(PageTable::rows(&entries, 3), 2);
        let done =
            request.index_offsets(offset).mask(Mask::shared(&[mask])).always_last(last).run(&Env::cpu());
        assert!(done.is_ok() || best == [9], "something was written");
        (done, best[0])
    };
    let unfit = |value| (outside(ArgumentName::OutputIndex, 0, (0, u32::MAX.into()), value), 9);
    let unpaged = |value| (outside(ArgumentName::PagedIndex, 0, (0, 5), value), 9);
    assert_eq!(run([0, (1 << 31) - 1, -1], 0, !0, 0), (Ok(()), u32::MAX));
    assert_eq!(run([0, 1 << 31, -1], 0, !0, 0), unfit(1 << 32));
    assert_eq!(run([4, -1, 0], 0, !0, 0), unfit(-2));
    assert_eq!(run([4, -1, 0], 0, 0b0011, 0), (Ok(()), 9));
    assert_eq!(run([4, -1, 0], 0, 0b0011, 1), unfit(-1));
    assert_eq!(run([4, 5, 6], 2, !0, 0), (Ok(()), 13));
    assert_eq!(run([4, 5, 6], 3, !0, 0), unpaged(6));
    assert_eq!(run([4, 5, 6], -1, !0, 0), unpaged(-1));
    // The keys that a mask leaves out have slots, too.
    assert_eq!(run([4, 5, 6], 3, 0b0011, 0), unpaged(6));
    assert_eq!(run([4, 5, 6], -1, 0b1100, 0), unpaged(-1));
    assert_eq!(run([0, 1 << 31, -1], 0, 0b0011, 0), unfit(1 << 32));
}
