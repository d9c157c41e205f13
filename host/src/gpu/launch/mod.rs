//! From a checked call to launches.
//!
//! [`planned`] asks the planner, by way of [`choices`], and [`steps`] turns its answer into a list of fills
//! and launches. [`run`] walks that list to prepare and to enqueue, and [`describe`] to report it.
//! The other files have the launches that do not select.

mod choices;
mod compact;
mod describe;
pub(super) mod kernel_launch;
mod map_indices;
pub(super) mod pack_mask;
pub(super) mod params;
mod path;
pub(super) mod planned;
mod route;
mod run;
pub(super) mod shard_candidates;
mod short_columns;
mod sort;
mod steps;
pub(super) mod whole_rows;
