//! Works out which item was written to each output slot.

use super::Judged;
use super::fault::{Fault, Mismatch};
use crate::key::TestKey;
use crate::layout::{Output, element_of, value_of};
use crate::oracle::KeyOrder;
use crate::request::{Order, Written};
use crate::runner::{Outputs, Slot};
use std::collections::{BTreeSet, HashMap};

/// Returns the indices of the items in a segment's output row, in output order.
pub(super) fn identify<K: TestKey>(judged: &Judged<'_, K>, out: &Outputs<K>) -> Result<Vec<usize>, Mismatch> {
    let &Judged { request, layout, segment, keys, .. } = judged;
    let written = |nth: usize| {
        let key = out.slot(layout.slot(Output::Keys, segment, nth)).key;
        Slot { key, ..out.slot(layout.slot(Output::Payload, segment, nth)) }
    };
    let mut slots: Vec<Slot> = (0..judged.expected.count()).map(written).collect();
    // What a slot holds if it holds item `index`.
    let item = |index: usize| {
        let value = value_of(layout.element(segment, index), request.written.value_width());
        out.as_written(keys[index], value, index as i64)
    };

    match request.written {
        Written::Indices(_) | Written::KeysAndIndices(_) => {
            let mut indices: Vec<i64> = slots.iter().map(|slot| slot.index).collect();
            request.index_map.undo(segment, &mut indices);
            slots.iter_mut().zip(&indices).for_each(|(slot, &index)| slot.index = index);
            named(judged, &indices, &slots, &item)
        }
        // Such values are wide enough to name their element.
        Written::Pairs(4..) => {
            let step = layout.key_step as i64;
            let index = |slot: &Slot| {
                let offset = element_of(slot.value) as i64 - layout.segments[segment].start as i64;
                if offset % step == 0 { offset / step } else { -1 }
            };
            named(judged, &Vec::from_iter(slots.iter().map(index)), &slots, &item)
        }
        Written::Keys | Written::Pairs(_) => found(judged, &slots, &item),
    }
}

/// Checks the indices that the slots name: each is in the segment, comes once, and has its own key and value.
fn named<K>(
    judged: &Judged<'_, K>,
    indices: &[i64],
    slots: &[Slot],
    item: &impl Fn(usize) -> Slot,
) -> Result<Vec<usize>, Mismatch> {
    let len = judged.keys.len();
    let mut seen = vec![false; len];
    for (nth, (&index, &slot)) in indices.iter().zip(slots).enumerate() {
        let at = judged.at(nth);
        let Some(index) = usize::try_from(index).ok().filter(|&index| index < len) else {
            return Err(at.fault(Fault::IndexRange, format!("index {index} of {len} keys")));
        };
        if core::mem::replace(&mut seen[index], true) {
            return Err(at.fault(Fault::Duplicate, format!("index {index} came before")));
        }
        at.same(Fault::Item, item(index), slot)?;
    }
    Ok(indices.iter().map(|&index| index as usize).collect())
}

/// The indices of items that fit, where several look the same: from the expected set where it is pinned, from
/// all that are good enough where it is not, ascending within a run of equal keys where the order is stable.
fn found<K: TestKey>(
    judged: &Judged<'_, K>,
    slots: &[Slot],
    item: &impl Fn(usize) -> Slot,
) -> Result<Vec<usize>, Mismatch> {
    let Judged { request, keys, expected, .. } = judged;
    let order = KeyOrder::of(request);
    let Some(&worst) = expected.best.last() else { return Ok(Vec::new()) };
    let is_good = |&i: &usize| order.best_first(keys[i], keys[worst]).is_le();
    let pool: Vec<usize> = match request.requirement.tie() {
        Some(_) => expected.best.clone(),
        None => (0..keys.len()).filter(is_good).collect(),
    };
    let mut free: HashMap<(u64, u128), BTreeSet<usize>> = HashMap::new();
    for i in pool {
        let Slot { key, value, .. } = item(i);
        free.entry((key, value)).or_default().insert(i);
    }
    let stable = request.requirement.ordering() == Order::StableSorted;
    let mut given: Vec<usize> = Vec::with_capacity(slots.len());
    for (slot, bits) in slots.iter().enumerate() {
        let none = |fault, what: &str| {
            judged.at(slot).fault(fault, format!("key {:#x} value {:#x}: {what}", bits.key, bits.value))
        };
        let Some(set) = free.get_mut(&(bits.key, bits.value)) else {
            let anywhere = (0..keys.len()).any(|i| item(i).key == bits.key && item(i).value == bits.value);
            let fault = if anywhere { Fault::Multiset } else { Fault::Item };
            return Err(none(fault, "not among the items that may be selected"));
        };
        let last = given.last().filter(|&&last| stable && keys[last].order(K::from_bits64(bits.key)).is_eq());
        let next = last.map_or(0, |last| last + 1);
        let Some(index) = set.range(next..).next().copied() else {
            let fault = if set.is_empty() { Fault::Duplicate } else { Fault::Order };
            return Err(none(fault, "no such item is left"));
        };
        set.remove(&index);
        given.push(index);
    }
    Ok(given)
}
