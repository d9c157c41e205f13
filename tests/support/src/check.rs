//! The checks that every result must pass, whichever engine produced it.
//!
//! | file | what it checks |
//! | --- | --- |
//! | `items` | each written item belongs to its segment, and is written only once |
//! | `selection` | the items match the [oracle](crate::oracle)'s, and are in the required order |
//! | `rest` | all other slots hold the fill value, or are unchanged |
//! | `extra` | the k-th keys, counts and raw indices are correct |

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

/// Checks the outputs of `request` over `keys`. The outputs must have held [canaries](Outputs::canaries)
/// before the call.
///
/// Returns the indices of each segment's selected items, in output order. If neither an index nor a value
/// tells which of several identical items was written, it returns any one that matches.
///
/// # Errors
///
/// Returns the first [`Mismatch`].
pub fn check<K: TestKey>(
    request: &Request,
    keys: &[K],
    out: &Outputs<K>,
) -> Result<Vec<Vec<usize>>, Mismatch> {
    K::check(request, &Layout::of(request, keys.len()), keys, out)
}

/// Like [`check`], but takes the segments from `layout` instead of the request. It is for requests with
/// invalid lengths or offsets, which the engine clamps.
///
/// # Errors
///
/// Returns the first [`Mismatch`].
pub fn check_layout<K: TestKey>(
    request: &Request,
    layout: &Layout,
    keys: &[K],
    out: &Outputs<K>,
) -> Result<Vec<Vec<usize>>, Mismatch> {
    K::check(request, layout, keys, out)
}

/// Checks that nothing outside the output rows was written. This must hold even if the keys change during the
/// call.
///
/// # Errors
///
/// Returns the first slot whose canary was overwritten.
pub fn check_outside_rows<K: TestKey>(
    request: &Request,
    layout: &Layout,
    out: &Outputs<K>,
) -> Result<(), Mismatch> {
    rest::check(request, layout, out, &vec![usize::MAX; layout.segments.len()])
}

/// Checks that nothing at all was written, as is guaranteed for a call that returns an error.
///
/// # Errors
///
/// Returns the first slot whose canary was overwritten.
pub fn check_untouched<K: TestKey>(request: &Request, out: &Outputs<K>) -> Result<(), Mismatch> {
    rest::check(request, &Layout::with_segments(request, Vec::new(), 0), out, &[])
}

/// Checks that a call did not change its keys.
///
/// # Errors
///
/// Returns the first element that differs.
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

/// A segment that is being checked, together with the oracle's selection from it.
struct Judged<'a, K> {
    request: &'a Request,
    layout: &'a Layout,
    /// The index of the segment.
    segment: usize,
    /// The keys of the segment.
    keys: &'a [K],
    expected: Selection,
}

impl<'a, K> Judged<'a, K> {
    const fn at(&self, slot: usize) -> At<'a> {
        At { request: self.request, segment: self.segment, slot }
    }
}

/// Implements [`check_layout`]. It is called through [`TestKey`], so that it is compiled only once per key
/// type.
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

/// Asserts that `indices` are distinct, and that no other key of `row` is larger than a selected key. It is
/// for tests that call the library directly, without a runner.
///
/// # Panics
///
/// Panics if either condition is false.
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
