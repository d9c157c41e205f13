//! A table as the engines of one GPU see it.

use super::table::Entry;
use super::{Class, Table};
use crate::gpu::driver::embedded::MODULES_HASH;
use cluster_topk_abi::plan::{Family, Planner, Problem, Variant};
use cluster_topk_abi::selector::BackendOverride;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const OTHER_GPU: Advice = Advice::PassedOver("it was measured on another GPU");
const OTHER_BUILD: Advice = Advice::PassedOver("it was measured with another build of the kernels");

/// What an entry means for a call of its class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gpu) enum Advice {
    Take(Variant),
    /// No variant has beaten the planner.
    LeftToPlanner,
    /// The entry does not count, for this reason.
    PassedOver(&'static str),
}

#[derive(Debug)]
pub(in crate::gpu) struct Tuned {
    /// No other has the same, so a choice that is kept can name its table.
    pub(in crate::gpu) id: u64,
    entries: Vec<ResolvedEntry>,
}

/// An entry whose GPU, build and variant have been looked up.
#[derive(Debug)]
struct ResolvedEntry {
    class: Class,
    multiprocessors: u64,
    advice: Advice,
    untried: Vec<String>,
}

/// Where a call stands with the table of its engine. For the Python package; it changes without notice.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Status {
    /// The call's class, in words.
    pub class: String,
    /// The options of that class, in the words of the file.
    pub options: Vec<String>,
    /// Its path, likewise.
    pub path: String,
    /// What the table does to the call, or why it does nothing.
    pub verdict: String,
    /// Whether the verdict is that an entry is followed.
    pub is_followed: bool,
    /// Whether the class has an entry from this GPU and build, for which all variants were tried.
    pub is_finished: bool,
    /// If the tuner ran out of time: the winner so far, and the variants that it has not tried.
    pub left_to_try: Option<Vec<String>>,
}

impl Tuned {
    /// The table as a GPU of this name sees it. None if it is empty.
    pub(in crate::gpu) fn of(table: &Table, gpu: &str) -> Option<Arc<Self>> {
        static IDS: AtomicU64 = AtomicU64::new(1);
        let entries = Vec::from_iter(table.entries.iter().map(|entry| ResolvedEntry::of(entry, gpu)));
        if entries.is_empty() {
            return None;
        }
        Some(Arc::new(Self { id: IDS.fetch_add(1, Ordering::Relaxed), entries }))
    }

    /// None if the call's class has no entry, or the caller forces a launch.
    pub(in crate::gpu) fn advice(
        &self,
        demand: &Problem,
        planner: &Planner,
        backend: BackendOverride,
    ) -> Option<Advice> {
        self.find(demand, planner, backend).map(|entry| entry.advice_for(planner))
    }

    /// The first entry of the call's class that counts, or else the first that does not.
    fn find(&self, demand: &Problem, planner: &Planner, backend: BackendOverride) -> Option<&ResolvedEntry> {
        if backend != BackendOverride::Automatic || planner.forced_family.is_some() {
            return None;
        }
        let of_class = self.entries.iter().filter(|entry| entry.class.contains(demand));
        of_class.min_by_key(|entry| !entry.counts_for(planner))
    }
}

impl ResolvedEntry {
    fn of(entry: &Entry, gpu: &str) -> Self {
        let advice = match &entry.variant {
            _ if entry.scope.gpu != gpu => OTHER_GPU,
            _ if entry.scope.modules != MODULES_HASH => OTHER_BUILD,
            None => Advice::LeftToPlanner,
            Some(name) => Variant::from_name(name).map_or(OTHER_BUILD, Advice::Take),
        };
        Self {
            class: entry.scope.class.clone(),
            multiprocessors: entry.scope.multiprocessors,
            advice,
            untried: entry.untried.clone(),
        }
    }

    fn advice_for(&self, planner: &Planner) -> Advice {
        match self.advice {
            _ if self.multiprocessors != u64::from(planner.limits.sm_count) => OTHER_GPU,
            // Its time says nothing about a launch with fewer blocks.
            Advice::Take(Variant { family: Family::SampledCooperative, .. })
                if planner.limits.max_grid_kernel_blocks.is_some() =>
            {
                Advice::PassedOver("its launch is subject to the limit on cooperative kernels")
            }
            advice => advice,
        }
    }

    fn counts_for(&self, planner: &Planner) -> bool {
        !matches!(self.advice_for(planner), Advice::PassedOver(_))
    }

    fn left_to_try(&self) -> Vec<String> {
        let mut names = Vec::new();
        if let Advice::Take(winner) = self.advice {
            names.push(winner.to_string());
        }
        // A run that started over may not have reached the earlier winner.
        let others = Vec::from_iter(self.untried.iter().filter(|name| !names.contains(name)).cloned());
        names.extend(others);
        names
    }
}

impl Advice {
    /// As a plan says it.
    pub(in crate::gpu) fn verdict(self) -> String {
        match self {
            Self::Take(variant) => format!("the tuning table names {variant}"),
            Self::LeftToPlanner => "the tuning table leaves the choice to the planner".into(),
            Self::PassedOver(why) => format!("the entry of the tuning table is passed over: {why}"),
        }
    }
}

impl Status {
    /// `applied` is what has become of the table's advice when the call was planned.
    pub(super) fn of(
        table: Option<&Tuned>,
        demand: &Problem,
        planner: &Planner,
        backend: BackendOverride,
        applied: Option<Advice>,
    ) -> Self {
        let class = Class::of(demand);
        let entry = table.and_then(|table| table.find(demand, planner, backend));
        let entry = entry.filter(|entry| entry.counts_for(planner));
        Self {
            class: class.to_string(),
            options: class.options,
            path: class.path,
            verdict: applied.map_or_else(|| "the tuning table has no entry".into(), Advice::verdict),
            is_followed: matches!(applied, Some(Advice::Take(_) | Advice::LeftToPlanner)),
            is_finished: entry.is_some_and(|entry| entry.untried.is_empty()),
            left_to_try: entry.filter(|entry| !entry.untried.is_empty()).map(ResolvedEntry::left_to_try),
        }
    }
}
