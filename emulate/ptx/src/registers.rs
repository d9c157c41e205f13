//! Where a thread keeps its registers.
//!
//! PTX has a register for each value, thousands in all, and every thread of a launch has them. Most are written and read between two labels. Those
//! share their places with the registers of all other such stretches, which lets the threads of a block fit the processor's cache.

use crate::text::{Statement, What};
use std::collections::{BTreeMap, HashMap};

/// The place of each register that `statements` mention.
pub(crate) fn places<'t>(
    statements: &[Statement<'t>],
    is_register: impl Fn(&str) -> bool,
) -> HashMap<&'t str, u32> {
    // The stretch that a register is confined to, if its first mention there writes it.
    let mut stretches = BTreeMap::<&str, Option<u32>>::new();
    let mut stretch = 0;
    for Statement { what, .. } in statements {
        let What::Words(name, operands) = what else {
            stretch += 1;
            continue;
        };
        let words = |text: &'t str| {
            let is_part = |other: char| other.is_ascii_alphanumeric() || "%_".contains(other);
            text.split(move |other| !is_part(other)).filter(|word| is_register(word))
        };
        let guard = name.strip_prefix('@').map(|guard| (guard, false));
        let writes = |at: usize| at == 0 && guard.is_none() && !operands[0].starts_with('[');
        // Operands are read before the first is written.
        for (text, is_written) in
            guard.into_iter().chain((0..operands.len()).rev().map(|at| (operands[at], writes(at))))
        {
            for word in words(text) {
                let own = stretches.entry(word).or_insert(is_written.then_some(stretch));
                *own = own.filter(|&own| own == stretch);
            }
        }
    }
    let lasting = stretches.values().filter(|stretch| stretch.is_none()).count() as u32;
    let mut next = HashMap::new();
    let place = |(word, stretch): (&'t str, Option<u32>)| {
        let next = next.entry(stretch).or_insert(if stretch.is_some() { lasting } else { 0 });
        *next += 1;
        (word, *next - 1)
    };
    stretches.into_iter().map(place).collect()
}
