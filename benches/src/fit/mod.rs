//! The planner's coefficients: their fit to timings, and how well the planner then chooses.
//!
//! | question | file |
//! | --- | --- |
//! | which calls are timed | `random.rs`, and in which order: `schedule.rs` |
//! | what was timed, and what does the planner choose there | `case.rs` |
//! | which cases count, and which models lack timings | `evidence.rs` |
//! | how are the coefficients fitted and written | `coefficients.rs`, `numbers.rs`, `source_text.rs` |
//! | which launches are to win | `favourite.rs` |
//! | how well does the planner choose, also on shapes that are left out | `judge.rs` |

mod case;
mod coefficients;
mod evidence;
mod favourite;
mod judge;
mod numbers;
mod random;
mod schedule;
mod source_text;

pub use case::{Case, Kind, Source, variant_of};
pub use coefficients::fit;
pub use evidence::{Coverage, ENOUGH_TIMINGS, contests, models_of, useful};
pub use judge::{FOLDS, MOST_IN_THE_MEAN, MOST_OF_99_PERCENT, Slowdowns, cross_validated, leads};
pub use random::{RandomCall, random_calls};
pub use schedule::scheduled_calls;
pub use source_text::source_text;

use crate::results::{self, Name, Row};
use crate::shape::Shape;

/// The timings of a GPU that the planner is fitted to.
///
/// # Panics
///
/// If `fit/h200.csv` is not a table of rows.
#[must_use]
pub fn measurements() -> Vec<Row> {
    results::read(&include_bytes!("../../fit/h200.csv")[..]).expect("the file holds rows")
}

/// Their calls, those of the modelled times, and the incumbents.
///
/// # Panics
///
/// If a file in `fit` is not a table of rows.
#[must_use]
pub fn cases() -> Vec<Case> {
    let of = |source, file: &[u8]| {
        let rows = results::read(file).expect("the file holds rows");
        Case::all(&rows).into_iter().map(move |case| Case { source, ..case })
    };
    let modelled = of(Source::Model, include_bytes!("../../fit/modelled.csv"));
    let incumbents = of(Source::Incumbent, include_bytes!("../../fit/incumbents.csv"));
    Case::all(&measurements()).into_iter().chain(modelled).chain(incumbents).collect()
}

/// The shapes of the measurements, each once, but for those of random calls.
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
