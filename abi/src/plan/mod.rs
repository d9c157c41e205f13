//! The planner chooses the kernels for a call, and the shapes of their launches. Its functions are pure. The
//! device build leaves this module out, so it can change without recompiling the kernels.
//!
//! | term | meaning |
//! | --- | --- |
//! | [`Problem`] | a call, described by plain numbers and flags. Where both occur, `call` is the whole call and `problem` is the selection kernel's part |
//! | [`Family`] | a set of selection kernels that the planner treats alike, such as the warp kernels for all key widths and row lengths |
//! | [`Variant`] | one way to launch a family, such as `sampled-cluster-w8`, which has clusters of 8 blocks |
//! | [`Choice`] | all launches with which a variant runs a call, and their estimated time |
//! | [style](LaunchStyle) | what distinguishes two variants of a family that have the same cluster width |
//! | form | one of several compiled versions of a kernel, such as the version that supports options |
//! | item | a selected key together with its index |
//! | bound | a threshold that at least k keys are expected to pass. The keys that pass are the *candidates*. A *lower bound* or *cost bound* instead refers to a time |
//! | selection kernel | the kernel that finds the best keys, as opposed to the other kernels of a call |
//! | options | features beyond selecting and sorting by key, such as a mask or a page table |
//! | auxiliary launches | additional launches that apply the options, if the selection kernel does not |
//! | compaction | auxiliary launches that pass the keys or the items through the workspace |
//! | grid kernel | the gather algorithm without clusters. [`Family`] relates all families to their algorithms |
//! | divided launch | a launch of the serving kernel in which one wave of blocks shares out the rows by length, and a long row may get several blocks |
//! | [backend](crate::selector::Backend) | a class of families: *baseline* (at most a block per segment, except in a divided launch), *cluster* or *grid* |
//! | width | the number of blocks per cluster, unless it is a key width |
//! | cluster caps | the caller's restrictions on clusters, in [`Planner::policy`] |
//! | portable | a launch with 8 blocks per cluster and at most 48 KiB of shared memory per block, which needs no query of the device |
//! | full row | a row of the length that the launch is sized for, which is usually the maximum length |
//! | tuner | the tool that times the variants on the user's GPU, and saves the winners in a *tuning table* |
//! | wave | the blocks of a launch that run at the same time |
//!
//! [`Planner::choose`] takes three steps:
//!
//! 1. It **lists** the variants that the caller allows and that may support the call, and sorts them by a
//!    cheap lower bound on their time. The variants that no [`PruningRule`] excludes *compete* for the call.
//!    The others are listed only if no competing variant can run.
//! 2. It **evaluates** the variants in that order, by planning their launches and estimating their time. It
//!    stops when the lower bounds show that none of the remaining variants can win.
//! 3. It **picks** the fastest variant, after adding a [small penalty](with_width_penalty) for wide clusters.
//!    If the workspace is too small for that variant, it picks the fastest one that fits. The result needs
//!    more workspace than the call has only if no variant fits.
//!
//! | question | file |
//! | --- | --- |
//! | where are the three steps | `choose.rs` |
//! | which variants exist | `variant` |
//! | does the caller allow a variant, and does the variant compete | `rules.rs` |
//! | does a kernel support the call, and what does its time depend on | the kernel's file in `family` |
//! | which other launches does a variant need | `fused_stages.rs`, `evaluate.rs`, `sort.rs` |
//! | how long do the launches take | `estimate.rs`, with the formula and the coefficients in `cost` |
//! | which variants need not be evaluated | `shortlist.rs`, `lower_bound.rs` |
//!
//! `abi/plans.txt` records the choices for thousands of calls, each with an unlimited workspace. The test
//! `abi/tests/abi/map_of_plans.rs` writes that file.
//!
//! In that file, a line marked `ragged` is a call whose segments have different lengths, and shows their
//! mean. The host's only upper bound on such a length is the total number of keys, so the launch is sized for
//! a few times the mean instead (see `Problem::typical_len`).
//!
//! # An example
//!
//! This call selects the 64 best keys of one row of 1,048,576 32-bit integers on an H200. No warp or block
//! can hold that many keys in registers, so the families that keep a row in registers are dropped. The grid
//! kernel (the variant `sampled-cooperative`) spreads the row over 132 blocks, which exchange their
//! candidates through the workspace. A call without a workspace gets a cluster instead. If the grid kernel
//! would be faster, the choice says how much workspace that kernel needs.
//!
//! ```
//! use cluster_topk_abi::key_order::KeyWidth;
//! use cluster_topk_abi::plan::{Planner, Problem};
//! use cluster_topk_abi::selector::{Backend, BackendOverride::Automatic};
//!
//! let problem = Problem::for_plain_rows(KeyWidth::W32, 1, 1 << 20, 64);
//! let with_workspace = Planner::H200.choose(&problem, Automatic, u64::MAX)?;
//! let mut alternatives = Planner::H200.supported_variants(&problem, Automatic);
//! assert!(alternatives.all(|choice| choice.cost() >= with_workspace.cost()));
//!
//! let without = Planner::H200.choose(&problem, Automatic, 0)?;
//! assert_eq!(without.variant.family.backend(), Backend::Cluster);
//! assert_eq!(without.preferred_workspace_bytes.unwrap_or(0), with_workspace.total_workspace_bytes());
//! # Ok::<(), cluster_topk_abi::plan::PlanError>(())
//! ```

#![allow(clippy::disallowed_methods, reason = "the floats here are times and counts, which are never NaN")]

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
pub use cost::{Costs, LaunchWork, MixedLengthFactors, Model, Term};
pub use device::{ActiveClusters, DeviceLimits, SMEM_RESERVED_PER_BLOCK};
pub use estimate::Estimate;
pub use exclusion::ServingExclusion;
pub use family::{TILES, TileSpec, plan_cluster_radix, portable_radix_kernel};
pub use launch::{KernelName, LaunchShape, RadixPlan, SelectionLaunch};
pub use planner::{Planner, ServingMode};
pub use problem::{AuxiliaryLaunches, CallFlags, LoadMethod, Problem, ProblemSize};
pub use report::{PlanError, Waves, WidthReason};
pub use rules::{AssumedLengths, PruningRule};
pub use sort::{SortLaunch, SortTailLaunch};
pub use variant::{
    CLUSTER_WIDTHS, Family, FamilyDescription, LaunchStyle, PrefillBlockSize, ServingBlockSize, Variant,
};
