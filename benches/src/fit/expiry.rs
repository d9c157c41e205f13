//! Decides which measured timings have expired. Kernels change, so timings from later commits replace older
//! ones.

use super::evidence::{Coverage, ENOUGH_TIMINGS, models_of};
use super::{Case, Source};
use crate::results::{self, Row};
use cluster_topk_abi::plan::Model;
use std::collections::HashMap;
use std::slice;

/// The number of different calls from which a model needs new timings before its older ones expire. One call
/// can give a model a dozen timings, but a few calls say little about other shapes.
pub const ENOUGH_CALLS: usize = 30;

/// Parses a file like `fit/h200.csv`, which lists its commits oldest first, and returns its cases without the
/// expired rows.
///
/// A model is *renewed* once later commits have [enough timings](Coverage::lacks) of it, from
/// [`ENOUGH_CALLS`] calls. A row expires only when all models of its launch are renewed. Otherwise, renewing
/// a common selection kernel could discard the only timings of a rare sort that follows it. A call that has
/// lost the timings of some launches becomes a [`Source::Remnant`].
///
/// # Errors
///
/// Fails if `file` is not a CSV file of result rows.
pub fn unexpired(file: &str) -> Result<Vec<Case>, csv::Error> {
    let (mut later, mut expired) = (Renewal::new(), Vec::new());
    let mut commits = by_commit(file)?;
    for (_, rows) in commits.iter_mut().rev() {
        expired.extend(rows.extract_if(.., |row| later.replaces(row)));
        Case::from_rows(rows).iter().for_each(|case| later.add(case));
    }
    let call = |case: &Case| (case.lengths, case.options, case.problem);
    let expired =
        HashMap::<_, _>::from_iter(Case::from_rows(&expired).into_iter().map(|case| (call(&case), case)));
    let mut cases = Case::from_rows(&Vec::from_iter(commits.into_iter().flat_map(|(_, rows)| rows)));
    for case in &mut cases {
        let gone = expired.get(&call(case)).map_or(&[][..], |old| &old.measured);
        if gone.iter().any(|&(variant, _)| case.time_of(variant).is_none()) {
            case.source = Source::Remnant;
        }
    }
    Ok(cases)
}

/// Returns the commits in a file like `fit/h200.csv`, each with the models whose oldest unexpired timings
/// come from that commit. If a model's kernels have changed since then, it needs a new run.
///
/// # Errors
///
/// Fails if `file` is not a CSV file of result rows.
pub fn oldest_commits(file: &str) -> Result<Vec<(&str, Vec<Model>)>, csv::Error> {
    let (mut later, mut oldest) = (Renewal::new(), [None; Model::ALL.len()]);
    let commits = by_commit(file)?;
    for (commit, rows) in commits.iter().rev() {
        let cases = Case::from_rows(rows);
        for model in cases.iter().flat_map(models_of).filter(|&model| !later.renews(model)) {
            oldest[model as usize] = Some(commit);
        }
        cases.iter().for_each(|case| later.add(case));
    }
    let with_models = |commit| {
        let models = Model::ALL.iter().copied().filter(|&model| oldest[model as usize] == Some(commit));
        Vec::from_iter(models)
    };
    let all = commits.iter().map(|(commit, _)| (commit.trim(), with_models(commit)));
    Ok(all.filter(|(_, models)| !models.is_empty()).collect())
}

/// Counts newer timings, to decide which models they [renew](unexpired).
pub(super) struct Renewal {
    coverage: Coverage,
    /// For each model, the number of calls that its timings come from.
    calls: [usize; Model::ALL.len()],
}

impl Renewal {
    pub(super) fn new() -> Self {
        Self { coverage: Coverage::from_cases([]), calls: [0; Model::ALL.len()] }
    }

    pub(super) fn add(&mut self, case: &Case) {
        if case.compares_launches() {
            self.coverage.add(case);
            let models = Vec::from_iter(models_of(case));
            for &model in Model::ALL {
                self.calls[model as usize] += usize::from(models.contains(&model));
            }
        }
    }

    pub(super) const fn timings(&self, model: Model) -> usize {
        self.coverage.timings(model)
    }

    /// Returns a model's progress towards renewal: the lower of its percentages of the needed timings and
    /// calls.
    pub(super) fn percent(&self, model: Model) -> usize {
        (100 * self.timings(model) / ENOUGH_TIMINGS).min(100 * self.calls[model as usize] / ENOUGH_CALLS)
    }

    pub(super) fn renews(&self, model: Model) -> bool {
        self.percent(model) >= 100
    }

    fn replaces(&self, row: &Row) -> bool {
        let estimate =
            Case::from_rows(slice::from_ref(row)).first().and_then(|case| case.estimate(case.fastest().0));
        estimate.is_some_and(|estimate| estimate.models().all(|model| self.renews(model)))
    }
}

/// Each commit with the rows below its comments, in the order in which the file first names them.
fn by_commit(file: &str) -> Result<Vec<(&str, Vec<Row>)>, csv::Error> {
    let mut sections = file.split("\n# commit:");
    let columns = sections.next().unwrap_or_default();
    let mut commits: Vec<(&str, Vec<Row>)> = Vec::new();
    for section in sections {
        let (commit, rows) = section.split_once('\n').unwrap_or((section, ""));
        let rows = results::read(format!("{columns}\n{rows}\n").as_bytes())?;
        match commits.iter_mut().find(|(known, _)| *known == commit) {
            Some((_, earlier)) => earlier.extend(rows),
            None => commits.push((commit, rows)),
        }
    }
    Ok(commits)
}
