//! The tuning table that the GPU engines use, and the interface to the Python tuner in `_tuning`.
//!
//! A *tuning table* records which kernel variant was measured to be fastest for each class of calls, and
//! overrides the planner's estimate. While a Python `Tuner` is active on a thread, that thread's GPU
//! selections can be timed with each variant. The resulting [`Report`]s are added to the table by
//! [`follow_table`].

use crate::argument::Object;
use crate::error::catch_panic;
use crate::{engine, topk};
use cluster_topk::tuning::{self, Outcome, Table, TableError};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use std::cell::RefCell;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{env, io};

/// The table in use. `None` until `CLUSTER_TOPK_TUNING` has been read, or [`follow_table`] has set a table.
static ACTIVE_TABLE: Mutex<Option<ActiveTable>> = Mutex::new(None);

#[derive(Default)]
struct ActiveTable {
    table: Arc<Table>,
    /// The table's file. `None` if the user has not chosen a table.
    path: Option<PathBuf>,
    /// A counter that increases whenever the table is loaded again. It is 0 if there is no `path`.
    edition: u64,
}

thread_local! {
    /// The Python tuner that is active on this thread. It is per thread, because tuning needs the GPU to
    /// itself, so calls on other threads must not be tuned at the same time.
    static TUNER: RefCell<Option<Py<PyAny>>> = const { RefCell::new(None) };
}

/// Locks [`ACTIVE_TABLE`]. The unused parameter proves that the caller holds the GIL, so that no thread holds
/// the lock when another thread forks.
fn lock_active_table(_: Python<'_>) -> MutexGuard<'static, Option<ActiveTable>> {
    ACTIVE_TABLE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the active table, or an empty table if none has been loaded.
///
/// This takes the lock without the GIL, so only a process that already uses a GPU may call it. A fork could
/// leave the lock held in the child, but such a child cannot use a GPU, and so does not need the table.
pub(crate) fn current_table() -> Arc<Table> {
    let active = ACTIVE_TABLE.lock().unwrap_or_else(PoisonError::into_inner);
    active.as_ref().map(|active| active.table.clone()).unwrap_or_default()
}

/// Returns the active table. The first call loads the table that `CLUSTER_TOPK_TUNING` names, if any. That is
/// deferred until a GPU is used, so that an invalid table cannot make `import cluster_topk` fail.
pub(crate) fn get_or_load_table(py: Python<'_>) -> PyResult<Arc<Table>> {
    let mut active = lock_active_table(py);
    if let Some(active) = &*active {
        return Ok(active.table.clone());
    }
    let initial = match env::var_os("CLUSTER_TOPK_TUNING").filter(|path| !path.is_empty()) {
        Some(path) => {
            let table =
                Table::load(&path).map_err(|error| table_error_to_py_err("CLUSTER_TOPK_TUNING: ", &error))?;
            ActiveTable { table: table.into(), path: Some(path.into()), edition: 1 }
        }
        None => ActiveTable::default(),
    };
    Ok(active.insert(initial).table.clone())
}

/// Loads the table that `CLUSTER_TOPK_TUNING` names, unless a table is already active. If that fails, returns
/// the error message, and makes later calls use the planner instead of raising the error.
#[pyfunction]
pub(crate) fn load_table_or_go_without(py: Python<'_>) -> Option<String> {
    let error = get_or_load_table(py).err()?;
    *lock_active_table(py) = Some(ActiveTable::default());
    Some(error.value(py).to_string())
}

fn table_error_to_py_err(prefix: &str, error: &TableError) -> PyErr {
    let text = format!("{prefix}{error}");
    match error {
        TableError::Io { source, .. } => io::Error::new(source.kind(), text).into(),
        _ => PyValueError::new_err(text),
    }
}

/// Makes the table in the file `path` the active table, including any entries that other processes have
/// added. The file is created if necessary, and the winner of `report`, if given, is added to it first.
///
/// All GPU engines then use the table, except for [XLA's](crate::xla).
#[pyfunction]
pub(crate) fn follow_table(py: Python<'_>, path: PathBuf, report: Option<&Report>) -> PyResult<()> {
    catch_panic(|| {
        let mut additions = Table::new();
        if let Some(Report(report)) = report {
            additions.insert(report);
        }
        let merged = py.detach(|| additions.save(&path).and_then(|()| Table::load(&path)));
        let table = Arc::new(merged.map_err(|error| table_error_to_py_err("", &error))?);
        let mut active = lock_active_table(py);
        let previous = active.take().unwrap_or_default();
        *active = Some(ActiveTable { table: table.clone(), path: Some(path), edition: previous.edition + 1 });
        drop(active);
        if table != previous.table {
            engine::apply_tuning_table(&table);
            topk::repeat_preparations(py);
        }
        Ok(())
    })
}

/// Returns a number that changes whenever the active table may have changed, or 0 if the user has not chosen
/// a table.
#[pyfunction]
pub(crate) fn table_edition(py: Python<'_>) -> u64 {
    lock_active_table(py).as_ref().map_or(0, |active| active.edition)
}

/// Returns the path of the active table's file, if any.
#[pyfunction]
pub(crate) fn table_path(py: Python<'_>) -> Option<String> {
    Some(lock_active_table(py).as_ref()?.path.as_ref()?.display().to_string())
}

/// Sets or clears this thread's tuner, and returns the previous one.
#[pyfunction]
pub(crate) fn set_tuner(tuner: Option<Py<PyAny>>) -> Option<Py<PyAny>> {
    TUNER.replace(tuner)
}

/// An instance of the Python class `Tuner` in `_tuning/tuner.py`.
pub(crate) struct Tuner<'py>(Object<'py>);

/// The settings for tuning one call.
#[derive(PartialEq, Eq)]
pub(crate) struct TuningSettings {
    pub(crate) time_limit: Duration,
    /// The names of the variants that compete with the planner's choice. `None` means all variants.
    pub(crate) variant_names: Option<Vec<String>>,
}

impl<'py> Tuner<'py> {
    pub(crate) fn for_current_thread(py: Python<'py>) -> Option<Self> {
        TUNER.with_borrow(|tuner| Some(Self(tuner.as_ref()?.bind(py).clone())))
    }

    /// Asks the tuner, through its method `terms`, how to tune a call with this `status`. Returns `None` if
    /// the call should not be tuned.
    pub(crate) fn settings_for(&self, status: &Status) -> PyResult<Option<TuningSettings>> {
        let settings = self.0.call_method1("terms", (status.clone(),))?;
        let settings = settings.extract::<Option<(f64, Option<Vec<String>>)>>()?;
        Ok(settings.map(|(seconds, variant_names)| TuningSettings {
            time_limit: Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX),
            variant_names,
        }))
    }

    /// Passes a report to the tuner's method `keep`, unless the report lists no variant, as for a call that
    /// selects nothing.
    pub(crate) fn record_report(&self, status: Status, report: tuning::Report) -> PyResult<()> {
        if !report.trials().is_empty() {
            self.0.call_method1("keep", (status, Report(report)))?;
        }
        Ok(())
    }
}

