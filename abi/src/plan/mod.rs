//! The planner: which kernel serves a call, and how it is launched. Pure functions; no kernel uses them.
//!
//! A [`Demand`] is a call as plain numbers. A [`Family`] is one way to select, and a [`Variant`] one of its
//! launches, such as `sampled-cluster-w8`, which has clusters of 8 blocks. [`Planner::choose`] takes three
//! steps:
//!
//! 1. It **lists** the variants.
//! 2. It **drops** those that the caller does not allow, and those whose family has no launch for the call.
//!    Each of the others gets its launches and an estimated time: a [`Choice`]. [`Planner::variants`] returns
//!    these.
//! 3. It **takes the best**: the least time among the estimates that are *trusted*, which means that they
//!    were made for such calls. If the workspace is too small for that variant, it takes the best one that
//!    fits.
//!
//! | question | file |
//! | --- | --- |
//! | what are the three steps | `choose.rs` |
//! | which variants are there | `variant.rs`, `family/table.rs` |
//! | what kind of call is this | `call.rs` |
//! | does the caller allow a variant | `allowed.rs` |
//! | can its kernel serve the call, and how fast | its file in `family`, with the numbers in `cost` |
//! | which further launches does it take | `offer.rs`, `sort.rs` |
//! | does its estimate hold | `trust.rs`, and `has_sound_estimate` in the family's file |
//! | which of two is better | `rank.rs` |
//! | what does a plan give as the reason | `reason.rs` |
//!
//! `abi/plans.txt` shows the answers to thousands of calls, which `abi/tests/map_of_plans.rs` builds. They
//! have any workspace that they want. In a line with `ragged` the length is the mean, and the bound is the
//! number of all keys; `Demand::usual_len` then sizes the launch.
//!
//! Here are three calls, for keys of 32 bits on an H200.
//!
//! # Many short rows
//!
//! The 8 best of 256 keys, in each of 65,536 rows. Many families can serve that, but only three have costs
//! for such rows, and are trusted. Each takes a launch, and then some picoseconds for each row. `network`
//! would sort all keys, and `warp` gives a row 32 threads. `subwarp` needs only 8, and is the fastest.
//!
//! ```
//! use cluster_topk_abi::key_order::KeyWidth;
//! use cluster_topk_abi::plan::{Demand, Planner};
//! use cluster_topk_abi::selector::BackendOverride::Automatic;
//!
//! let call = Demand::rows(KeyWidth::W32, 65_536, 256, 8);
//! let trusted: Vec<_> = Planner::H200.variants(&call, Automatic).filter(|one| one.is_trusted).collect();
//! let names: Vec<_> = trusted.iter().map(|one| one.variant.to_string()).collect();
//! assert_eq!(names, ["network", "subwarp", "warp"]);
//! assert_eq!(trusted[0].time, 4200 + 65_536 * 1116 / 1000);
//! assert_eq!(trusted[1].time, 3300 + 65_536 * 451 / 1000);
//! assert_eq!(trusted[2].time, 3090 + 65_536 * 546 / 1000);
//!
//! assert_eq!(Planner::H200.choose(&call, Automatic, 0), Ok(trusted[1]));
//! ```
//!
//! # One long row
//!
//! The 64 best of 1,048,576 keys. No warp, block or cluster holds so many in registers, so those families are
//! dropped. `sampled-cooperative` spreads the row over 132 blocks, which is fastest, but these hand their
//! candidates over through the workspace. A call without one gets a cluster that reads the row once, and its
//! plan says how much workspace would help. The serving kernel is no rival: it is trusted for a plain call
//! only if this has [fast rows](Demand::has_fast_rows).
//!
//! ```
//! # use cluster_topk_abi::key_order::KeyWidth;
//! # use cluster_topk_abi::plan::{Demand, Planner};
//! # use cluster_topk_abi::selector::BackendOverride::Automatic;
//! let call = Demand::rows(KeyWidth::W32, 1, 1 << 20, 64);
//! let with_workspace = Planner::H200.choose(&call, Automatic, u64::MAX)?;
//! assert_eq!(with_workspace.variant.to_string(), "sampled-cooperative");
//! assert_eq!(with_workspace.launch.shape.blocks, 132);
//!
//! let without = Planner::H200.choose(&call, Automatic, 0)?;
//! assert_eq!(without.variant.to_string(), "sampled-cluster-w8");
//! assert_eq!(without.wanted_workspace, Some(with_workspace.whole_workspace()));
//!
//! let mut all = Planner::H200.variants(&call, Automatic);
//! let serving = all.find(|one| one.variant.to_string() == "serving-cluster-t1024-w16").unwrap();
//! assert!(!serving.is_trusted);
//! # Ok::<(), cluster_topk_abi::plan::NoPlan>(())
//! ```
//!
//! # Lengths on the device
//!
//! The indices of the 2,048 best floats in each of 32 rows of up to 32,768 keys, as an indexer of sparse
//! attention asks for them. A family that is sized for the longest row would take as long for a short one, so
//! only the serving kernel is trusted. Its estimates weigh full rows and mixed lengths alike. The lowest is
//! for clusters that have just enough threads to hold a full row in registers, 16 keys in each, and whose
//! first block holds a short row alone. Fewer threads would have to stream a row, and more would not all run
//! at once.
//!
//! ```
//! # use cluster_topk_abi::key_order::KeyWidth;
//! # use cluster_topk_abi::plan::{Demand, Planner};
//! # use cluster_topk_abi::selector::BackendOverride::Automatic;
//! let rows = Demand::rows(KeyWidth::W32, 32, 32_768, 2048);
//! let call = Demand { is_known: false, lengths_vary: true, has_fast_rows: true, ..rows };
//! let mut trusted: Vec<_> = Planner::H200.variants(&call, Automatic).filter(|one| one.is_trusted).collect();
//! assert!(trusted.iter().all(|one| one.variant.family.is_serving()));
//!
//! trusted.sort_by_key(|one| one.time);
//! assert_eq!(trusted[0].variant.to_string(), "serving-cluster-t512-w4");
//! assert_eq!(trusted[0].variant.width * trusted[0].launch.shape.threads * 16, 32_768);
//! assert_eq!(Planner::H200.choose(&call, Automatic, 0), Ok(trusted[0]));
//! ```

#[macro_use]
mod launch;

mod allowed;
mod call;
mod choice;
mod choose;
mod cost;
mod demand;
mod device;
mod exclusion;
mod family;
mod offer;
mod planner;
mod rank;
mod reason;
mod report;
mod sort;
mod trust;
mod variant;

pub use choice::Choice;
use cost::GUESSED;
pub use cost::{CostModel, PathCosts, PrefillCosts, ReadCosts, ServingCosts, Time};
pub use demand::{Around, Demand, Loads};
pub use device::{DeviceLimits, SMEM_RESERVED_PER_BLOCK};
pub use exclusion::Exclusion;
pub use family::{
    BlockSize, CLUSTER_WIDTHS, ClusterPlan, Family, FamilyWords, PrefillSize, ServingMode, TILES, Tile,
    plan_cluster,
};
pub use launch::{KernelName, Launch, LaunchShape};
pub use offer::RowLengths;
pub use planner::Planner;
pub use report::{GridMethod, NoPlan, Waves, WidthReason};
pub use sort::{SortLaunch, SortRest};
pub use variant::{Form, Variant};
