//! The code that the benchmarks share: their inputs, their result files, and the reports made from those.
//!
//! A *peer* is a baseline library that the benchmarks compare with. A *result row* is one line of a results
//! file, and gives the time of one call.
//!
//! | module | contents |
//! | --- | --- |
//! | [`shape`], [`sets`], [`lengths`], [`distribution`], [`bench_key`] | the inputs of a call |
//! | [`contract`], [`options`] | a call's guarantees, outputs and options |
//! | [`programs`] | runs our benchmark and the peers' programs (`peers/`), and collects their output |
//! | [`results`] | result rows and their files |
//! | [`report`] | comparisons, and the tables in the documentation |
//! | [`fit`] | fits the planner's cost model to timings |
//! | [`stage_marks`] | instruments PTX for the stage clock |
//! | [`std_peer`] | top-k with the standard library, the baseline for the CPU engine |
//!
//! The CPU benchmarks themselves are in `benches/`, and the GPU benchmark is in `src/bin/gpu/`.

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
