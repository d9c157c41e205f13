//! Finds the fastest of many variants without evaluating them all. Planning must be fast, because a program
//! may use a different shape in every call.

use crate::plan::choice::Choice;
use crate::plan::fused_stages::FusedStages;
use crate::plan::lower_bound::TimeLowerBounds;
use crate::plan::rules::PlanContext;
use crate::plan::variant::Variant;

/// The variants that compete for a call, sorted by a lower bound on their time.
pub(super) struct Shortlist {
    /// Only the first `len` entries are in use.
    entries: [ShortlistEntry; Variant::ALL.len()],
    len: usize,
}

#[derive(Clone, Copy)]
struct ShortlistEntry {
    /// The lower bound on the variant's time, saturated to 32 bits.
    min_time_ns: u32,
    /// The variant's index in [`Variant::ALL`].
    variant_index: u8,
}

impl Shortlist {
    /// Lists the variants that may support the call, and for which `competes` returns true.
    pub(super) fn new(context: &PlanContext, competes: impl Fn(Variant) -> bool) -> Self {
        let PlanContext { planner, problem, lengths, .. } = *context;
        let mut list = Self { entries: [ShortlistEntry { min_time_ns: 0, variant_index: 0 }; _], len: 0 };
        // Variants with the same `FusedStages` share a `TimeLowerBounds`, which is created on first use. The
        // array has one element for each value of that enum.
        let mut bounds_by_fused_stages = [None, None, None];
        // The variants with auxiliary launches come last, and only a call with options can use them.
        let variants =
            Variant::all().take_while(|variant| problem.has_options || !variant.uses_auxiliary_launches);
        for (variant_index, variant) in (0..).zip(variants) {
            if variant.may_support(planner, problem)
                && competes(variant)
                && let Some(fused_stages) = FusedStages::for_variant(variant, problem, planner)
            {
                let bounds = bounds_by_fused_stages[fused_stages as usize]
                    .get_or_insert_with(|| TimeLowerBounds::new(fused_stages, problem, lengths, planner));
                let min_time_ns = bounds.time_lower_bound(variant).try_into().unwrap_or(u32::MAX);
                list.entries[list.len] = ShortlistEntry { min_time_ns, variant_index };
                list.len += 1;
            }
        }
        list.entries[..list.len].sort_unstable_by_key(|entry| entry.min_time_ns);
        list
    }

    /// Returns the choice with the lowest [cost](Choice::cost) among those that fit in `workspace_bytes`. If
    /// costs are equal, the variant that comes first in [`Variant::ALL`] wins. `evaluate` is called only
    /// until none of the remaining variants can win.
    pub(super) fn fastest(
        &self,
        workspace_bytes: u64,
        evaluate: impl Fn(Variant) -> Option<Choice>,
    ) -> Option<Choice> {
        let (mut best, mut best_cost, mut best_index) = (None, u64::MAX, u8::MAX);
        for &ShortlistEntry { min_time_ns, variant_index } in &self.entries[..self.len] {
            if u64::from(min_time_ns) > best_cost {
                break;
            }
            if let Some(choice) = &evaluate(Variant::ALL[usize::from(variant_index)])
                && choice.total_workspace_bytes() <= workspace_bytes
                && (choice.cost(), variant_index) < (best_cost, best_index)
            {
                (best, best_cost, best_index) = (Some(*choice), choice.cost(), variant_index);
            }
        }
        best
    }
}
