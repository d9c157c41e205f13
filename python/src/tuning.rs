//! The table that the GPU engines follow, and the tuner of a thread. `_tuning` has the rest.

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

/// None until `CLUSTER_TOPK_TUNING` has been read, or a table has been named in its place.
static ACTIVE_TABLE: Mutex<Option<ActiveTable>> = Mutex::new(None);

#[derive(Default)]
struct ActiveTable {
    table: Arc<Table>,
    /// None if the user has named no table.
    path: Option<PathBuf>,
    /// It grows with every change. 0 without a path.
    edition: u64,
}

thread_local! {
    /// Not one for the process, since the tuner needs the GPU for itself.
    static TUNER: RefCell<Option<Py<PyAny>>> = const { RefCell::new(None) };
}

/// Under the GIL, so that no thread holds the lock when another forks.
fn lock_active_table(_: Python<'_>) -> MutexGuard<'static, Option<ActiveTable>> {
    ACTIVE_TABLE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The table that [`table`] has read, or its successor. It needs no GIL, and so is only for a process that
/// uses a GPU already: the child of that one's fork can use none, and has no need of the lock.
pub(crate) fn current_table() -> Arc<Table> {
    let followed = ACTIVE_TABLE.lock().unwrap_or_else(PoisonError::into_inner);
    followed.as_ref().map(|followed| followed.table.clone()).unwrap_or_default()
}

/// The variable is read when a GPU is first used, so that it cannot fail an import.
pub(crate) fn get_or_load_table(py: Python<'_>) -> PyResult<Arc<Table>> {
    let mut followed = lock_active_table(py);
    if let Some(followed) = &*followed {
        return Ok(followed.table.clone());
    }
    let first = match env::var_os("CLUSTER_TOPK_TUNING").filter(|path| !path.is_empty()) {
        Some(path) => {
            let table =
                Table::load(&path).map_err(|error| table_error_to_py_err("CLUSTER_TOPK_TUNING: ", &error))?;
            ActiveTable { table: table.into(), path: Some(path.into()), edition: 1 }
        }
        None => ActiveTable::default(),
    };
    Ok(followed.insert(first).table.clone())
}

/// Reads `CLUSTER_TOPK_TUNING` now, if that is still to be done. If its table cannot be loaded, it returns
/// why, and all calls are left to the planner instead of raising that.
#[pyfunction]
pub(crate) fn load_table_or_go_without(py: Python<'_>) -> Option<String> {
    let error = get_or_load_table(py).err()?;
    *lock_active_table(py) = Some(ActiveTable::default());
    Some(error.value(py).to_string())
}

fn table_error_to_py_err(origin: &str, error: &TableError) -> PyErr {
    let text = format!("{origin}{error}");
    match error {
        TableError::Io { source, .. } => io::Error::new(source.kind(), text).into(),
        _ => PyValueError::new_err(text),
    }
}

/// Adds the winner of a report to a file, which is made if it is missing. All engines then follow that file,
/// with what other processes have added.
#[pyfunction]
pub(crate) fn follow_table(py: Python<'_>, path: PathBuf, report: Option<&Report>) -> PyResult<()> {
    catch_panic(|| {
        let mut new = Table::new();
        if let Some(Report(report)) = report {
            new.insert(report);
        }
        let all = py.detach(|| new.save(&path).and_then(|()| Table::load(&path)));
        let table = Arc::new(all.map_err(|error| table_error_to_py_err("", &error))?);
        let mut followed = lock_active_table(py);
        let before = followed.take().unwrap_or_default();
        *followed = Some(ActiveTable { table: table.clone(), path: Some(path), edition: before.edition + 1 });
        drop(followed);
        if table != before.table {
            engine::apply_tuning_table(&table);
            topk::repeat_preparations(py);
        }
        Ok(())
    })
}

/// A number that changes whenever the engines may follow other entries. 0 if the user has named no table.
#[pyfunction]
pub(crate) fn table_edition(py: Python<'_>) -> u64 {
    lock_active_table(py).as_ref().map_or(0, |followed| followed.edition)
}

/// The file that the engines follow.
#[pyfunction]
pub(crate) fn table_path(py: Python<'_>) -> Option<String> {
    Some(lock_active_table(py).as_ref()?.path.as_ref()?.display().to_string())
}

/// Gives this thread a tuner or none, and returns the one that it had.
#[pyfunction]
pub(crate) fn set_tuner(tuner: Option<Py<PyAny>>) -> Option<Py<PyAny>> {
    TUNER.replace(tuner)
}

/// `Tuner` of `_tuning/tuner.py`.
pub(crate) struct Tuner<'py>(Object<'py>);

/// How a call is tuned.
#[derive(PartialEq, Eq)]
pub(crate) struct TuningSettings {
    pub(crate) time_limit: Duration,
    /// The names of the variants that compete with the planner's choice; None for all.
    pub(crate) variant_names: Option<Vec<String>>,
}

impl<'py> Tuner<'py> {
    pub(crate) fn for_current_thread(py: Python<'py>) -> Option<Self> {
        TUNER.with_borrow(|tuner| Some(Self(tuner.as_ref()?.bind(py).clone())))
    }

    /// None if the call is not to be tuned.
    pub(crate) fn settings_for(&self, status: &Status) -> PyResult<Option<TuningSettings>> {
        let terms = self.0.call_method1("terms", (status.clone(),))?;
        let terms = terms.extract::<Option<(f64, Option<Vec<String>>)>>()?;
        Ok(terms.map(|(seconds, variant_names)| TuningSettings {
            time_limit: Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX),
            variant_names,
        }))
    }

    /// Hands a report over, unless its call had no items.
    pub(crate) fn record_report(&self, status: Status, report: tuning::Report) -> PyResult<()> {
        if !report.trials().is_empty() {
            self.0.call_method1("keep", (status, Report(report)))?;
        }
        Ok(())
    }
}

/// [`tuning::Status`].
#[pyclass(frozen, get_all)]
#[derive(Clone)]
pub(crate) struct Status {
    class_name: String,
    options: Vec<String>,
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

#[pyclass(frozen)]
pub(crate) struct Report(tuning::Report);

#[pymethods]
impl Report {
    fn __str__(&self) -> String {
        self.0.to_string()
    }

    /// One for two inputs of the same call.
    fn combined(&self, other: &Self) -> Option<Self> {
        self.0.and(&other.0).map(Self)
    }

    fn planned(&self) -> Option<String> {
        self.0.planned().map(|trial| trial.name.clone())
    }

    fn winner(&self) -> Option<String> {
        self.0.winner().map(|trial| trial.name.clone())
    }

    /// The variants that can still win if there are further inputs.
    fn contenders(&self) -> Vec<String> {
        self.0.contenders().map(|trial| trial.name.clone()).collect()
    }

    /// None if that variant was not timed.
    fn microseconds(&self, variant: Option<&str>) -> Option<f64> {
        self.0.trials().iter().find(|trial| Some(&*trial.name) == variant)?.microseconds()
    }

    fn has_wrong_result(&self) -> bool {
        self.0.trials().iter().any(|trial| trial.outcome == Outcome::Wrong)
    }

    /// Whether a variant cannot win because it could not be timed at an end of the class.
    fn has_untimed_end(&self) -> bool {
        self.0.has_untimed_corner()
    }

    fn ran_out_of_time(&self) -> bool {
        self.0.trials().iter().any(|trial| trial.outcome == Outcome::NotReached)
    }
}
