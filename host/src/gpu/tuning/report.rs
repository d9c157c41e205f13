//! What the tuner has found.

use super::EntryScope;
use core::fmt;

/// The share of the planner's time that a winner may take at most.
const MAX_WINNING_TIME_RATIO: f64 = 0.97;
/// Up to this multiple of the planner's time a launch counts as no slower.
const NOISE_TOLERANCE: f64 = 1.01;

/// The result of tuning a request, with one trial for each candidate launch. It prints as a table.
#[derive(Clone, Debug, PartialEq)]
pub struct Report {
    /// None if the winner is not one for the whole class.
    pub(super) scope: Option<EntryScope>,
    pub(super) trials: Vec<Trial>,
    /// The names of the variants that the time limit has kept out, and that have lost on no input.
    pub(super) untried: Vec<String>,
    pub(super) has_untimed_corner: bool,
}

/// The result for one candidate launch in a [`Report`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Trial {
    /// The name of the launch, such as `serving-cluster-t512-w4`.
    pub name: String,
    /// The planner's estimate of the time, in microseconds.
    pub estimate: f64,
    /// The measured times, or the reason why there are none.
    pub outcome: Outcome,
    /// The reason why this launch cannot win regardless of its time, if there is one. Usually it was slower
    /// than the planner's choice at one end of the class's ranges.
    pub objection: Option<String>,
}

/// The outcome of a [`Trial`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Outcome {
    /// The launch gave a correct result. The values are the time per call in each of two rounds, in
    /// microseconds.
    Timed([f64; 2]),
    /// The launch did not return a valid top-k. This is a bug in the kernel, unless the inputs changed during
    /// tuning.
    Wrong,
    /// The driver could not compile the kernel, or could not allocate its workspace.
    Failed(String),
    /// The time limit expired before the launch was tried.
    NotReached,
}

impl Trial {
    /// Returns the mean time of the two rounds, or `None` if the launch was not timed.
    #[must_use]
    pub fn microseconds(&self) -> Option<f64> {
        self.round_times().map(|[first, second]| first.midpoint(second))
    }

    const fn round_times(&self) -> Option<[f64; 2]> {
        if let Outcome::Timed(rounds) = self.outcome { Some(rounds) } else { None }
    }

    /// Whether it was faster by the margin in both rounds.
    fn beats(&self, planned: [f64; 2]) -> bool {
        self.round_times().is_some_and(|[first, second]| {
            first < MAX_WINNING_TIME_RATIO * planned[0] && second < MAX_WINNING_TIME_RATIO * planned[1]
        })
    }
}

impl Report {
    /// Returns all trials, starting with the planner's choice and then in order of estimated time.
    ///
    /// The list is empty if the request selects no items.
    #[must_use]
    pub fn trials(&self) -> &[Trial] {
        &self.trials
    }

    /// Returns the trial of the launch that the planner would choose.
    #[must_use]
    pub fn planned(&self) -> Option<&Trial> {
        self.trials.first()
    }

    /// Returns the launch that should be used.
    ///
    /// This is the fastest launch that beat the planner's choice by at least 3% in both rounds and has no
    /// [objection](Trial::objection). If there is no such launch, it is the planner's choice. If the
    /// planner's choice gave a wrong result, it is the fastest launch with a correct result.
    #[must_use]
    pub fn winner(&self) -> Option<&Trial> {
        let planned = self.planned()?;
        let Some(to_beat) = planned.round_times() else { return fastest_trial(self.contenders()) };
        fastest_trial(self.contenders().filter(|trial| trial.beats(to_beat))).or(Some(planned))
    }

    /// The launches that have a time, and have been slower than the planner's choice nowhere. On further
    /// inputs only they can win.
    #[doc(hidden)]
    pub fn contenders(&self) -> impl Iterator<Item = &Trial> {
        self.trials.iter().filter(|trial| self.is_contender(trial))
    }

    /// Whether a launch cannot win because it could not be timed at an end of the class.
    #[doc(hidden)]
    #[must_use]
    pub const fn has_untimed_corner(&self) -> bool {
        self.has_untimed_corner
    }

    pub(super) fn is_contender(&self, trial: &Trial) -> bool {
        trial.round_times().is_some() && self.objection_to(trial).is_none()
    }

    fn is_slower_than_planned(&self, trial: &Trial) -> bool {
        match (trial.microseconds(), self.planned().and_then(Trial::microseconds)) {
            (Some(time), Some(planned)) => is_measurably_slower(time, planned),
            _ => false,
        }
    }

