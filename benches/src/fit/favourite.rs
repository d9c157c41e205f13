//! *Favourites*: launches that the fit tries to make the planner choose. If a rival's estimate beats a
//! favourite's, that counts as an error.
//!
//! * In a contest, the fastest launch is the favourite.
//! * A timed launch is also the favourite against untimed rivals, unless their estimates are clearly better.
//! * For a call without measured timings, the favourite is the *incumbent*: the choice of an earlier planner.
//!   Modelled times are too uncertain to overrule it by a narrow margin.
//!
//! Each coefficient affects many calls, so fitting the incumbents could undo what the contests have decided.
//! They are therefore fitted last, while the contests' choices are held in place with a high weight.

use super::evidence::contests;
use super::numbers::{error_of, parameters_of};
use super::{Case, Kind, Source};
use cluster_topk_abi::plan::{Costs, Estimate, Variant, with_width_penalty};
use cluster_topk_least_squares::{Error, Slopes};

/// The weight of an incumbent's defeat, relative to the error of a measured time.
const INCUMBENT_WEIGHT: f64 = 0.6;
/// The weight of an incumbent's defeat in an indexer's call, because the published times depend on those
/// launches.
const INDEXER_WEIGHT: f64 = 1.2;
/// The weight of a timed launch's defeat by an untimed one.
const TIMED_WEIGHT: f64 = 2.0;
/// The weight of the defeat of a launch that was measured to be the fastest.
const FASTEST_WEIGHT: f64 = 2.0;
/// The weight of a contest's choice while the incumbents are fitted. It must outweigh many incumbents.
const DECIDED_WEIGHT: f64 = 10.0;
/// A rival that took at most this many times as long as the favourite counts as equally good.
const AS_GOOD: f64 = 1.04;
/// A favourite should win by this factor, so that it still wins after the coefficients are rounded.
const LEAD: f64 = 1.02;
/// A favourite is dropped if a rival's estimate beats it by this factor.
const BEYOND_DOUBT: f64 = 1.6;
/// The factor by which an untimed rival's estimate must beat a timed launch's. Most estimates of timed calls
/// are more accurate than that.
const CLEARLY_AHEAD: f64 = 1.12;
/// The maximum number of rivals that a favourite is compared with.
const RIVALS: usize = 8;

/// A launch that should have a lower estimate than its `rivals`.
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
    /// Returns a favourite for the fastest launch of each contest.
    pub(super) fn for_contests(cases: &[&Case], costs: &Costs) -> Vec<Self> {
        contests(cases)
            .into_iter()
            .filter_map(|case| Self::new(&case, case.fastest(), FASTEST_WEIGHT, costs))
            .collect()
    }

    /// Returns a favourite for the launch that `costs` chooses in each contest, against the rivals that were
    /// measured to be slower.
    pub(super) fn decided_by(cases: &[&Case], costs: &Costs) -> Vec<Self> {
        let of_case = |case: Case| {
            let chosen = case.chosen(costs)?;
            Self::new(&case, (chosen, case.time_of(chosen)?), DECIDED_WEIGHT, costs)
        };
        contests(cases).into_iter().filter_map(of_case).collect()
    }

    /// Returns a favourite for the fastest timed launch of each call, against the untimed rivals whose
    /// estimates under `costs` come close to it.
    pub(super) fn for_timed(cases: &[&Case], costs: &Costs) -> Vec<Self> {
        let of_case = |case: &&Case| {
            let rivals = Vec::from_iter(case.rivals());
            let timed = rivals.iter().filter_map(|&launch| Some((case.time_of(launch.0)?, launch)));
            let (_, own) = timed.min_by(|one, other| one.0.total_cmp(&other.0))?;
            let is_untimed =
                |(variant, estimate): &Launch| case.time_of(*variant).is_none() && *estimate != own.1;
            let is_near = |rival: &Launch| cost(rival, costs) < CLEARLY_AHEAD * cost(&own, costs);
            let near = Vec::from_iter(rivals.into_iter().filter(is_untimed).filter(is_near));
            let can_win = near.iter().all(|rival| cost(&own, costs) < CLEARLY_AHEAD * cost(rival, costs));
            (can_win && !near.is_empty()).then_some(Self { own, rivals: near, weight: TIMED_WEIGHT })
        };
        // With lengths, one launch serves two cases, and the fastest of either need not be the best.
        cases
            .iter()
            .filter(|case| case.source == Source::Gpu && !case.problem.has_device_lengths)
            .filter_map(of_case)
            .collect()
    }

    /// Returns a favourite for each incumbent in `cases`.
    pub(super) fn for_incumbents(cases: &[&Case], costs: &Costs) -> Vec<Self> {
        let of_case = |case: &&Case| {
            let weight = if case.kind() == Kind::Indexer { INDEXER_WEIGHT } else { INCUMBENT_WEIGHT };
            Self::new(case, case.fastest(), weight, costs)
        };
        cases.iter().filter(|case| case.source == Source::Incumbent).filter_map(of_case).collect()
    }

    /// Creates a favourite, unless it has no worse rival, or loses by [`BEYOND_DOUBT`] under `costs`.
    fn new(case: &Case, (favourite, least): (Variant, f64), weight: f64, costs: &Costs) -> Option<Self> {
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

    /// Returns the fit's error for this favourite, or `None` if it beats all its rivals by [`LEAD`].
    pub(super) fn error(&self, costs: &mut Costs, effects: &[f64], slopes: Slopes) -> Option<Error> {
        let rival = self.rivals.iter().min_by_key(|rival| cost(rival, costs) as u64)?;
        let ratio = |costs: &Costs| LEAD * cost(&self.own, costs) / cost(rival, costs);
        let excess = Some(ratio(costs) - 1.0).filter(|&excess| excess > 0.0)?;
        let places =
            if slopes == Slopes::Wanted { parameters_of(&[&self.own.1, &rival.1]) } else { Vec::new() };
        // A launch wins or not, so narrow defeats count for more than their squares.
        let weight = self.weight / (excess + 0.05).sqrt().sqrt();
        Some(error_of(ratio, weight, costs, &places, effects))
    }
}
