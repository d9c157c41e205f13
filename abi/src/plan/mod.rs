//! The planner: which kernel serves a call, and how it is launched. Its functions are pure. The device build
//! leaves it out, so it can change without a new build of the kernels.
//!
//! A [`Problem`] is a call as plain numbers. A [`Family`] is one way to select, and a [`Variant`] one of its
//! launches, such as `sampled-cluster-w8`, which has clusters of 8 blocks. [`Planner::choose`] takes three
//! steps:
//!
//! 1. It **lists** the variants.
//! 2. It **drops** those that the caller does not allow, or that cannot serve the call. In the order of a
//!    lower bound of their times, the others get their launches and their time in nanoseconds, a [`Choice`],
//!    until none of the rest can win.
//! 3. It **takes the least time**, or if the workspace is too small for that variant, the least that fits. A
//!    call asks for more workspace only if no launch fits.
//!
//! | question | file |
//! | --- | --- |
//! | what are the three steps | `choose.rs` |
//! | which variants are there | `variant` |
//! | does the caller allow a variant, and does it compete | `rules.rs` |
//! | can its kernel serve the call, and what does its time depend on | its file in `family` |
//! | which further launches does it take | `fused_stages.rs`, `evaluate.rs`, `sort.rs` |
//! | how long do they all take | `estimate.rs`, with the formula and the coefficients in `cost` |
//! | which variants need no estimate | `shortlist.rs`, `lower_bound.rs` |
//!
//! `abi/plans.txt` shows the answers to thousands of calls, which `abi/tests/abi/map_of_plans.rs` builds.
//! They have any workspace that they want. In a line with `ragged` the length is the mean, and the bound is
//! the number of all keys; `Problem::typical_len` then sizes the launch.
//!
//! # An example
//!
//! The 64 best of one row of 1,048,576 integers of 32 bits, on an H200. No warp or block holds so many in
//! registers, so those families are dropped. `sampled-cooperative` spreads the row over 132 blocks, but these
//! hand their candidates over through the workspace. A call without one gets a cluster, and if the grid would
//! be faster, its plan says how much workspace that takes.
//!
//! ```
//! use cluster_topk_abi::key_order::KeyWidth;
//! use cluster_topk_abi::plan::{Demand, Planner};
//! use cluster_topk_abi::selector::{Backend, BackendOverride::Automatic};
//!
//! let call = Demand::rows(KeyWidth::W32, 1, 1 << 20, 64);
//! let with_workspace = Planner::H200.choose(&call, Automatic, u64::MAX)?;
//! assert!(Planner::H200.variants(&call, Automatic).all(|rival| rival.cost() >= with_workspace.cost()));
//!
//! let without = Planner::H200.choose(&call, Automatic, 0)?;
//! assert_eq!(without.variant.family.backend(), Backend::Cluster);
//! assert_eq!(without.wanted_workspace.unwrap_or(0), with_workspace.whole_workspace());
//! # Ok::<(), cluster_topk_abi::plan::NoPlan>(())
//! ```

#![allow(clippy::disallowed_methods, reason = "times are no keys, and never NaN")]

#[macro_use]
mod launch;

mod choice;
mod choose;
mod columns;
mod cost;
mod device;
mod estimate;
mod evaluate;
mod exclusion;
mod family;
mod fused_stages;
mod lower_bound;
mod planner;
mod problem;
mod report;
mod rules;
mod shortlist;
mod sort;
mod variant;

pub use choice::{Choice, with_width_penalty};
pub use columns::{ColumnPlan, Columns};
pub use cost::{Costs, LaunchWork, Model, Term};
pub use device::{DeviceLimits, SMEM_RESERVED_PER_BLOCK};
pub use estimate::Estimate;
pub use exclusion::ServingExclusion;
pub use family::{TILES, TileSpec, plan_cluster_radix};
pub use launch::{KernelName, LaunchShape, RadixPlan, SelectionLaunch};
pub use planner::{Planner, ServingMode};
pub use problem::{AuxiliaryLaunches, CallFlags, LoadMethod, Problem};
pub use report::{PlanError, Waves, WidthReason};
pub use rules::{AssumedLengths, PruningRule};
pub use sort::{SortLaunch, SortTailLaunch};
pub use variant::{
    CLUSTER_WIDTHS, Family, FamilyDescription, LaunchStyle, PrefillBlockSize, ServingBlockSize, Variant,
};
