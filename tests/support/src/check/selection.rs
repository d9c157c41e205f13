//! Checks that the written items are the right ones, in the right order.

use super::Judged;
use super::fault::{Fault, Mismatch};
use crate::key::TestKey;
use crate::oracle::KeyOrder;
use crate::request::Order;

/// Compares `given` with the oracle's selection. `given` must hold distinct indices of the segment in output
/// order, and as many as the oracle selects.
pub(super) fn check<K: TestKey>(judged: &Judged<'_, K>, given: &[usize]) -> Result<(), Mismatch> {
    let expected = &judged.expected.always;
    let (always, winners): (Vec<usize>, Vec<usize>) = match judged.request.requirement.ordering() {
        Order::SortedByIndex => {
            if let Some(slot) = given.array_windows().position(|[left, right]| left > right) {
                return Err(misplaced(judged, slot, &given[slot..]));
            }
            given.iter().partition(|index| expected.contains(index))
        }
        // Under any other order the items that are always selected come first.
        _ => (given[..expected.len()].to_vec(), given[expected.len()..].to_vec()),
    };
    if always != *expected {
        return Err(judged.at(0).fault(Fault::Always, format!("indices {always:?}, expected {expected:?}")));
    }
    check_set(judged, &winners)?;
    check_order(judged, &winners)
}

fn check_set<K: TestKey>(judged: &Judged<'_, K>, winners: &[usize]) -> Result<(), Mismatch> {
    let Judged { request, keys, expected, .. } = judged;
    if let Some(slot) = winners.iter().position(|&index| !expected.competes[index]) {
        let detail = format!("index {} must not be selected", winners[slot]);
        return Err(judged.at(slot).fault(Fault::Ineligible, detail));
    }

    let order = KeyOrder::of(request);
    let mut sorted = winners.to_vec();
    order.sort(keys, &mut sorted);
    let ranks = || sorted.iter().zip(&expected.best).enumerate();
    for (rank, (&given, &wanted)) in ranks() {
        if order.best_first(keys[given], keys[wanted]).is_ne() {
            let [given, wanted] = [given, wanted].map(|index| keys[index].bits());
            let detail = format!("rank {rank} of the selected keys is {given:#x}, expected {wanted:#x}");
            return Err(judged.at(rank).fault(Fault::Multiset, detail));
        }
    }

    let is_pinned = request.requirement.tie().is_some();
    for (rank, (&given, &wanted)) in ranks() {
        if is_pinned && given != wanted {
            let detail = format!("rank {rank} of the set is index {given}, expected {wanted}");
            return Err(judged.at(rank).fault(Fault::Tie, detail));
        }
    }
    Ok(())
}

fn check_order<K: TestKey>(judged: &Judged<'_, K>, winners: &[usize]) -> Result<(), Mismatch> {
    let Judged { request, keys, .. } = judged;
    let order = KeyOrder::of(request);
    for (slot, &[left, right]) in winners.array_windows().enumerate() {
        let by_key = order.best_first(keys[left], keys[right]);
        let is_right = match request.requirement.ordering() {
            Order::Unsorted | Order::SortedByIndex => true,
            Order::StableSorted if by_key.is_eq() => left < right,
            Order::Sorted | Order::StableSorted => by_key.is_le(),
        };
        if !is_right {
            return Err(misplaced(judged, slot, &[left, right]));
        }
    }
    Ok(())
}

/// The first two of `indices` are in the wrong order.
fn misplaced<K: TestKey>(judged: &Judged<'_, K>, slot: usize, indices: &[usize]) -> Mismatch {
    let [left, right] = [indices[0], indices[1]].map(|i| format!("{:#x}@{i}", judged.keys[i].bits()));
    judged.at(slot).fault(Fault::Order, format!("{left} is written before {right}"))
}
