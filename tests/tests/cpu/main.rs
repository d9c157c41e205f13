//! The tests that need neither a GPU nor a driver. They form a single program, so that generic code is
//! instantiated only once and there is only one link step.

mod ambiguous;
mod axis;
mod cases;
mod checker;
mod cover;
mod eligible;
mod errors;
mod indexer;
mod jobs;
mod lattice;
mod layers;
mod no_panic;
mod option_table;
mod pitches;
mod planner;
mod portion;
mod random;
mod routing;
mod sharded;
mod special_values;
mod support_table;
mod tables;
mod threads;
mod top_k;
mod wide_sort;
mod worked_example;
