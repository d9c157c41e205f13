//! All launches with which a variant would serve a call, and their time.

use super::family::serving;
use super::{Around, Demand, DeviceLimits, GUESSED, Launch, Planner, SortLaunch, Variant, sort};
use crate::policy::{ClusterSizing, SortedBy};
use crate::selector::Backend;

/// The kernels that select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choice {
    /// Its name.
    pub variant: Variant,
    /// What the selecting kernel serves. It does not sort if another one does, and has either options or
    /// launches [around](Demand::around) it.
    pub demand: Demand,
    /// Its launch.
    pub launch: Launch,
    /// A launch of warps in front of it, which takes the short rows.
    pub warps: Option<Launch>,
    /// The launch that sorts its items.
    pub sort: Option<SortLaunch>,
    /// The estimated time of the selection in nanoseconds. If lengths vary, it is the mean of full rows and
    /// mixed lengths.
    pub time: u64,
    /// Whether that estimate holds for such a call.
    pub is_trusted: bool,
    /// Why its backend was chosen.
    pub why: &'static str,
    /// Bytes of a workspace with which a faster family would serve the call.
    pub wanted_workspace: Option<u64>,
}

impl Choice {
    /// Where the selecting kernel's part of the workspace starts: behind that of the sort.
    pub fn selecting_workspace(&self) -> u64 {
        self.sort.map_or(0, |sort| sort.workspace_bytes).saturating_add(15) & !15
    }

    /// Bytes of workspace that the whole call needs.
    pub fn whole_workspace(&self) -> u64 {
        let around = if let Around::Compaction(bytes) = self.demand.around { bytes } else { 0 };
        self.workspace_bytes().saturating_add(around)
    }

    /// Bytes of workspace that selecting and sorting need.
    pub fn workspace_bytes(&self) -> u64 {
        if self.launch.family.words().backend == Backend::Grid || self.launch.workspace_bytes > 0 {
            return self.selecting_workspace().saturating_add(self.launch.workspace_bytes);
        }
        self.sort.map_or(0, |sort| sort.workspace_bytes)
    }
}

impl Planner {
    /// How a variant serves a call, whatever the caps and the backend allow. None if it cannot.
    pub fn offer(&self, variant: Variant, call: &Demand, may_be_short: bool) -> Option<Choice> {
        let (family, serves_options) = (variant.family, call.has_options && !variant.is_around);
        let mut demand = if serves_options {
            ((family.is_serving() || family.has_options_form() && !call.by_magnitude) && call.can_be_listed())
                .then_some(Demand { around: Around::Nothing, ..*call })?
        } else {
            Demand {
                has_options: false,
                by_index: false,
                has_absent_keys: false,
                by_magnitude: false,
                ..*call
            }
        };
        let (backend, items) = (family.words().backend, demand.items());
        let sorted_by = match backend {
            _ if family.is_serving() => SortedBy::SelectingKernel,
            Backend::Baseline => SortedBy::SelectingKernel,
            Backend::Cluster => SortedBy::of(demand.sorts, items.into(), self.policy.sizing),
            Backend::Grid => SortedBy::of(demand.sorts, items.into(), ClusterSizing::Searched),
        };
        let sort = (sorted_by == SortedBy::OrderKernel).then(|| sort::launch(&demand, &self.limits));
        demand.sorts &= sort.is_none();

        // With options a block of the grid lists its items behind all else in its shared memory, and the sort
        // cannot follow it.
        let has_list = serves_options && backend == Backend::Grid;
        let list = if has_list { sort.is_none().then_some((4 * items).next_multiple_of(16))? } else { 0 };
        let limits = DeviceLimits {
            smem_per_block_optin_bytes: self.limits.smem_per_block_optin_bytes.checked_sub(list)?,
            // Short rows are not to pay for a fill and a cooperative launch.
            cooperative: self.limits.cooperative && !may_be_short,
            ..self.limits
        };
        let mut launch = variant.launch(&Self { limits, ..*self }, &demand)?;
        if has_list {
            launch.params.list = launch.shape.shared_bytes.next_multiple_of(16);
            launch.shape.shared_bytes = launch.params.list + list;
        }
        let warps = serving::warps_before(&mut launch, self, &demand);
        let delays_short_rows =
            may_be_short && launch.second_blocks.is_some() && self.gathering_width(&demand).is_some();
        let percents = [
            (has_list, GUESSED.options_percent),
            (delays_short_rows, GUESSED.short_rows_percent),
            (warps.is_some(), GUESSED.behind_warps_percent),
        ];
        let time = if may_be_short { launch.time.midpoint(launch.mixed_time) } else { launch.time };
        let percents = percents.into_iter().filter_map(|(applies, percent)| applies.then_some(percent));
        let time = percents.fold(time, |time, percent| time.saturating_mul(percent) / 100);
        let time = time.saturating_add(match demand.around {
            Around::Nothing => 0,
            Around::MapIndices => GUESSED.launch,
            Around::Compaction(_) => GUESSED.compaction,
        });
        let (is_trusted, why, wanted_workspace) = (false, "", None);
        Some(Choice { variant, demand, launch, warps, sort, time, is_trusted, why, wanted_workspace })
    }
}