    /// Combines the reports for two inputs to the same request, such as full rows and rows of mixed lengths.
    ///
    /// The combined times are geometric means, and a launch only has a time if it was timed on both inputs. A
    /// launch cannot win if it was slower than the planner's choice, gave a wrong result, or failed on either
    /// input, even if it was not tried on the other input.
    ///
    /// Returns `None` if the two requests differ in their class or in the planner's choice.
    #[must_use]
    pub fn and(&self, other: &Self) -> Option<Self> {
        if self.scope != other.scope || self.planned()?.name != other.planned()?.name {
            return None;
        }
        let only_there = other.trials.iter().filter(|trial| self.find_trial(&trial.name).is_none());
        let mut trials = Vec::new();
        for trial in self.trials.iter().chain(only_there) {
            let [here, there] = [self, other].map(|report| report.find_trial(&trial.name));
            let [of_here, of_there] =
                [here, there].map(|one| one.map_or(&Outcome::NotReached, |one| &one.outcome));
            let objection =
                here.and_then(|here| self.objection_to(here)).or_else(|| other.objection_to(there?));
            trials.push(Trial { outcome: of_here.combine(of_there), objection, ..trial.clone() });
        }
        let is_untried = |trial: &&Trial| {
            let ran_out_of_time = self.untried.contains(&trial.name) || other.untried.contains(&trial.name);
            ran_out_of_time && trial.outcome == Outcome::NotReached && trial.objection.is_none()
        };
        let untried = trials.iter().filter(is_untried).map(|trial| trial.name.clone()).collect();
        let has_untimed_corner = self.has_untimed_corner || other.has_untimed_corner;
        Some(Self { scope: self.scope.clone(), trials, untried, has_untimed_corner })
    }

    fn find_trial(&self, name: &str) -> Option<&Trial> {
        self.trials.iter().find(|trial| trial.name == name)
    }

    /// What speaks against one of its trials, whatever another input shows.
    fn objection_to(&self, trial: &Trial) -> Option<String> {
        if trial.objection.is_none() && self.is_slower_than_planned(trial) {
            return Some("slower on one input".into());
        }
        trial.objection.clone()
    }
}

impl Outcome {
    /// That of two inputs together.
    fn combine(&self, other: &Self) -> Self {
        match (self, other) {
            (Self::Timed(these), Self::Timed(those)) => {
                Self::Timed([0, 1].map(|round| (these[round] * those[round]).sqrt()))
            }
            (Self::Timed(_), _) | (_, Self::Wrong) | (Self::NotReached, Self::Failed(_)) => other.clone(),
            _ => self.clone(),
        }
    }
}

/// Whether a time exceeds that of the planner's choice by more than the noise.
pub(super) fn is_measurably_slower(time: f64, planned: f64) -> bool {
    time > planned * NOISE_TOLERANCE
}

fn fastest_trial<'t>(trials: impl Iterator<Item = &'t Trial>) -> Option<&'t Trial> {
    let timed = trials.filter_map(|trial| Some((trial, trial.microseconds()?)));
    timed.min_by(|(_, one), (_, other)| one.total_cmp(other)).map(|(trial, _)| trial)
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.trials.is_empty() {
            return f.write_str("the request has no items, so nothing was timed");
        }
        if let Some(EntryScope { device_name: gpu, class, .. }) = &self.scope {
            writeln!(f, "{gpu}: {class}")?;
        }
        write!(f, "{:<42} {:>11} {:>11}", "launch", "estimate/µs", "time/µs")?;
        let winner = self.winner();
        for trial in &self.trials {
            write!(f, "\n{:<42} {:>11.1} ", trial.name, trial.estimate)?;
            match &trial.outcome {
                Outcome::Timed([first, second]) => write!(f, "{:>11.2}", first.midpoint(*second)),
                Outcome::Wrong => f.write_str("WRONG RESULT, dropped"),
                Outcome::Failed(reason) => write!(f, "failed: {reason}"),
                Outcome::NotReached => f.write_str("not reached"),
            }?;
            if Some(trial) == self.planned() {
                f.write_str("  planned")?;
            }
            if Some(trial) == winner {
                f.write_str("  winner")?;
            }
            if let Some(objection) = &trial.objection {
                write!(f, "  {objection}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first is the planner's choice. A time of NaN stands for a wrong result.
    fn report(times: &[(&str, f64)]) -> Report {
        let trial = |&(name, time): &(&str, f64)| Trial {
            name: name.into(),
            estimate: 0.0,
            outcome: if time.is_nan() { Outcome::Wrong } else { Outcome::Timed([time; 2]) },
            objection: None,
        };
        Report {
            scope: None,
            trials: times.iter().map(trial).collect(),
            untried: Vec::new(),
            has_untimed_corner: false,
        }
    }

    #[test]
    fn a_winner_loses_on_no_input() {
        let full = report(&[("planned", 10.0), ("uneven", 1.0), ("even", 8.0)]);
        let mixed = report(&[("planned", 10.0), ("uneven", 11.0), ("even", 10.0)]);
        for both in [full.and(&mixed), mixed.and(&full)] {
            assert_eq!(both.unwrap().winner().unwrap().name, "even");
        }
    }

    #[test]
    fn a_right_launch_replaces_a_wrong_choice_of_the_planner() {
        let some_right = report(&[("planned", f64::NAN), ("slow", 20.0), ("fast", 15.0)]);
        assert_eq!(some_right.winner().unwrap().name, "fast");
        let none_right = report(&[("planned", f64::NAN)]);
        assert_eq!(none_right.winner(), None);
        assert!(none_right.to_string().ends_with("WRONG RESULT, dropped  planned"));
    }
}
