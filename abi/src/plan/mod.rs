//! The planner: which kernel serves a call, and how it is launched. Pure functions; no kernel uses them.
//!
//! A [`Family`] is one way to select, and a [`Variant`] one of its launches. [`Planner::variants`] lists
//! all that *can* serve a [`Demand`], each with its estimated time. [`Planner::choose`] says which one
//! *does*. `abi/plans.txt` shows its answers.

#[macro_use]
mod launch;

mod choose;
mod cost;
mod demand;
mod device;
mod family;
mod offer;
mod report;
mod sort;
mod variant;

pub use choose::Planner;
use cost::GUESSED;
pub use cost::{CostModel, ReadCosts, ServingCosts, Time};
pub use demand::{Around, Demand, Loads};
pub use device::{DeviceLimits, SMEM_RESERVED_PER_BLOCK};
pub use family::{
    CLUSTER_WIDTHS, ClusterPlan, Family, FamilyWords, ServingVariant, TILES, Tile, plan_cluster,
};
pub use launch::{KernelName, Launch, LaunchShape};
pub use offer::Choice;
pub use report::{GridMethod, NoPlan, Waves, WidthReason};
pub use sort::SortLaunch;
pub use variant::{Form, Variant};
