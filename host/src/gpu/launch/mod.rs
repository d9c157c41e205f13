//! Plans and enqueues the launches of a call.
//!
//! A selection goes through these modules:
//!
//! 1. [`planned`] chooses its kernels. It asks the tuning table or the planner, through the cache in
//!    [`choices`].
//! 2. [`steps`] turns the choice into a list of *steps*: memory fills and kernel launches.
//! 3. [`run`] loads the kernels of the steps and enqueues the steps, with the parameters from [`params`].
//!    [`describe`] reports them as a [`Plan`](crate::plan::Plan) instead. The module `path` finds the
//!    reason that a plan gives if the call does not take the serving kernel's fast path.
//!
//! [`columns`], [`compact`], [`map_indices`], [`short_columns`] and [`sort`] define particular steps.
//! *Compaction* and its *inner calls* are explained in [`lower::compact`](super::lower::compact).
//!
//! [`kernel_launch`] launches kernels that are not part of a selection, such as those of [`pack_mask`],
//! [`route`] and [`whole_rows`]. For a selection that is sharded across several GPUs, [`shard_candidates`]
//! copies each GPU's items into the buffer that the GPUs exchange.

mod choices;
mod columns;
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
