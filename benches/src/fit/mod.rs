//! The planner's cost model: its fit to measurements, and how well the planner then chooses.
//!
//! | question | file |
//! | --- | --- |
//! | which calls are measured | `random.rs` |
//! | what was measured, and what does the planner choose there | `case.rs` |
//! | which numbers are fitted, and to which timings | `part.rs` |
//! | how are they fitted | `least_squares.rs` |
//! | how well does the planner choose, also on shapes that are left out | `judge.rs` |

mod case;
mod judge;
mod least_squares;
mod part;
mod random;

pub use case::{Case, Kind, variant_of};
pub use judge::{ANY_LENGTHS_LIMITS, FOLDS, LIMITS, cross_validated, for_any_lengths, mean_slowdown};
pub use random::{RandomCall, random_calls};

use crate::results::{self, Name, Row};
use crate::shape::Shape;
use cluster_topk_abi::plan::CostModel;
use part::Part;

/// How much a new fit of the plain families must gain in the mean before it replaces their costs.
const WORTHWHILE: f64 = 1.01;

/// The measurements that [`CostModel::H200`] is fitted to.
///
/// # Panics
///
/// If `fit/h200.csv` is not a table of rows.
#[must_use]
pub fn measurements() -> Vec<Row> {
    results::read(&include_bytes!("../../fit/h200.csv")[..]).expect("the file holds rows")
}

/// Their shapes, each once, but for those of random calls.
#[must_use]
pub fn fixed_shapes() -> Vec<Shape> {
    let is_random = |row: &Row| Name::parse(&row.name).is_some_and(|name| name.contract.pins_the_set());
    let mut shapes = Vec::new();
    for Row { dtype, segments, length, k, .. } in measurements().into_iter().filter(|row| !is_random(row)) {
        let shape = dtype.parse().ok().map(|dtype| Shape { dtype, segments, length, k });
        shapes.extend(shape.filter(|shape| !shapes.contains(shape)));
    }
    shapes
}

/// The model that is to replace the `present` one.
///
/// The costs of the plain families also decide for key types and orders that no case has, so they stay unless
/// new ones choose better. All others are fitted from scratch.
#[must_use]
pub fn fit(cases: &[Case], present: CostModel) -> CostModel {
    let kept = from_scratch([Part::Serving, Part::Prefill, Part::Wide], cases, present);
    let renewed = Part::Plain.fitted(cases, kept);
    let plain = Vec::from_iter(cases.iter().filter_map(Case::without_serving));
    let slowdown = |costs| mean_slowdown(plain.iter().map(|case| case.slowdown(costs)));
    if slowdown(kept) > WORTHWHILE * slowdown(renewed) { renewed } else { kept }
}

/// A model in which no fitted number owes anything to other measurements than the cases.
fn fit_from_scratch(cases: &[Case]) -> CostModel {
    from_scratch([Part::Serving, Part::Prefill, Part::Plain, Part::Wide], cases, CostModel::H200)
}

/// The model with each of these parts in turn blanked and fitted.
fn from_scratch(parts: impl IntoIterator<Item = Part>, cases: &[Case], model: CostModel) -> CostModel {
    parts.into_iter().fold(model, |model, part| part.fitted(cases, part.blank(model)))
}
