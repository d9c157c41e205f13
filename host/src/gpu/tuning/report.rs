//! The results of tuning a request, and the rules that choose the winner.

use super::EntryScope;
use core::fmt;

/// To win, a launch must take less than this fraction of the time of the planner's choice.
const MAX_WINNING_TIME_RATIO: f64 = 0.97;
/// A launch counts as slower than the planner's choice only if the ratio of their times exceeds this value.
const NOISE_TOLERANCE: f64 = 1.01;

/// The result of tuning a request, with one trial for each candidate launch. It prints as a table.
#[derive(Clone, Debug, PartialEq)]
pub struct Report {
    /// The GPU, kernel build and class of calls that the winner applies to. It is `None` if the report must
    /// not be stored in a table, because the backend was forced or nothing was timed.
    pub(super) scope: Option<EntryScope>,
    /// The first trial is that of the planner's choice.
    pub(super) trials: Vec<Trial>,
    /// The names of the variants that were not tried because the time ran out. In a combined report, this
    /// excludes variants that have already lost on another input.
    pub(super) untried: Vec<String>,
    /// Whether a variant cannot win because it could not be timed at a
    /// [corner](super::CallClass::other_corners) of the class.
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

    /// Returns whether this launch took less than [`MAX_WINNING_TIME_RATIO`] of the time of the planner's
    /// choice in both rounds.
    fn beats(&self, planned_times: [f64; 2]) -> bool {
        self.round_times().is_some_and(|[first, second]| {
            first < MAX_WINNING_TIME_RATIO * planned_times[0]
                && second < MAX_WINNING_TIME_RATIO * planned_times[1]
        })
    }
}

impl Report {
    /// Returns all trials, starting with the planner's choice and then in order of estimated time. If tuning
    /// was resumed, the earlier winner comes second.
    ///
    /// The list is empty if the request selects no items, or if it uses the column kernel, which is not
    /// tuned.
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
    /// planner's choice gave a wrong result, it is the fastest launch with a correct result. Returns `None`
    /// if no launch gave a correct result.
    #[must_use]
    pub fn winner(&self) -> Option<&Trial> {
        let planned = self.planned()?;
        let Some(planned_times) = planned.round_times() else { return fastest_trial(self.contenders()) };
        fastest_trial(self.contenders().filter(|trial| trial.beats(planned_times))).or(Some(planned))
    }

    /// Returns the *contenders*: the launches that were timed, were not measurably slower than the planner's
    /// choice, and have no objection. If the request is tuned on further inputs, only these can still win.
    #[doc(hidden)]
    pub fn contenders(&self) -> impl Iterator<Item = &Trial> {
        self.trials.iter().filter(|trial| self.is_contender(trial))
    }

    /// Returns whether a launch cannot win because it could not be timed at one end of the class's ranges.
    #[doc(hidden)]
    #[must_use]
    pub const fn has_untimed_corner(&self) -> bool {
        self.has_untimed_corner
    }

    /// Returns whether `trial` is one of the [`contenders`](Self::contenders).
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
    /// Returns `None` if the two requests differ in their class or in the planner's choice, or if a report
    /// has no trials.
    #[must_use]
    pub fn and(&self, other: &Self) -> Option<Self> {
        if self.scope != other.scope || self.planned()?.name != other.planned()?.name {
            return None;
        }
        let only_in_other = other.trials.iter().filter(|trial| self.find_trial(&trial.name).is_none());
        let mut trials = Vec::new();
        for trial in self.trials.iter().chain(only_in_other) {
            let self_trial = self.find_trial(&trial.name);
            let other_trial = other.find_trial(&trial.name);
            let [self_outcome, other_outcome] = [self_trial, other_trial]
                .map(|trial| trial.map_or(&Outcome::NotReached, |trial| &trial.outcome));
            let objection = self_trial
                .and_then(|trial| self.objection_to(trial))
                .or_else(|| other.objection_to(other_trial?));
            trials.push(Trial { outcome: self_outcome.combine(other_outcome), objection, ..trial.clone() });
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

    /// Returns the reason why a trial of this report cannot win, however fast it is on other inputs. This is
    /// either the trial's own objection, or that it was slower than the planner's choice.
    fn objection_to(&self, trial: &Trial) -> Option<String> {
        if trial.objection.is_none() && self.is_slower_than_planned(trial) {
            return Some("slower on one input".into());
        }
        trial.objection.clone()
    }
}

impl Outcome {
    /// Combines the outcomes of one launch on two inputs. Two times give their geometric mean. Otherwise the
    /// worse outcome is kept: from worst to best, the order is `Wrong`, `Failed`, `NotReached` and `Timed`.
    fn combine(&self, other: &Self) -> Self {
        match (self, other) {
            (Self::Timed(self_times), Self::Timed(other_times)) => {
                Self::Timed([0, 1].map(|round| (self_times[round] * other_times[round]).sqrt()))
            }
            (Self::Timed(_), _) | (_, Self::Wrong) | (Self::NotReached, Self::Failed(_)) => other.clone(),
            _ => self.clone(),
        }
    }
}

/// Returns whether `time` exceeds the time of the planner's choice by more than the measurement noise.
pub(super) fn is_measurably_slower(time: f64, planned_time: f64) -> bool {
    time > planned_time * NOISE_TOLERANCE
}

fn fastest_trial<'t>(trials: impl Iterator<Item = &'t Trial>) -> Option<&'t Trial> {
    let timed = trials.filter_map(|trial| Some((trial, trial.microseconds()?)));
    timed.min_by(|(_, a), (_, b)| a.total_cmp(b)).map(|(trial, _)| trial)
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.trials.is_empty() {
            return f
                .write_str("nothing was timed, because the request has no items or uses the column kernel");
        }
        if let Some(EntryScope { device_name, class, .. }) = &self.scope {
            writeln!(f, "{device_name}: {class}")?;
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

    /// Builds a report from names and times, starting with the planner's choice. A time of NaN stands for a
    /// wrong result.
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
    fn launch_that_is_slower_on_one_input_cannot_win() {
        let full_rows = report(&[("planned", 10.0), ("uneven", 1.0), ("even", 8.0)]);
        let mixed_rows = report(&[("planned", 10.0), ("uneven", 11.0), ("even", 10.0)]);
        for combined in [full_rows.and(&mixed_rows), mixed_rows.and(&full_rows)] {
            assert_eq!(combined.unwrap().winner().unwrap().name, "even");
        }
    }

    #[test]
    fn fastest_correct_launch_wins_if_the_planned_one_is_wrong() {
        let some_correct = report(&[("planned", f64::NAN), ("slow", 20.0), ("fast", 15.0)]);
        assert_eq!(some_correct.winner().unwrap().name, "fast");
        let none_correct = report(&[("planned", f64::NAN)]);
        assert_eq!(none_correct.winner(), None);
        assert!(none_correct.to_string().ends_with("WRONG RESULT, dropped  planned"));
    }
}
