//! The facts about a call that the rules ask for. They are worked out once, and not for each variant.

use super::family::sorts_by_network;
use super::{Demand, Family, Planner, RowLengths};
use crate::policy::ClusterSizing;
use crate::selector::{Backend, BackendOverride, Unsupported, select};

/// The kinds of call that estimates were made for. The table of families says for which of them a family is
/// trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallKind {
    /// A call that the serving kernel is not made for: it has neither options nor lengths on the device, or
    /// keys or a k that this kernel does not take.
    Plain,
    /// A plain call with [fast rows](Demand::has_fast_rows), for which the serving kernel competes.
    FastRows,
    /// A call with options, whose rows count as full.
    Options,
    /// A call whose rows [may be short](RowLengths::MayBeShort). A family that is sized for the longest row
    /// takes as long for any other.
    Lengths,
}

/// A demand on a device.
#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) planner: &'a Planner,
    pub(super) demand: &'a Demand,
    /// The backend that the caller forces, or else the one for segments of this length on this device.
    pub(super) backend: Backend,
    pub(super) is_backend_forced: bool,
    /// Whether the caller's caps ask for the portable launch of clusters.
    pub(super) is_portable: bool,
    /// What the estimates assume of the rows.
    pub(super) lengths: RowLengths,
    pub(super) kind: CallKind,
    /// Whether the rows are beyond the baseline: too long for it, or with more sorted items than it sorts
    /// fast.
    pub(super) has_long_rows: bool,
}

impl<'a> Call<'a> {
    /// An error if no backend serves the demand, or not the one that is forced.
    pub(super) fn of(
        planner: &'a Planner,
        demand: &'a Demand,
        wanted: BackendOverride,
    ) -> Result<Self, Unsupported> {
        let backend = select(planner.capability, demand.max_segment_size, wanted)?;
        let is_backend_forced = wanted != BackendOverride::Automatic;
        let is_portable = planner.policy.sizing == ClusterSizing::Portable;
        let is_anything_forced = is_backend_forced || is_portable || planner.forced.is_some();
        let lengths = if demand.lengths_vary && !is_anything_forced && !has_few_long_rows(planner, demand) {
            RowLengths::MayBeShort
        } else {
            RowLengths::Full
        };
        let kind = kind_of(planner, demand, wanted, lengths);
        let has_long_rows =
            backend != Backend::Baseline || (demand.is_known && sorts_by_network(planner, demand));
        Ok(Self { planner, demand, backend, is_backend_forced, is_portable, lengths, kind, has_long_rows })
    }

    /// Whether a test or a measurement forces this family.
    pub(super) fn forces(&self, family: Family) -> bool {
        self.planner.forced == Some(family)
    }
}

/// Whether even the widest clusters would leave most of the GPU idle, for far longer than a launch takes.
/// Such rows count as full, and their options are worth other launches.
pub(super) fn has_few_long_rows(planner: &Planner, demand: &Demand) -> bool {
    const LONG: u32 = 1 << 21;
    demand.usual_len() >= LONG
        && demand.num_segments.saturating_mul(16) <= planner.limits.multiprocessors.into()
}

fn kind_of(planner: &Planner, demand: &Demand, wanted: BackendOverride, lengths: RowLengths) -> CallKind {
    if !demand.can_be_listed() {
        CallKind::Plain
    } else if lengths == RowLengths::MayBeShort {
        CallKind::Lengths
    } else if demand.has_options {
        CallKind::Options
    } else if demand.has_fast_rows && demand.is_known && planner.exclusion(wanted).is_none() {
        CallKind::FastRows
    } else {
        CallKind::Plain
    }
}
