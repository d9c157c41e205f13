//! The winners of the tuner, and those of them that an engine can use.

use super::{Class, Report, file};
use crate::gpu::driver::embedded::MODULES_HASH;
use cluster_topk_abi::plan::{Demand, Planner, Variant};
use cluster_topk_abi::selector::BackendOverride;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

/// The launch that was the fastest for each class of calls, on any number of GPU models. [The module](super)
/// has an example.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    pub(super) entries: Vec<Entry>,
}

/// What a measurement counts for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::gpu) struct Scope {
    pub(in crate::gpu) gpu: String,
    /// Those that the engine plans with, which may be fewer than the GPU has.
    pub(in crate::gpu) multiprocessors: u64,
    /// The hash of the device code.
    pub(in crate::gpu) modules: String,
    pub(in crate::gpu) class: Class,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) scope: Scope,
    /// A name, since another version of the library may have other variants.
    pub(super) variant: String,
}

impl Table {
    /// An empty table.
    #[must_use]
    pub const fn new() -> Self {
        Self { entries: Vec::new() }
    }

    /// Keeps the [winner](Report::winner) of a report, in place of an earlier one for the same class, GPU and
    /// device code. A report of a request without items, or of an environment with a forced backend,
    /// changes nothing.
    pub fn insert(&mut self, report: &Report) {
        if let Some((scope, winner)) = report.scope.clone().zip(report.winner()) {
            self.put(Entry { scope, variant: winner.name.clone() });
        }
    }

    pub(super) fn put(&mut self, new: Entry) {
        match self.entries.iter_mut().find(|entry| entry.scope == new.scope) {
            Some(entry) => *entry = new,
            None => self.entries.push(new),
        }
    }

    /// The number of entries.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

/// `cargo xtask results` renews the file. A test opens it.
static SHIPPED: LazyLock<Table> =
    LazyLock::new(|| file::parse(include_bytes!("../../../tuning/h200.json")).unwrap_or_default());

/// A table as the engines of one GPU see it.
#[derive(Debug)]
pub(in crate::gpu) struct Tuned {
    /// No other has the same, so a choice that is kept can name its table.
    pub(in crate::gpu) id: u64,
    /// For so many multiprocessors: the variant, or why the entry is passed over.
    entries: Vec<(Class, u64, Result<Variant, &'static str>)>,
}

const OTHER_GPU: &str = "it was measured on another GPU";

impl Tuned {
    /// The entries of `table`, and behind them those that ship for a GPU of this name. None if there are
    /// none.
    pub(in crate::gpu) fn of(table: &Table, gpu: &str) -> Option<Arc<Self>> {
        static IDS: AtomicU64 = AtomicU64::new(1);
        let names: LazyLock<Vec<_>> =
            LazyLock::new(|| Variant::all().map(|one| (one.to_string(), one)).collect());
        let seen = |Entry { scope, variant }: &Entry| {
            let named = names.iter().find(|(name, _)| name == variant);
            let variant = match named {
                _ if scope.gpu != gpu => Err(OTHER_GPU),
                Some(&(_, variant)) if scope.modules == MODULES_HASH => Ok(variant),
                _ => Err("it was measured with another build of the kernels"),
            };
            (scope.class.clone(), scope.multiprocessors, variant)
        };
        let shipped = SHIPPED.entries.iter().filter(|entry| entry.scope.gpu == gpu);
        let entries = Vec::from_iter(table.entries.iter().chain(shipped).map(seen));
        (!entries.is_empty()).then(|| Arc::new(Self { id: IDS.fetch_add(1, Ordering::Relaxed), entries }))
    }

    /// The variant for a call, or why the entries of its class are passed over. None if there is no such
    /// entry, or the caller forces a launch.
    pub(in crate::gpu) fn find(
        &self,
        demand: &Demand,
        planner: &Planner,
        backend: BackendOverride,
    ) -> Option<Result<Variant, &'static str>> {
        (backend == BackendOverride::Automatic && planner.forced.is_none()).then_some(())?;
        let multiprocessors = planner.limits.multiprocessors;
        let of_class = self.entries.iter().filter(|(class, ..)| class.contains(demand));
        of_class
            .map(|&(_, measured_with, variant)| {
                variant.and_then(|one| {
                    (measured_with == u64::from(multiprocessors)).then_some(one).ok_or(OTHER_GPU)
                })
            })
            .min_by_key(Result::is_err)
    }
}
