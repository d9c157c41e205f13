//! What the benchmarks are made of: shapes, keys to select from, and those that we are compared with.
//!
//! | module | contents |
//! | --- | --- |
//! | [`shape`], [`sets`], [`lengths`], [`distribution`], [`bench_key`] | what is selected from |
//! | [`contract`], [`options`] | what is promised and written |
//! | [`programs`] | runs our benchmark and those of other libraries (`peers/`), and collects what they print |
//! | [`results`] | rows of measurements, and their files |
//! | [`report`] | what these say: the comparison, and the tables of the documentation |
//! | [`fit`] | the planner's choices beside what was measured |
//! | [`stage_marks`] | the instructions of the stage clock |
//! | [`std_peer`] | the standard library's way, for the benchmark of the CPU engine |
//!
//! The benchmarks themselves are in `benches/`, for the CPU, and in `src/bin/gpu/`.

pub mod bench_key;
pub mod contract;
pub mod distribution;
pub mod fit;
pub mod lengths;
pub mod options;
pub mod programs;
pub mod report;
pub mod results;
pub mod sets;
pub mod shape;
pub mod stage_marks;
pub mod std_peer;
