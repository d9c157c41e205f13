//! The launch of a call: the table's or the planner's. The latest are kept, since pricing every candidate takes longer than all else that a call
//! does on the host.

use crate::gpu::tuning::Tuned;
use cluster_topk_abi::plan::{Candidate, Choice, Demand, NoPlan, Planner};
use cluster_topk_abi::selector::BackendOverride;
use std::cell::RefCell;

/// A call that asks for its workspace first takes two.
const KEPT: usize = 32;

/// What is asked before the planner.
#[derive(Clone, Copy, Default)]
pub(super) struct Preference<'t> {
    pub(super) pinned: Option<Candidate>,
    pub(super) table: Option<&'t Tuned>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Chosen {
    pub(super) choice: Choice,
    /// Whether the planner would take another candidate.
    pub(super) overrules: bool,
    /// If a table has an entry for the call: that it was taken, or why not.
    pub(super) entry: Option<Result<(), &'static str>>,
}

/// All that a choice depends on.
type Question = (Demand, BackendOverride, u64, Planner, Option<Candidate>, Option<u64>);
/// An array, since a call allocates nothing.
type Answers = [Option<(Question, Chosen)>; KEPT];

thread_local! {
    /// With the place of the oldest.
    static LATEST: RefCell<(Answers, usize)> = const { RefCell::new(([None; KEPT], 0)) };
}

/// [`Planner::choose`], unless the preference names a candidate that can serve the call.
pub(super) fn choose(
    planner: &Planner,
    preference: Preference<'_>,
    demand: &Demand,
    backend: BackendOverride,
    workspace: u64,
) -> Result<Chosen, NoPlan> {
    let question =
        (*demand, backend, workspace, *planner, preference.pinned, preference.table.map(|table| table.id));
    LATEST.with_borrow_mut(|(latest, oldest)| {
        if let Some((_, chosen)) = latest.iter().flatten().find(|(asked, _)| *asked == question) {
            return Ok(*chosen);
        }
        let chosen = answer(planner, preference, demand, backend, workspace)?;
        latest[*oldest] = Some((question, chosen));
        *oldest = (*oldest + 1) % KEPT;
        Ok(chosen)
    })
}

fn answer(
    planner: &Planner,
    Preference { pinned, table }: Preference<'_>,
    demand: &Demand,
    backend: BackendOverride,
    workspace: u64,
) -> Result<Chosen, NoPlan> {
    let mut planned = planner.choose(demand, backend, workspace)?;
    let entry = pinned.map(Ok).or_else(|| table?.find(demand, planner, backend));
    let preferred = entry.map(|entry| match entry? {
        same if same == planned.candidate => Ok(Choice { wanted_workspace: None, ..planned }),
        other => {
            let offer = planner.candidates(demand, backend).find(|offer| offer.candidate == other);
            let offer = offer.ok_or("its launch cannot serve this call")?;
            if offer.whole_workspace() > workspace {
                planned.wanted_workspace = Some(offer.whole_workspace());
                return Err("its launch needs a larger workspace");
            }
            Ok(Choice { why: "the least time by measurement", ..offer })
        }
    });
    let choice = preferred.and_then(Result::ok).unwrap_or(planned);
    let entry = preferred.filter(|_| pinned.is_none()).map(|preferred| preferred.map(drop));
    Ok(Chosen { choice, overrules: choice.candidate != planned.candidate, entry })
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_topk_abi::arch::ComputeCapability;
    use cluster_topk_abi::key_order::KeyWidth;

    #[test]
    fn each_question_gets_its_own_answer_again() {
        let planners = [Planner::H200, Planner { capability: ComputeCapability::new(8, 0), ..Planner::H200 }];
        let backends = [BackendOverride::Automatic, BackendOverride::ForceCluster];
        for length in (8..24).flat_map(|bits| [1 << bits; 2]) {
            let demand = Demand::rows(KeyWidth::W32, 2, length, 100);
            for (planner, backend) in planners.iter().flat_map(|one| backends.map(|backend| (one, backend))) {
                for bytes in [0, u64::MAX] {
                    assert_eq!(
                        choose(planner, Preference::default(), &demand, backend, bytes)
                            .map(|chosen| chosen.choice),
                        planner.choose(&demand, backend, bytes)
                    );
                }
            }
        }
    }
}
