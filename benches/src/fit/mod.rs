//! Fits the cost model's coefficients to timings, and judges the choices that the planner then makes.
//!
//! `docs/maintainers/measuring.md` describes the process. These modules share its terms:
//!
//! | term | meaning |
//! | --- | --- |
//! | model | the coefficients for one kind of kernel |
//! | case | a call together with the times of its launches |
//! | rivals | the launches for a call that no rule of the planner excludes |
//! | contest | a call for which two or more rivals were timed |
//! | incumbent | the launch that an earlier, rule-based planner chose for a call |
//!
//! | module | purpose |
//! | --- | --- |
//! | `fixed`, `random`, `schedule` | generate the calls to time |
//! | `case` | groups timings into cases, and finds the planner's choice for each |
//! | `expiry` | drops old timings |
//! | `evidence` | chooses the cases to fit, and finds the models that lack timings |
//! | `coefficients`, `numbers`, `source_text` | fit the coefficients and write them as Rust |
//! | `favourite` | chooses the launches that should win |
//! | `judge` | measures the quality of the planner's choices |
//! | `rules` | measures what the planner's rules cost |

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

/// The text of `fit/h200.csv`, which holds all measured timings, grouped by the commit of each run.
pub const MEASURED: &str = include_str!("../../fit/h200.csv");

/// Returns the measured cases, without their [expired](unexpired) timings.
///
/// # Panics
///
/// Panics if `fit/h200.csv` is not a CSV file of result rows.
#[must_use]
pub fn measurements() -> Vec<Case> {
    unexpired(MEASURED).expect("the file holds rows")
}

/// Returns all cases: the [measured](measurements) ones, the modelled ones and the incumbents.
///
/// # Panics
///
/// Panics if a file in `fit` is not a CSV file of result rows.
#[must_use]
pub fn cases() -> Vec<Case> {
    let of = |source, file: &[u8]| {
        let rows = results::read(file).expect("the file holds rows");
        Case::from_rows(&rows).into_iter().map(move |case| Case { source, ..case })
    };
    let modelled = of(Source::Model, include_bytes!("../../fit/modelled.csv"));
    let incumbents = of(Source::Incumbent, include_bytes!("../../fit/incumbents.csv"));
    measurements().into_iter().chain(modelled).chain(incumbents).collect()
}

/// Returns the distinct shapes in `fit/h200.csv`, except those of random calls. The shapes of expired rows
/// are included, so that the next run times them again.
///
/// # Panics
///
/// Panics if `fit/h200.csv` is not a CSV file of result rows.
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
