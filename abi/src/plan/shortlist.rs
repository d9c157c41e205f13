//! The fastest of many variants, without pricing them all. A program may have another shape in each call.

use crate::plan::choice::Choice;
use crate::plan::fused_stages::FusedStages;
use crate::plan::lower_bound::TimeLowerBounds;
use crate::plan::rules::PlanContext;
use crate::plan::variant::Variant;

/// Variants in the order of the lower bounds of their times.
pub(super) struct Shortlist {
    /// Each has a bound in nanoseconds, and the variant's place in [`Variant::ALL`].
    entries: [(u32, u8); Variant::ALL.len()],
    len: usize,
}

impl Shortlist {
    /// Of those that `compete`.
    pub(super) fn new(call: &PlanContext, compete: impl Fn(Variant) -> bool) -> Self {
        let PlanContext { planner, problem, lengths, .. } = *call;
        let mut list = Self { entries: [(0, 0); _], len: 0 };
        let mut of_duties = [None, None, None];
        let listed = Variant::all().take_while(|one| problem.has_options || !one.uses_auxiliary_launches);
        for (place, variant) in (0..).zip(listed) {
            if variant.may_support(planner, problem)
                && compete(variant)
                && let Some(duties) = FusedStages::for_variant(variant, problem, planner)
            {
                let bounds = of_duties[duties as usize]
                    .get_or_insert_with(|| TimeLowerBounds::new(duties, problem, lengths, planner));
                let bound = bounds.time_lower_bound(variant).try_into().unwrap_or(u32::MAX);
                list.entries[list.len] = (bound, place);
                list.len += 1;
            }
        }
        list.entries[..list.len].sort_unstable_by_key(|&(bound, _)| bound);
        list
    }

    /// The offer with the least [cost](Choice::cost) of those for which the workspace suffices. Of equals the first variant
    /// wins. It asks for offers only until none of the rest can win.
    pub(super) fn fastest(
        &self,
        workspace: u64,
        offer: impl Fn(Variant) -> Option<Choice>,
    ) -> Option<Choice> {
        let (mut fastest, mut to_beat) = (None, (u64::MAX, u8::MAX));
        for &(bound, place) in &self.entries[..self.len] {
            if u64::from(bound) > to_beat.0 {
                break;
            }
            if let Some(rival) = &offer(Variant::ALL[usize::from(place)])
                && rival.total_workspace_bytes() <= workspace
                && (rival.cost(), place) < to_beat
            {
                (fastest, to_beat) = (Some(*rival), (rival.cost(), place));
            }
        }
        fastest
    }
}
