//! The time of a launch, in nanoseconds. That of the [`fast`] paths is fitted to measurements, and that of
//! the [`general`] one is a guess.

mod fast;
mod general;

use super::resident_blocks;
use crate::params::{Assignment, FastRows, Sample, ServingPlan, Start};
use crate::plan::{Demand, DeviceLimits, LaunchShape};

/// Of rows with mixed lengths, one in so many is full.
const ROWS_FOR_FULL_ONE: u64 = 10;

/// What an estimate depends on.
pub(super) struct Estimate<'a> {
    pub(super) shape: LaunchShape,
    pub(super) plan: &'a ServingPlan,
    pub(super) demand: &'a Demand,
    pub(super) limits: &'a DeviceLimits,
}

/// What a launch takes.
pub(super) struct Times {
    /// If all rows are as long as they may be.
    pub(super) with_full_rows: u64,
    /// If most rows are short.
    pub(super) with_mixed_lengths: u64,
}

impl Estimate<'_> {
    pub(super) fn times(&self) -> Times {
        if self.takes_fast_path() { fast::times(self) } else { general::times(self) }
    }

    /// Whether rows of all lengths do.
    pub(super) fn takes_fast_path(&self) -> bool {
        let has_path = self.plan.readers > 0 || self.fits_registers(self.demand.len().into());
        self.plan.start != Start::General && self.demand.mean_length.is_none() && has_path
    }

    fn rows(&self) -> u64 {
        self.demand.num_segments.max(1)
    }

    fn is_divided(&self) -> bool {
        self.plan.assignment == Assignment::Divided
    }

    /// The keys that the registers of a block hold.
    fn keys_in_registers(&self) -> u64 {
        u64::from(self.shape.threads * FastRows::KEYS_OF_THREAD)
    }

    /// Whether those of a block, or of its cluster, hold a row.
    fn fits_registers(&self, len: u64) -> bool {
        len <= u64::from(self.shape.cluster_width) * self.keys_in_registers()
    }

    /// The blocks that work on each of so many `rows` of `len` keys, if one block does not take them alone. A
    /// divided launch has `blocks` for them all.
    fn parts_of_shared_row(&self, rows: u64, len: u64, blocks: u64) -> u64 {
        if !self.is_divided() {
            return self.shape.cluster_width.into();
        }
        let useful = len / u64::from(self.shape.threads * ServingPlan::LEAST_KEYS_OF_THREAD);
        (blocks / rows).min(useful).max(1)
    }

    /// The blocks that a multiprocessor can run at once.
    fn resident_blocks(&self) -> u32 {
        resident_blocks(self.shape, self.limits)
    }

    /// The rows of a whole wave, if so many `parts` work on each.
    fn rows_at_once(&self, parts: u64) -> u64 {
        if self.is_divided() {
            u64::from(self.shape.blocks) / parts
        } else {
            self.limits.clusters_of(self.shape.cluster_width, self.resident_blocks()).into()
        }
    }

    /// The sample of a streamed row that so many `parts` work on.
    const fn sample(&self, parts: u64) -> Sample {
        if parts > 1 { self.plan.shared_sample } else { self.plan.sample }
    }
}
