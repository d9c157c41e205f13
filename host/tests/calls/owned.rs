//! The deprecated call that allocates its outputs.
#![allow(deprecated, reason = "it keeps working")]

use cluster_topk::{BufferName, Error, topk};

#[test]
fn sizes_are_checked_before_memory_is_asked_for() {
    let too_short = |required| Err(Error::BufferTooShort { buffer: BufferName::Keys, required, given: 3 });
    assert_eq!(topk(&[1, 2, 3], 2, 2, 1), too_short(4));
    assert_eq!(topk(&[1, 2, 3], usize::MAX, 2, usize::MAX), too_short(usize::MAX as u128 * 2));
    assert!(matches!(topk(&[1, 2, 3], usize::MAX, 0, 9), Err(Error::TooManySegments { .. })));
    assert_eq!(topk(&[1, 2, 3], 1, 3, usize::MAX), Ok((vec![3, 2, 1], vec![2, 1, 0])));
    assert_eq!(topk(&[1, 2, 3], 3, 0, 5), Ok((vec![], vec![])));
}
