//! The planner's coefficients: their fit to timings, and how well the planner then chooses.
//!
//! | question | file |
//! | --- | --- |
//! | which calls are timed | `fixed.rs`; `random.rs`, and in which order: `schedule.rs` |
//! | what was timed, and what does the planner choose there | `case.rs` |
//! | which timings have expired | `expiry.rs` |
//! | which cases count, and which models lack timings | `evidence.rs` |
//! | how are the coefficients fitted and written | `coefficients.rs`, `numbers.rs`, `source_text.rs` |
//! | which launches are to win | `favourite.rs` |
//! | how well does the planner choose, also on shapes that are left out | `judge.rs` |
//! | what do its rules cost | `rules.rs` |

mod case;
mod coefficients;
mod evidence;
mod expiry;
mod favourite;
mod fixed;
mod judge;
mod numbers;
mod random;
mod rules;
mod schedule;
mod source_text;

pub use case::{Case, Kind, Source, variant_of};
pub use coefficients::fit;
pub use evidence::{Coverage, ENOUGH_TIMINGS, contests, models_of, useful};
pub use expiry::{ENOUGH_CALLS, oldest_commits, unexpired};
pub use fixed::{FixedCall, FixedCalls};
pub use judge::{FOLDS, Slowdowns, cross_validated, leads};
pub use random::{RandomCall, random_calls};
pub use rules::{Barred, barred_by};
pub use schedule::scheduled_calls;
pub use source_text::source_text;

use crate::results::{self, Name, Row};
use crate::shape::Shape;

/// All timings of a GPU, below the commit of each run.
pub const MEASURED: &str = include_str!("../../fit/h200.csv");

/// The calls of the [`unexpired`] ones, which the planner is fitted to.
///
/// # Panics
///
/// If `fit/h200.csv` is not a table of rows.
#[must_use]
pub fn measurements() -> Vec<Case> {
    unexpired(MEASURED).expect("the file holds rows")
}

/// These calls, those of the modelled times, and the incumbents.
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
    measurements().into_iter().chain(modelled).chain(incumbents).collect()
}

/// The shapes of the measurements, each once, but for those of random calls. Those of expired rows are among
/// them, so that the next run times them again.
///
/// # Panics
///
/// If `fit/h200.csv` is not a table of rows.
#[must_use]
pub fn fixed_shapes() -> Vec<Shape> {
    let is_random = |row: &Row| Name::parse(&row.name).is_some_and(|name| name.contract.pins_the_set());
    let rows = results::read(MEASURED.as_bytes()).expect("the file holds rows");
    let mut shapes = Vec::new();
    for Row { dtype, segments, length, k, .. } in rows.into_iter().filter(|row| !is_random(row)) {
        let shape = dtype.parse().ok().map(|dtype| Shape { dtype, segments, length, k });
        shapes.extend(shape.filter(|shape| !shapes.contains(shape)));
    }
    shapes
}
