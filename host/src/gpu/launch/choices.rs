//! The launch of a call: the table's or the planner's. The latest are kept, since pricing every variant
//! takes longer than all else that a call does on the host.

use crate::gpu::tuning::Tuned;
use cluster_topk_abi::plan::{Around, Choice, Demand, NoPlan, Planner, Variant};
use cluster_topk_abi::selector::BackendOverride;
use std::cell::RefCell;

/// A call that asks for its workspace first takes two.
const KEPT: usize = 32;

/// What is asked before the planner.
#[derive(Clone, Copy, Default)]
pub(super) struct Preference<'t> {
    pub(super) pinned: Option<Variant>,
    pub(super) table: Option<&'t Tuned>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Chosen {
    pub(super) choice: Choice,
    /// Whether the selection within a compaction takes this variant, too, and not the planner's.
    pub(super) overrules: bool,
    /// If a table has an entry for the call: that it was taken, or why not.
    pub(super) entry: Option<Result<(), &'static str>>,
}

/// All that a choice depends on.
type Question = (Demand, BackendOverride, u64, Planner, Option<Variant>, Option<u64>);
/// An array, since a call allocates nothing.
type Answers = [Option<(Question, Chosen)>; KEPT];

thread_local! {
    /// With the place of the oldest.
    static LATEST: RefCell<(Answers, usize)> = const { RefCell::new(([None; KEPT], 0)) };
}

/// [`Planner::choose`], unless the preference names a variant that can serve the call.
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
    let entry = pinned.map(Ok).or_else(|| table?.find(demand, planner, backend));
    let offer = entry
        .map(|entry| planner.variant(entry?, demand, backend).ok_or("its launch cannot serve this call"));
    let told = |entry: Option<_>| entry.filter(|_| pinned.is_none());
    if let Some(Ok(offer)) = offer
        && offer.whole_workspace() <= workspace
    {
        let compacts = matches!(offer.demand.around, Around::Compaction(_));
        let overrules = compacts && planner.choose(demand, backend, u64::MAX)?.variant != offer.variant;
        return Ok(Chosen {
            choice: Choice { why: "the least time by measurement", ..offer },
            overrules,
            entry: told(Some(Ok(()))),
        });
    }
    let mut choice = planner.choose(demand, backend, workspace)?;
    let entry = offer.map(|offer| match offer? {
        same if same.variant == choice.variant => Ok(()),
        other => {
            choice.wanted_workspace = Some(other.whole_workspace());
            Err("its launch needs a larger workspace")
        }
    });
    Ok(Chosen { choice, overrules: false, entry: told(entry) })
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
