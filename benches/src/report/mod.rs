//! Turns measurements into reports. Every report takes the same steps:
//!
//! | step | type |
//! | --- | --- |
//! | read the result rows of a run | [`Run`](crate::results::Run) |
//! | match each of our rows with the rows that it is compared with | [`Line`], [`Pair`] |
//! | summarise the ratios of their times | [`Summary`] |
//! | format the result | [`Table`] |
//!
//! | module | report |
//! | --- | --- |
//! | [`comparison`] | the table at the end of `gpu-bench --peers` |
//! | [`figures`], [`anywhere`], [`programs`], [`python_times`] | the documentation's tables, which [`pages`] inserts |
//! | [`cpu`] | the table at the end of the benchmark `cpu`, which uses Criterion's samples instead of result rows |

pub mod anywhere;
pub mod comparison;
pub mod cpu;
pub mod figures;
mod line;
mod modules;
mod origins;
pub mod pages;
pub mod programs;
pub mod python;
pub mod python_times;
mod slowdown;
mod standing;
mod summary;
mod table;
mod tested;

pub use line::{Line, Pair};
pub use summary::{Ratio, Summary};
pub use table::{Align, Table};
