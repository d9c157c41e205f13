//! Chooses which random calls a run times, and in which order.
//!
//! A run should [renew](super::unexpired) every model, since any kernel may have changed since it was last
//! timed. The run may be short, so it starts with the models that lack timings.

use super::Case;
use super::evidence::{Coverage, ENOUGH_TIMINGS, models_of};
use super::expiry::Renewal;
use super::random::{RandomCall, random_calls};
use cluster_topk_abi::plan::{Costs, Model};

/// The number of calls that use a model, from which the cheapest to time is chosen. With more candidates,
/// only small calls would be chosen.
const CANDIDATES: usize = 3;
/// A model is skipped if none of this many random calls uses it. With a low limit on keys, some have no
/// launch.
const MAX_DRAWS: usize = 2000;
/// Rough microseconds that timing a launch takes beside its runs, and that checking an item takes. They only
/// rank the candidates.
const EFFORT_OF_LAUNCH: f64 = 4000.0;
const EFFORT_OF_ITEM: f64 = 0.02;
/// A slow launch runs for its check, to warm up, and for its time.
const RUNS: f64 = 3.0;

/// Returns an endless sequence of random calls, each with at most `max_keys` keys.
///
/// Each call uses a model that the previous calls have not yet renewed. The timings of `earlier` runs do not
/// count towards renewal, and only decide which model comes first. Once all models are renewed, the random
/// calls are no longer filtered.
pub fn scheduled_calls(seed: u64, max_keys: usize, earlier: Coverage) -> impl Iterator<Item = RandomCall> {
    let mut draws = random_calls(seed, max_keys);
    let (mut run, mut wanted) = (Renewal::new(), Model::ALL.to_vec());
    std::iter::from_fn(move || {
        wanted.retain(|&model| !run.renews(model));
        wanted.sort_by_key(|&model| {
            let of_all_runs = earlier.timings(model) + run.timings(model);
            (of_all_runs.min(ENOUGH_TIMINGS), run.percent(model))
        });
        while let Some(model) = wanted.first() {
            let candidates = draws.by_ref().take(MAX_DRAWS).map(Candidate::of);
            let reaching = candidates.filter(|one| one.models.contains(model)).take(CANDIDATES);
            if let Some(best) = reaching.min_by_key(|one| one.effort_for_a_model(&wanted)) {
                best.cases.iter().for_each(|case| run.add(case));
                return Some(best.call);
            }
            wanted.remove(0);
        }
        draws.next()
    })
}

/// A call, and what an H200 would time of it.
struct Candidate {
    call: RandomCall,
    cases: Vec<Case>,
    /// Those of each launch.
    models: Vec<Model>,
}

impl Candidate {
    fn of(call: RandomCall) -> Self {
        let cases = Vec::from_iter(call.cases(Costs::H200).filter(Case::compares_launches));
        let models = cases.iter().flat_map(models_of).collect();
        Self { call, cases, models }
    }

    /// The microseconds that timing all its launches takes, for each of the `wanted` models that it reaches.
    fn effort_for_a_model(&self, wanted: &[Model]) -> u64 {
        let items = (self.call.shape.segments * self.call.shape.k) as f64;
        let times = self.cases.iter().flat_map(|case| &case.measured).map(|&(_, time)| time);
        let effort: f64 = times.map(|time| EFFORT_OF_LAUNCH + EFFORT_OF_ITEM * items + RUNS * time).sum();
        let served = wanted.iter().filter(|model| self.models.contains(model)).count();
        (effort / served as f64) as u64
    }
}
