//! Adds random index offsets and page tables to a request.

use super::{pick, rng};
use crate::layout::Layout;
use crate::request::{Bound, IndexMap, IndexType, Int, Number, Pages, Request, Written};
use core::ops::RangeInclusive;
use rand::RngExt;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha12Rng;

/// Returns `request` with a random index map: an offset, a page table, both or neither, with equal
/// probability. An offset can have any integer type, and any value that the index output can hold.
///
/// `keys` is the length of the key buffer. A request that writes no indices is returned unchanged.
#[must_use]
pub fn with_mapped_indices(request: Request, keys: usize) -> Request {
    let rng = &mut rng(!request.seed);
    let segments = Layout::of(&request, keys).segments;
    let longest = segments.iter().map(|segment| segment.len).max().unwrap_or(0);
    let (Written::Indices(index) | Written::KeysAndIndices(index)) = request.written else { return request };
    let (least, most): (i128, i128) = match index {
        IndexType::U32 => (0, u32::MAX.into()),
        IndexType::I32 => (i32::MIN.into(), i32::MAX.into()),
        IndexType::I64 => (i64::MIN.into(), i64::MAX.into()),
    };
    let index_map = match rng.random_range(0..4) {
        0 => IndexMap::NONE,
        1 => IndexMap {
            offset: Some(offset(rng, segments.len(), least..=most - longest as i128)),
            pages: None,
        },
        2 => IndexMap { offset: None, pages: Some(pages(rng, segments.len(), longest)) },
        // A GPU does not see that all segments are empty, so it wants a page for a first key even then.
        _ => IndexMap {
            offset: Some(offset(rng, segments.len(), 0..=20)),
            pages: Some(pages(rng, segments.len(), longest.max(1) + 20)),
        },
    };
    Request { index_map, ..request }
}

/// Numbers within `range`, half of them small: one for all segments, or one for each.
fn offset(rng: &mut ChaCha12Rng, segments: usize, range: RangeInclusive<i128>) -> Number {
    let int = pick(rng, &Int::ALL);
    let least = if int.signed() { -int.max() - 1 } else { 0 };
    let (least, most) = (least.max(*range.start()), int.max().min(*range.end()));
    let any = |rng: &mut ChaCha12Rng| {
        let range = if rng.random() { 0..=most.min(100) } else { least..=most };
        rng.random_range(range)
    };
    match rng.random_range(0..3) {
        0 => Number::Immediate(any(rng), int, None),
        1 => Number::Deferred(any(rng), int, Bound::None),
        _ => Number::Sequence((0..segments).map(|_| any(rng)).collect(), int, Bound::None),
    }
}

/// A page table for segments of up to `longest` keys.
fn pages(rng: &mut ChaCha12Rng, segments: usize, longest: usize) -> Pages {
    let page_size = longest.div_ceil(100).max(pick(rng, &[1, 4, 7, 64]));
    let row = longest.div_ceil(page_size).max(1) + rng.random_range(0..3);
    let int = pick(rng, &Int::ALL);
    let mut pages: Vec<i128> = (0..127).collect();
    let entries = (0..segments + rng.random_range(0..3)).flat_map(|_| {
        pages.shuffle(rng);
        pages[..row].to_vec()
    });
    Pages { entries: entries.collect(), pitch: row, int, page_size, row_map: None }
}
