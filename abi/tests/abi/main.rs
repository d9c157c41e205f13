//! The tests of this crate. They are one program, since each program takes its time to link.

mod check;
mod inputs;
mod key_order;
mod layout;
mod logits;
mod map_of_plans;
mod params;
mod partition;
mod plan;
mod policy;
mod portable;
mod pruning;
mod race;
mod sanitize;
mod selector;
mod serving_memory;
mod word_order;