/// How the tuning table applies to one call. This is the Python form of [`tuning::TuningStatus`], which
/// documents the fields.
#[pyclass(frozen, get_all)]
#[derive(Clone)]
pub(crate) struct Status {
    class_name: String,
    options: Vec<String>,
    /// The call's path through the serving kernel, not the path of a file.
    path: String,
    verdict: String,
    is_followed: bool,
    is_finished: bool,
    left_to_try: Option<Vec<String>>,
}

impl From<tuning::TuningStatus> for Status {
    fn from(status: tuning::TuningStatus) -> Self {
        let tuning::TuningStatus { class, options, path, verdict, is_followed, is_finished, left_to_try } =
            status;
        Self { class_name: class, options, path, verdict, is_followed, is_finished, left_to_try }
    }
}

/// The measurements from tuning one call. This is the Python form of [`tuning::Report`].
#[pyclass(frozen)]
pub(crate) struct Report(tuning::Report);

#[pymethods]
impl Report {
    fn __str__(&self) -> String {
        self.0.to_string()
    }

    /// Combines the reports from tuning one class of calls on two different inputs. Returns `None` if they
    /// cannot be combined. See [`tuning::Report::and`].
    fn combined(&self, other: &Self) -> Option<Self> {
        self.0.and(&other.0).map(Self)
    }

    /// Returns the name of the variant that the planner would choose.
    fn planned(&self) -> Option<String> {
        self.0.planned().map(|trial| trial.name.clone())
    }

    fn winner(&self) -> Option<String> {
        self.0.winner().map(|trial| trial.name.clone())
    }

    /// Returns the names of the variants that can still win if the call is tuned on more inputs.
    fn contenders(&self) -> Vec<String> {
        self.0.contenders().map(|trial| trial.name.clone()).collect()
    }

    /// Returns the measured time of the variant with this name, or `None` if it was not timed or no name is
    /// given.
    fn microseconds(&self, variant: Option<&str>) -> Option<f64> {
        self.0.trials().iter().find(|trial| Some(&*trial.name) == variant)?.microseconds()
    }

    fn has_wrong_result(&self) -> bool {
        self.0.trials().iter().any(|trial| trial.outcome == Outcome::Wrong)
    }

    /// Returns whether some variant cannot win because it could not be timed at the smallest or the largest
    /// size that the table's entry would cover.
    fn has_untimed_end(&self) -> bool {
        self.0.has_untimed_corner()
    }

    fn ran_out_of_time(&self) -> bool {
        self.0.trials().iter().any(|trial| trial.outcome == Outcome::NotReached)
    }
}
