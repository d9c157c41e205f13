//! Launches that are to win. A rival's estimate that beats such a *favourite* counts as an error of the fit.
//!
//! Where a GPU has timed the rivals, the fastest is the favourite. A timed launch is also a favourite against
//! untimed rivals, which take its call only if their estimates are clearly better. Where no GPU has timed a call,
//! the favourite is the *incumbent*: the choice of an earlier planner. Modelled times are too uncertain to overrule
//! it narrowly.
//!
//! Incumbents come last, and must not undo what the contests have decided by then. They could, since a
//! coefficient serves many calls.

use super::evidence::contests;
use super::numbers::{error_of, places_of};
use super::{Case, Kind, Source};
use cluster_topk_abi::plan::{Costs, Estimate, Variant, with_width_penalty};
use cluster_topk_least_squares::{Error, Slopes};

/// What the defeat of an incumbent weighs beside the error of a measured time.
const OF_INCUMBENT: f64 = 0.6;
/// Likewise if it serves an indexer, whose published times rest on its launches.
const OF_INDEXER: f64 = 1.2;
/// Likewise if a timed launch loses to an untimed one.
const OF_TIMED: f64 = 2.0;
/// Likewise that of a launch which was measured to be the fastest.
const OF_FASTEST: f64 = 2.0;
/// Likewise that of a contest's choice before the incumbents count, which many of these must not outweigh.
const OF_DECIDED: f64 = 10.0;
/// A rival that took at most so many times as long is as good.
const AS_GOOD: f64 = 1.04;
/// A favourite is to be so far ahead that rounding the coefficients keeps it there.
const LEAD: f64 = 1.02;
/// A rival that the timings put so far ahead of an incumbent is faster beyond doubt.
const BEYOND_DOUBT: f64 = 1.6;
/// The same for an untimed rival of a timed launch. Estimates of timed calls are mostly off by less.
const CLEARLY_AHEAD: f64 = 1.12;
/// The fastest rivals that are watched.
const RIVALS: usize = 8;

pub(super) struct Favourite {
    own: Launch,
    rivals: Vec<Launch>,
    weight: f64,
}

type Launch = (Variant, Estimate);

/// What the planner compares, in nanoseconds.
fn cost((variant, estimate): &Launch, costs: &Costs) -> f64 {
    const WHOLE: u64 = 1000;
    estimate.nanoseconds(costs) * with_width_penalty(WHOLE, variant.width) as f64 / WHOLE as f64
}

impl Favourite {
    /// The fastest launch of each contest.
    pub(super) fn of_contests(cases: &[&Case], costs: &Costs) -> Vec<Self> {
        contests(cases)
            .into_iter()
            .filter_map(|case| Self::of(&case, case.fastest(), OF_FASTEST, costs))
            .collect()
    }

    /// The launch that these `costs` choose in each contest, against those that were measured to be slower.
    pub(super) fn decided_by(cases: &[&Case], costs: &Costs) -> Vec<Self> {
        let of_case = |case: Case| {
            let chosen = case.chosen(costs)?;
            Self::of(&case, (chosen, case.time_of(chosen)?), OF_DECIDED, costs)
        };
        contests(cases).into_iter().filter_map(of_case).collect()
    }

    /// The fastest timed launch of each call, against the untimed rivals that come near it under these `costs`.
    pub(super) fn of_timed(cases: &[&Case], costs: &Costs) -> Vec<Self> {
        let of_case = |case: &&Case| {
            let rivals = Vec::from_iter(case.rivals());
            let timed = rivals.iter().filter_map(|&launch| Some((case.time_of(launch.0)?, launch)));
            let (_, own) = timed.min_by(|one, other| one.0.total_cmp(&other.0))?;
            let is_untimed =
                |(variant, estimate): &Launch| case.time_of(*variant).is_none() && *estimate != own.1;
            let is_near = |rival: &Launch| cost(rival, costs) < CLEARLY_AHEAD * cost(&own, costs);
            let near = Vec::from_iter(rivals.into_iter().filter(is_untimed).filter(is_near));
            let can_win = near.iter().all(|rival| cost(&own, costs) < CLEARLY_AHEAD * cost(rival, costs));
            (can_win && !near.is_empty()).then_some(Self { own, rivals: near, weight: OF_TIMED })
        };
        // With lengths, one launch serves two cases, and the fastest of either need not be the best.
        cases
            .iter()
            .filter(|case| case.source == Source::Gpu && !case.demand.has_device_lengths)
            .filter_map(of_case)
            .collect()
    }

    /// The incumbents among the cases.
    pub(super) fn of_incumbents(cases: &[&Case], costs: &Costs) -> Vec<Self> {
        let of_case = |case: &&Case| {
            let weight = if case.kind() == Kind::Indexer { OF_INDEXER } else { OF_INCUMBENT };
            Self::of(case, case.fastest(), weight, costs)
        };
        cases.iter().filter(|case| case.source == Source::Incumbent).filter_map(of_case).collect()
    }

    /// None if it has lost beyond doubt under these `costs`.
    fn of(case: &Case, (favourite, least): (Variant, f64), weight: f64, costs: &Costs) -> Option<Self> {
        let is_worse = |rival: Variant| {
            case.source == Source::Incumbent || case.time_of(rival).is_some_and(|time| time > AS_GOOD * least)
        };
        let mut rivals = Vec::from_iter(case.rivals());
        let &own = rivals.iter().find(|&&(variant, _)| variant == favourite)?;
        // Two forms may have the same launch.
        rivals.retain(|&(variant, rival)| rival != own.1 && is_worse(variant));
        rivals.sort_by_cached_key(|(_, rival)| rival.whole_nanoseconds(costs));
        rivals.truncate(RIVALS);
        let can_win = cost(&own, costs) < BEYOND_DOUBT * cost(rivals.first()?, costs);
        can_win.then_some(Self { own, rivals, weight })
    }

    /// None while it is ahead.
    pub(super) fn error(&self, costs: &mut Costs, effects: &[f64], slopes: Slopes) -> Option<Error> {
        let rival = self.rivals.iter().min_by_key(|rival| cost(rival, costs) as u64)?;
        let ratio = |costs: &Costs| LEAD * cost(&self.own, costs) / cost(rival, costs);
        let excess = Some(ratio(costs) - 1.0).filter(|&excess| excess > 0.0)?;
        let places = if slopes == Slopes::Wanted { places_of(&[&self.own.1, &rival.1]) } else { Vec::new() };
        // A launch wins or not, so narrow defeats count for more than their squares.
        let weight = self.weight / (excess + 0.05).sqrt().sqrt();
        Some(error_of(ratio, weight, costs, &places, effects))
    }
}
