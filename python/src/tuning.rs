//! The table that the GPU engines follow, and the tuner of a thread. `_tuning.py` has the rest.

use crate::argument::Object;
use crate::engine;
use crate::error::without_panic;
use cluster_topk::tuning::{self, Outcome, Table, TableError};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use std::cell::RefCell;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{env, io};

/// Locked only under the GIL, as the engines are.
static TABLE: Mutex<Option<Arc<Table>>> = Mutex::new(None);

thread_local! {
    /// Not one for the process, since the tuner needs the GPU for itself.
    static TUNER: RefCell<Option<Py<PyAny>>> = const { RefCell::new(None) };
}

/// The variable is read when a GPU is first used, so that it cannot fail an import.
pub(crate) fn table(_: Python<'_>) -> PyResult<Arc<Table>> {
    let mut kept = TABLE.lock().unwrap_or_else(PoisonError::into_inner);
    let table = match (&*kept, env::var_os("CLUSTER_TOPK_TUNING")) {
        (Some(table), _) => return Ok(table.clone()),
        (None, Some(path)) if !path.is_empty() => {
            Table::load(path).map_err(|error| raised("CLUSTER_TOPK_TUNING: ", &error))?
        }
        _ => Table::new(),
    };
    Ok(kept.insert(table.into()).clone())
}

fn raised(origin: &str, error: &TableError) -> PyErr {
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
    without_panic(|| {
        let mut new = Table::new();
        if let Some(Report(report)) = report {
            new.insert(report);
        }
        let all = py.detach(|| new.save(&path).and_then(|()| Table::load(&path)));
        let all = all.map_err(|error| raised("", &error))?;
        engine::retune(py, &all);
        *TABLE.lock().unwrap_or_else(PoisonError::into_inner) = Some(all.into());
        Ok(())
    })
}

/// Gives this thread a tuner or none, and returns the one that it had.
#[pyfunction]
pub(crate) fn set_tuner(tuner: Option<Py<PyAny>>) -> Option<Py<PyAny>> {
    TUNER.replace(tuner)
}

/// `Tuner` of `_tuning.py`.
pub(crate) struct Tuner<'py>(Object<'py>);

/// How a call is tuned.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Terms {
    pub(crate) limit: Duration,
    /// Even if its class has an entry.
    pub(crate) again: bool,
}

impl<'py> Tuner<'py> {
    pub(crate) fn of_thread(py: Python<'py>) -> Option<Self> {
        TUNER.with_borrow(|tuner| Some(Self(tuner.as_ref()?.bind(py).clone())))
    }

    pub(crate) fn terms(&self) -> PyResult<Terms> {
        let limit = Duration::try_from_secs_f64(self.0.getattr("seconds")?.extract()?);
        Ok(Terms { limit: limit.unwrap_or(Duration::MAX), again: self.0.getattr("again")?.extract()? })
    }

    /// Hands a report over, unless its call had no items.
    pub(crate) fn keep(&self, report: tuning::Report) -> PyResult<()> {
        if report.winner().is_some() {
            self.0.call_method1("keep", (Report(report),))?;
        }
        Ok(())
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

    fn winner(&self) -> Option<String> {
        self.0.winner().map(|trial| trial.name.clone())
    }

    /// The microseconds of the launches that were timed, the planner's choice first.
    fn times(&self) -> Vec<(String, f64)> {
        self.0.trials().iter().filter_map(|trial| Some((trial.name.clone(), trial.microseconds()?))).collect()
    }

    fn has_wrong_result(&self) -> bool {
        self.0.trials().iter().any(|trial| trial.outcome == Outcome::Wrong)
    }
}
