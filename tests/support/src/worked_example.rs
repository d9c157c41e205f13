//! The manual's worked example of the contracts: the three largest of the keys 10, 8, 8, 8, 6, 5.

use crate::request::{Order, Pair, Requirement};

/// The keys of the example.
pub const KEYS: [i32; 6] = [10, 8, 8, 8, 6, 5];
/// The number of items that the example selects.
pub const K: usize = 3;

/// Checks that the example allows `selected`, the indices in output order, under `requirement`.
///
/// # Panics
///
/// Panics if the example rules out that set or that order. The message starts with `by`, which names the
/// source of the result.
#[track_caller]
pub fn check(requirement: Requirement, selected: &[usize], by: &str) {
    let mut set = selected.to_vec();
    set.sort_unstable();
    // Three eights tie for two places.
    let sets: &[[usize; K]] = match requirement.effective_pair() {
        Pair::Smaller => &[[0, 1, 2]],
        Pair::Larger => &[[0, 2, 3]],
        Pair::NotGuaranteed | Pair::RunToRun | Pair::GpuToGpu => &[[0, 1, 2], [0, 1, 3], [0, 2, 3]],
    };
    let wrong = format!("{by}: {requirement:?} gave {selected:?}");
    assert!(sets.iter().any(|allowed| *allowed == set[..]), "{wrong}");
    match requirement.ordering() {
        Order::Unsorted => {}
        Order::Sorted => assert_eq!(selected[0], 0, "{wrong}"),
        // Ten is at index 0, so the whole sequence ascends.
        Order::StableSorted | Order::SortedByIndex => assert_eq!(selected, set, "{wrong}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::panic::catch_unwind;

    #[test]
    fn other_answers_are_wrong() {
        let fails = |pair, order, selected: [usize; K]| {
            catch_unwind(|| check(Requirement::of(pair, order), &selected, "test")).is_err()
        };
        assert!(!fails(Pair::Smaller, Order::StableSorted, [0, 1, 2]));
        assert!(fails(Pair::Smaller, Order::StableSorted, [0, 2, 1]));
        assert!(fails(Pair::Smaller, Order::Unsorted, [0, 2, 3]));
        assert!(fails(Pair::Larger, Order::Unsorted, [0, 1, 2]));
        assert!(fails(Pair::NotGuaranteed, Order::Sorted, [1, 0, 2]));
        assert!(fails(Pair::NotGuaranteed, Order::Unsorted, [1, 2, 3]));
    }
}
