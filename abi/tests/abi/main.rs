//! The tests of this crate. They form a single program, because each additional program takes time to link.

mod check;
mod columns;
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
