//! The checks that every answer must pass, whatever engine gave it.
//!
//! | file | checks |
//! | --- | --- |
//! | `items` | that each written item is one of its segment, and is written once |
//! | `selection` | that these items are those of the [oracle](crate::oracle), in the required order |
//! | `rest` | that all other slots hold the fill, or what they held before |
//! | `extra` | k-th keys, counts and raw indices |

mod extra;
mod fault;
mod items;
mod rest;
mod selection;

pub use fault::{Fault, Mismatch};

use crate::key::TestKey;
use crate::layout::Layout;
use crate::oracle::Selection;
use crate::request::Request;
use crate::runner::{Outputs, Slot};
use fault::At;

/// Checks the outputs of `request` over `keys`; they held [canaries](Outputs::canaries) before.
///
/// Answers the selected items of each segment in the order they were written. Where neither an index nor a
/// value tells which of several identical items was written, one of them that fits is named.
///
/// # Errors
///
/// The first [`Mismatch`].
pub fn check<K: TestKey>(
    request: &Request,
    keys: &[K],
    out: &Outputs<K>,
) -> Result<Vec<Vec<usize>>, Mismatch> {
    K::check(request, &Layout::of(request, keys.len()), keys, out)
}

/// [`check`] for segments that lie elsewhere than the request says: where its numbers are wrong and an engine
/// clamps them.
///
/// # Errors
///
/// The first [`Mismatch`].
pub fn check_layout<K: TestKey>(
    request: &Request,
    layout: &Layout,
    keys: &[K],
    out: &Outputs<K>,
) -> Result<Vec<Vec<usize>>, Mismatch> {
    K::check(request, layout, keys, out)
}

/// Checks that only the output rows were written: what holds even if keys change during the call.
///
/// # Errors
///
/// The first slot that lost its canary.
pub fn check_outside_rows<K: TestKey>(
    request: &Request,
    layout: &Layout,
    out: &Outputs<K>,
) -> Result<(), Mismatch> {
    rest::check(request, layout, out, &vec![usize::MAX; layout.segments.len()])
}

/// Checks that nothing at all was written: what an error promises.
///
/// # Errors
///
/// The first slot that lost its canary.
pub fn check_untouched<K: TestKey>(request: &Request, out: &Outputs<K>) -> Result<(), Mismatch> {
    rest::check(request, &Layout::with_segments(request, Vec::new(), 0), out, &[])
}

/// Checks that the inputs are what they were.
///
/// # Errors
///
/// The first element that differs.
pub fn check_inputs<K: TestKey>(request: &Request, before: &[K], after: &[K]) -> Result<(), Mismatch> {
    if bytemuck::cast_slice::<K, u8>(before) == bytemuck::cast_slice::<K, u8>(after) {
        return Ok(());
    }
    for (slot, (b, a)) in before.iter().zip(after).enumerate() {
        let bits = |key: &K| Slot { key: key.bits(), value: 0, index: 0 };
        At { request, segment: 0, slot }.same(Fault::InputChanged, bits(b), bits(a))?;
    }
    Ok(())
}

/// One segment, with what the oracle selects from it.
struct Judged<'a, K> {
    request: &'a Request,
    layout: &'a Layout,
    /// The number of the segment.
    segment: usize,
    /// Its keys.
    keys: &'a [K],
    expected: Selection,
}

impl<'a, K> Judged<'a, K> {
    const fn at(&self, slot: usize) -> At<'a> {
        At { request: self.request, segment: self.segment, slot }
    }
}

/// [`check_layout`], which [`TestKey`] has compiled once for each key type.
pub(crate) fn check_segments<K: TestKey>(
    request: &Request,
    layout: &Layout,
    all_keys: &[K],
    out: &Outputs<K>,
) -> Result<Vec<Vec<usize>>, Mismatch> {
    let mut selected = Vec::with_capacity(layout.segments.len());
    for segment in 0..layout.segments.len() {
        let keys = &layout.keys_of(segment, all_keys);
        let expected = Selection::of(request, segment, keys, layout.segments[segment].k);
        let judged = Judged { request, layout, segment, keys, expected };
        let given = items::identify(&judged, out)?;
        selection::check(&judged, &given)?;
        extra::check_kth_and_counts(&judged, &out.extra)?;
        selected.push(given);
    }
    let counts: Vec<usize> = selected.iter().map(Vec::len).collect();
    rest::check(request, layout, out, &counts)?;
    extra::check_raw_indices(request, layout, out, &selected)?;
    Ok(selected)
}

/// Checks a call that a test has made itself: `indices` are distinct, and no other key of `row` is larger
/// than theirs.
///
/// # Panics
///
/// If that is not so.
pub fn assert_are_best(row: &[f32], indices: &[u32]) {
    let mut is_selected = vec![false; row.len()];
    for &index in indices {
        assert!(!std::mem::replace(&mut is_selected[index as usize], true), "{index} is there twice");
    }
    let worst = indices.iter().map(|&index| row[index as usize]).min_by(f32::total_cmp).unwrap();
    // No key compares with a NaN, so then signs and payloads decide.
    let is_no_better = |key: f32| if worst.is_nan() { key.total_cmp(&worst).is_le() } else { key <= worst };
    assert!(row.iter().zip(is_selected).all(|(&key, is_selected)| is_selected || is_no_better(key)));
}
