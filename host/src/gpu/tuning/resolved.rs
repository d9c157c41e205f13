//! A table as the engines of one GPU see it.

use super::table::TableEntry;
use super::{CallClass, Table};
use crate::gpu::driver::embedded::MODULES_HASH;
use cluster_topk_abi::plan::{Family, Planner, Problem, Variant};
use cluster_topk_abi::selector::BackendOverride;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const OTHER_GPU: TableAdvice = TableAdvice::Ignored("it was measured on another GPU");
const OTHER_BUILD: TableAdvice = TableAdvice::Ignored("it was measured with another build of the kernels");

/// What an entry means for a call of its class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gpu) enum TableAdvice {
    UseVariant(Variant),
    /// No variant has beaten the planner.
    UsePlanner,
    /// The entry does not count, for this reason.
    Ignored(&'static str),
}

#[derive(Debug)]
pub(in crate::gpu) struct ResolvedTable {
    /// No other has the same, so a choice that is kept can name its table.
    pub(in crate::gpu) id: u64,
    entries: Vec<ResolvedEntry>,
}

/// An entry whose GPU, build and variant have been looked up.
#[derive(Debug)]
struct ResolvedEntry {
    class: CallClass,
    sm_count: u64,
    advice: TableAdvice,
    untried: Vec<String>,
}

/// Where a call stands with the table of its engine. For the Python package; it changes without notice.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct TuningStatus {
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

impl ResolvedTable {
    /// The table as a GPU of this name sees it. None if it is empty.
    pub(in crate::gpu) fn for_device(table: &Table, gpu: &str) -> Option<Arc<Self>> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);
        let entries = Vec::from_iter(table.entries.iter().map(|entry| ResolvedEntry::for_device(entry, gpu)));
        if entries.is_empty() {
            return None;
        }
        Some(Arc::new(Self { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), entries }))
    }

    /// None if the call's class has no entry, or the caller forces a launch.
    pub(in crate::gpu) fn advice(
        &self,
        demand: &Problem,
        planner: &Planner,
        backend: BackendOverride,
    ) -> Option<TableAdvice> {
        self.find_entry(demand, planner, backend).map(|entry| entry.advice_for(planner))
    }

    /// The first entry of the call's class that counts, or else the first that does not.
    fn find_entry(
        &self,
        demand: &Problem,
        planner: &Planner,
        backend: BackendOverride,
    ) -> Option<&ResolvedEntry> {
        if backend != BackendOverride::Automatic || planner.forced_family.is_some() {
            return None;
        }
        let of_class = self.entries.iter().filter(|entry| entry.class.contains(demand));
        of_class.min_by_key(|entry| !entry.applies_to(planner))
    }
}

impl ResolvedEntry {
    fn for_device(entry: &TableEntry, gpu: &str) -> Self {
        let advice = match &entry.variant {
            _ if entry.scope.device_name != gpu => OTHER_GPU,
            _ if entry.scope.modules_hash != MODULES_HASH => OTHER_BUILD,
            None => TableAdvice::UsePlanner,
            Some(name) => Variant::from_name(name).map_or(OTHER_BUILD, TableAdvice::UseVariant),
        };
        Self {
            class: entry.scope.class.clone(),
            sm_count: entry.scope.sm_count,
            advice,
            untried: entry.untried.clone(),
        }
    }

    fn advice_for(&self, planner: &Planner) -> TableAdvice {
        match self.advice {
            _ if self.sm_count != u64::from(planner.limits.sm_count) => OTHER_GPU,
            // Its time says nothing about a launch with fewer blocks.
            TableAdvice::UseVariant(Variant { family: Family::SampledCooperative, .. })
                if planner.limits.max_grid_kernel_blocks.is_some() =>
            {
                TableAdvice::Ignored("its launch is subject to the limit on cooperative kernels")
            }
            advice => advice,
        }
    }

    fn applies_to(&self, planner: &Planner) -> bool {
        !matches!(self.advice_for(planner), TableAdvice::Ignored(_))
    }

    fn variants_to_try(&self) -> Vec<String> {
        let mut names = Vec::new();
        if let TableAdvice::UseVariant(winner) = self.advice {
            names.push(winner.to_string());
        }
        // A run that started over may not have reached the earlier winner.
        let others = Vec::from_iter(self.untried.iter().filter(|name| !names.contains(name)).cloned());
        names.extend(others);
        names
    }
}

impl TableAdvice {
    /// As a plan says it.
    pub(in crate::gpu) fn describe(self) -> String {
        match self {
            Self::UseVariant(variant) => format!("the tuning table names {variant}"),
            Self::UsePlanner => "the tuning table leaves the choice to the planner".into(),
            Self::Ignored(why) => format!("the entry of the tuning table is passed over: {why}"),
        }
    }
}

impl TuningStatus {
    /// `applied` is what has become of the table's advice when the call was planned.
    pub(super) fn new(
        table: Option<&ResolvedTable>,
        demand: &Problem,
        planner: &Planner,
        backend: BackendOverride,
        applied: Option<TableAdvice>,
    ) -> Self {
        let class = CallClass::from_problem(demand);
        let entry = table.and_then(|table| table.find_entry(demand, planner, backend));
        let entry = entry.filter(|entry| entry.applies_to(planner));
        Self {
            class: class.to_string(),
            options: class.options,
            path: class.path,
            verdict: applied.map_or_else(|| "the tuning table has no entry".into(), TableAdvice::describe),
            is_followed: matches!(applied, Some(TableAdvice::UseVariant(_) | TableAdvice::UsePlanner)),
            is_finished: entry.is_some_and(|entry| entry.untried.is_empty()),
            left_to_try: entry.filter(|entry| !entry.untried.is_empty()).map(ResolvedEntry::variants_to_try),
        }
    }
}
