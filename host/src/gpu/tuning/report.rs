//! What the tuner has found.

use super::Scope;
use core::fmt;

/// The share of the planner's time that a winner may take at most.
const MARGIN: f64 = 0.97;

/// The launches that can serve a request, and what became of each. It is printed as a table.
#[derive(Clone, Debug, PartialEq)]
pub struct Report {
    /// None if the winner is not one for the whole class.
    pub(in crate::gpu) scope: Option<Scope>,
    pub(in crate::gpu) trials: Vec<Trial>,
}

/// One launch of a [`Report`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Trial {
    /// Its name, such as `serving-cluster-t512-w4`.
    pub name: String,
    /// What the planner expects, in microseconds.
    pub estimate: f64,
    /// What was found.
    pub outcome: Outcome,
}

/// What became of a [`Trial`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Outcome {
    /// Its result is right. These are the microseconds of a call, in two rounds.
    Timed([f64; 2]),
    /// Its result differs from that of the planner's choice. One of the two kernels has a fault, unless the
    /// keys changed meanwhile.
    Wrong,
    /// The driver could not compile it, or had no memory for its workspace.
    Failed(String),
    /// The time limit came first.
    NotReached,
}

impl Trial {
    /// The mean of its two times, if it has them.
    #[must_use]
    pub fn microseconds(&self) -> Option<f64> {
        self.rounds().map(|[first, second]| first.midpoint(second))
    }

    const fn rounds(&self) -> Option<[f64; 2]> {
        if let Outcome::Timed(rounds) = self.outcome { Some(rounds) } else { None }
    }
}

impl Report {
    /// The planner's choice first, then the others in the order of their estimates. None for a request
    /// without items.
    #[must_use]
    pub fn trials(&self) -> &[Trial] {
        &self.trials
    }

    /// The planner's choice.
    #[must_use]
    pub fn planned(&self) -> Option<&Trial> {
        self.trials.first()
    }

    /// The fastest of the launches that took 3 % less time than the planner's choice in both rounds. If there
    /// is none, the planner's choice.
    #[must_use]
    pub fn winner(&self) -> Option<&Trial> {
        let planned = self.planned()?;
        let [first, second] = planned.rounds()?;
        let timed = self.trials.iter().filter_map(|trial| Some((trial, trial.rounds()?)));
        let faster = timed.filter(|&(_, [one, other])| one < MARGIN * first && other < MARGIN * second);
        let fastest =
            faster.min_by(|(_, one), (_, other)| (one[0] + one[1]).total_cmp(&(other[0] + other[1])));
        Some(fastest.map_or(planned, |(trial, _)| trial))
    }

    /// One report for two inputs of the same request, such as full rows and mixed lengths. Its times are the
    /// geometric means of theirs, and a launch has one only if it has both. None if the requests differ
    /// in their class or in the planner's choice.
    #[must_use]
    pub fn and(&self, other: &Self) -> Option<Self> {
        (self.scope == other.scope && self.planned()?.name == other.planned()?.name).then_some(())?;
        let both = |trial: &Trial| {
            let there = other
                .trials
                .iter()
                .find(|same| same.name == trial.name)
                .map_or(&Outcome::NotReached, |same| &same.outcome);
            let outcome = match (&trial.outcome, there) {
                (Outcome::Timed(these), Outcome::Timed(those)) => {
                    Outcome::Timed([0, 1].map(|round| (these[round] * those[round]).sqrt()))
                }
                (Outcome::Timed(_), outcome) | (_, outcome @ Outcome::Wrong) | (outcome, _) => {
                    outcome.clone()
                }
            };
            Trial { outcome, ..trial.clone() }
        };
        Some(Self { scope: self.scope.clone(), trials: self.trials.iter().map(both).collect() })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(winner) = self.winner() else {
            return f.write_str("the request has no items, so nothing was timed");
        };
        if let Some(Scope { gpu, class, .. }) = &self.scope {
            writeln!(f, "{gpu}: {class}")?;
        }
        write!(f, "{:<42} {:>11} {:>11}", "launch", "estimate/µs", "time/µs")?;
        for (nth, trial @ Trial { name, estimate, outcome }) in self.trials.iter().enumerate() {
            write!(f, "\n{name:<42} {estimate:>11.1} ")?;
            match outcome {
                Outcome::Timed([first, second]) => write!(f, "{:>11.2}", first.midpoint(*second)),
                Outcome::Wrong => f.write_str("WRONG RESULT, dropped"),
                Outcome::Failed(reason) => write!(f, "failed: {reason}"),
                Outcome::NotReached => f.write_str("not reached"),
            }?;
            f.write_str(if nth == 0 { "  planned" } else { "" })?;
            f.write_str(if trial == winner { "  winner" } else { "" })?;
        }
        Ok(())
    }
}
