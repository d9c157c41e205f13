//! What the measurements say. Every report takes the same steps:
//!
//! | step | by |
//! | --- | --- |
//! | read the rows of a run | [`Run`](crate::results::Run) |
//! | pair each of our rows with the rows that it is held against | [`Line`], and a [`Pair`] for one of these |
//! | summarise the ratios of their times | [`Summary`] |
//! | print | [`Table`] |
//!
//! | report | for |
//! | --- | --- |
//! | [`comparison`] | the end of `gpu-bench --peers` |
//! | [`figures`], [`programs`] and [`python_times`], placed by [`pages`] | the tables of the documentation |
//! | [`cpu`] | the end of the benchmark `cpu`, which has samples in place of rows |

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
