//! Looks up calls in a tuning table. The table is first *resolved* for one GPU: its variant names are parsed,
//! and the entries from other GPUs or kernel builds are marked as ignored.

use super::table::TableEntry;
use super::{CallClass, Table};
use crate::gpu::driver::embedded::MODULES_HASH;
use cluster_topk_abi::plan::{Family, Planner, Problem, Variant};
use cluster_topk_abi::selector::BackendOverride;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const OTHER_GPU: TableAdvice = TableAdvice::Ignored("it was measured on another GPU");
const OTHER_BUILD: TableAdvice = TableAdvice::Ignored("it was measured with another build of the kernels");

/// What a table's entry says about how to launch a call of its class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gpu) enum TableAdvice {
    /// Use this variant, which won when the class was tuned.
    UseVariant(Variant),
    /// Let the planner choose, because no variant beat the planner's choice.
    UsePlanner,
    /// The entry does not apply, for the given reason.
    Ignored(&'static str),
}

/// A tuning table whose entries have been checked against one GPU model and this build of the kernels.
#[derive(Debug)]
pub(in crate::gpu) struct ResolvedTable {
    /// A number that is unique within the process. A cached launch decision identifies its table by it.
    pub(in crate::gpu) id: u64,
    entries: Vec<ResolvedEntry>,
}

/// An entry of a [`ResolvedTable`].
#[derive(Debug)]
struct ResolvedEntry {
    class: CallClass,
    /// The number of SMs that the engine planned with when the entry was measured.
    sm_count: u64,
    /// The advice before the engine's limits are considered. [`advice_for`](Self::advice_for) applies those.
    advice: TableAdvice,
    /// The names of the variants that were not tried because the time ran out.
    untried: Vec<String>,
}

/// How the engine's tuning table applies to a call. This type is for the Python package, and may change
/// without notice.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct TuningStatus {
    /// A description of the call's class.
    pub class: String,
    /// The names of the class's options, as a table's file stores them.
    pub options: Vec<String>,
    /// The name of the class's path through the serving kernel, as a table's file stores it.
    pub path: String,
    /// A sentence that says what the table chooses for the call, or why the table does not apply.
    pub verdict: String,
    /// Whether the call follows an entry of the table. That entry may leave the choice to the planner.
    pub is_followed: bool,
    /// Whether the class has an entry from this GPU and kernel build, for which all variants were tried. It
    /// is also true for a call that uses the column kernel, which has nothing to tune.
    pub is_finished: bool,
    /// The variants with which tuning should resume, if it ran out of time for this class. These are the
    /// winner so far, if any, and then the untried variants.
    pub left_to_try: Option<Vec<String>>,
}

impl ResolvedTable {
    /// Resolves `table` for the GPU model `device_name`. Returns `None` if the table is empty.
    pub(in crate::gpu) fn for_device(table: &Table, device_name: &str) -> Option<Arc<Self>> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);
        let entries =
            Vec::from_iter(table.entries.iter().map(|entry| ResolvedEntry::for_device(entry, device_name)));
        if entries.is_empty() {
            return None;
        }
        Some(Arc::new(Self { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), entries }))
    }

    /// Returns the table's advice for a call. Returns `None` if the call's class has no entry, or if the
    /// caller forces a backend or a kernel family.
    pub(in crate::gpu) fn advice(
        &self,
        problem: &Problem,
        planner: &Planner,
        backend: BackendOverride,
    ) -> Option<TableAdvice> {
        self.find_entry(problem, planner, backend).map(|entry| entry.advice_for(planner))
    }

    /// Returns the first entry of the call's class that applies to this engine. If none applies, returns the
    /// class's first entry anyway, so that the plan can say why it is ignored.
    fn find_entry(
        &self,
        problem: &Problem,
        planner: &Planner,
        backend: BackendOverride,
    ) -> Option<&ResolvedEntry> {
        if backend != BackendOverride::Automatic || planner.forced_family.is_some() {
            return None;
        }
        let class_entries = self.entries.iter().filter(|entry| entry.class.contains(problem));
        // `false` is less than `true`, and `min_by_key` returns the first of several minima.
        class_entries.min_by_key(|entry| !entry.applies_to(planner))
    }
}

impl ResolvedEntry {
    fn for_device(entry: &TableEntry, device_name: &str) -> Self {
        let advice = match &entry.variant {
            _ if entry.scope.device_name != device_name => OTHER_GPU,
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

    /// Returns the entry's advice for an engine with the limits of `planner`.
    fn advice_for(&self, planner: &Planner) -> TableAdvice {
        match self.advice {
            _ if self.sm_count != u64::from(planner.limits.sm_count) => OTHER_GPU,
            // The blocks of this family cooperate across the grid. The entry does not record with how many
            // blocks the variant was timed, and the engine's limit on cooperative kernels may allow fewer.
            TableAdvice::UseVariant(Variant { family: Family::SampledCooperative, .. })
                if planner.limits.max_grid_kernel_blocks.is_some() =>
            {
                TableAdvice::Ignored("its launch is subject to the limit on cooperative kernels")
            }
            advice => advice,
        }
    }

    /// Returns whether an engine with the limits of `planner` can follow this entry. The entry's variant may
    /// still be unsuitable for a particular call.
    fn applies_to(&self, planner: &Planner) -> bool {
        !matches!(self.advice_for(planner), TableAdvice::Ignored(_))
    }

    /// Returns the names of the variants with which tuning should resume: the winner, then the untried ones.
    fn variants_to_try(&self) -> Vec<String> {
        let mut names = Vec::new();
        if let TableAdvice::UseVariant(winner) = self.advice {
            names.push(winner.to_string());
        }
        // The winner may also be listed as untried, if a later run started from scratch and did not reach it.
        let others = Vec::from_iter(self.untried.iter().filter(|name| !names.contains(name)).cloned());
        names.extend(others);
        names
    }
}

impl TableAdvice {
    /// Returns the sentence with which a plan reports this advice.
    pub(in crate::gpu) fn describe(self) -> String {
        match self {
            Self::UseVariant(variant) => format!("the tuning table names {variant}"),
            Self::UsePlanner => "the tuning table leaves the choice to the planner".into(),
            Self::Ignored(reason) => format!("the entry of the tuning table is passed over: {reason}"),
        }
    }
}

impl TuningStatus {
    /// Describes how `table` applies to a call. `final_advice` is the advice that was recorded when the call
    /// was planned. Unlike the entry's own advice, it is `Ignored` if the call cannot use the entry's
    /// variant.
    pub(super) fn new(
        table: Option<&ResolvedTable>,
        problem: &Problem,
        planner: &Planner,
        backend: BackendOverride,
        final_advice: Option<TableAdvice>,
    ) -> Self {
        let class = CallClass::from_problem(problem);
        let entry = table.and_then(|table| table.find_entry(problem, planner, backend));
        let entry = entry.filter(|entry| entry.applies_to(planner));
        Self {
            class: class.to_string(),
            options: class.options,
            path: class.path,
            verdict: final_advice
                .map_or_else(|| "the tuning table has no entry".into(), TableAdvice::describe),
            is_followed: matches!(final_advice, Some(TableAdvice::UseVariant(_) | TableAdvice::UsePlanner)),
            is_finished: entry.is_some_and(|entry| entry.untried.is_empty()),
            left_to_try: entry.filter(|entry| !entry.untried.is_empty()).map(ResolvedEntry::variants_to_try),
        }
    }
}
