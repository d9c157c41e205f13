//! The coefficients as Rust source.

use cluster_topk_abi::plan::{Costs, Model, Term};
use std::iter::zip;

const TERMS_IN_A_LINE: usize = 3;

/// The source text of `abi/src/plan/cost/h200.rs`.
#[must_use]
pub fn source_text(costs: &Costs) -> String {
    let models = String::from_iter(zip(Model::ALL, &costs.models).map(|(&model, all)| of_model(model, all)));
    let [undivided, divided] = costs.mixed_length_factors;
    format!(
        "\
//! Fitted to the timings in `benches/fit`. `cargo xtask plan fit` writes this file.

use super::{{Costs, Model, Term}};

/// The terms of each model that have an effect, and then [`Costs::mixed_length_factors`].
#[rustfmt::skip]
#[allow(clippy::approx_constant, reason = \"they are fitted\")]
pub(super) const COSTS: Costs = Costs::from_terms(&[
{models}], [
    // The share, what later waves add to it, and the slowdown.
    /* undivided */ {undivided:?},
    /* divided */ {divided:?},
]);
"
    )
}

fn of_model(model: Model, coefficients: &[f64]) -> String {
    let with_effect =
        zip(Term::ALL, coefficients).filter(|&(term, &number)| number != term.neutral_coefficient());
    let terms = Vec::from_iter(with_effect.map(|(term, number)| format!("(Term::{term:?}, {number:?}),")));
    let lines =
        String::from_iter(terms.chunks(TERMS_IN_A_LINE).map(|line| format!("        {}\n", line.join(" "))));
    format!("    (Model::{model:?}, &[\n{lines}    ]),\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_coefficients_are_written_as_they_were_read() {
        assert_eq!(source_text(Costs::H200), include_str!("../../../abi/src/plan/cost/h200.rs"));
    }
}
