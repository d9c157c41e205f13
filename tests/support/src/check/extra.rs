//! Checks the optional outputs: k-th keys, counts and raw indices.

use super::Judged;
use super::fault::{At, Fault, Mismatch};
use crate::key::TestKey;
use crate::layout::{Layout, Output, UNTOUCHED};
use crate::oracle::KeyOrder;
use crate::request::Request;
use crate::runner::{Extra, Outputs};
use core::cmp::Ordering;

/// Checks the outputs that have one element per segment: the k-th key, and the counts of items, better keys
/// and ties.
pub(super) fn check_kth_and_counts<K: TestKey>(
    judged: &Judged<'_, K>,
    extra: &Extra<Vec<K>, Vec<u32>>,
) -> Result<(), Mismatch> {
    let &Judged { request, segment, keys, ref expected, .. } = judged;
    let check_count = |name: &str, counts: &Option<Vec<u32>>, wanted: u32| match counts {
        Some(counts) if counts[segment] != wanted => {
            Err(judged.at(0).fault(Fault::Count, format!("{} {name}, expected {wanted}", counts[segment])))
        }
        _ => Ok(()),
    };
    check_count("items", &extra.item_counts, expected.count() as u32)?;

    let Some(kth_keys) = &extra.kth_keys else { return Ok(()) };
    let Some(kth) = expected.best.last().map(|&index| keys[index]) else {
        check_count("better keys", &extra.better_counts, UNTOUCHED)?;
        return check_count("ties", &extra.tie_counts, UNTOUCHED);
    };
    let order = KeyOrder::of(request);
    if order.best_first(kth_keys[segment], kth).is_ne() {
        let detail = format!("{:#x}, expected {:#x}", kth_keys[segment].bits(), kth.bits());
        return Err(judged.at(0).fault(Fault::KthKey, detail));
    }
    let count = |wanted: Ordering| {
        let competing = (0..keys.len()).filter(|&index| expected.competes[index]);
        competing.filter(|&index| order.best_first(keys[index], kth) == wanted).count() as u32
    };
    check_count("better keys", &extra.better_counts, count(Ordering::Less))?;
    check_count("ties", &extra.tie_counts, count(Ordering::Equal))
}

/// Checks that the raw indices match the `selected` items, and that every slot without an item equals the
/// same slot of the index output.
pub(super) fn check_raw_indices<K: TestKey>(
    request: &Request,
    layout: &Layout,
    out: &Outputs<K>,
    selected: &[Vec<usize>],
) -> Result<(), Mismatch> {
    let Some(given) = &out.extra.raw_indices else { return Ok(()) };
    let mut wanted: Vec<u32> = (0..out.len).map(|slot| out.slot(slot).index as u32).collect();
    for (segment, indices) in selected.iter().enumerate() {
        for (nth, &index) in indices.iter().enumerate() {
            wanted[layout.slot(Output::Payload, segment, nth)] = index as u32;
        }
    }
    let Some(slot) = (0..out.len).find(|&slot| given[slot] != wanted[slot]) else { return Ok(()) };
    let at = At { request, segment: layout.segment_near(Output::Payload, slot), slot };
    Err(at.fault(Fault::RawIndex, format!("{}, expected {}", given[slot], wanted[slot])))
}
