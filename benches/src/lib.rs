//! What the benchmarks are made of: shapes, keys to select from, and those that we are compared with.
//!
//! | module | contents |
//! | --- | --- |
//! | [`shape`], [`sets`], [`lengths`], [`distribution`], [`bench_key`] | what is selected from |
//! | [`contract`], [`options`] | what is promised and written |
//! | [`results`], [`comparison`] | rows of measurements, and their table beside those of other libraries' programs (`peers/`) |
//! | [`slowdown`], [`goals`] | what options and distributions cost; the goals beside their figures |
//! | [`tables`] | the tables of the documentation, from the files in `results/` |
//! | [`fit`] | the planner's choices beside what was measured |
//! | [`stage_marks`] | the instructions of the stage clock |
//! | [`std_peer`], [`ratios`] | the standard library's way, for the benchmark of the CPU engine |
//!
//! The benchmarks themselves are in `benches/`, for the CPU, and in `src/bin/gpu/`.

pub mod bench_key;
pub mod comparison;
pub mod contract;
pub mod distribution;
pub mod fit;
pub mod goals;
pub mod lengths;
pub mod options;
pub mod ratios;
pub mod results;
pub mod sets;
pub mod shape;
pub mod slowdown;
pub mod stage_marks;
pub mod std_peer;
pub mod tables;
