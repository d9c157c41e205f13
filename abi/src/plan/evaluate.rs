//! Evaluates one variant: plans all of its launches for a call, and estimates their time.

use crate::plan::choice::Choice;
use crate::plan::cost::Costs;
use crate::plan::estimate::Estimate;
use crate::plan::family::split_off_short_rows;
use crate::plan::fused_stages::FusedStages;
use crate::plan::planner::Planner;
use crate::plan::problem::Problem;
use crate::plan::rules::AssumedLengths;
use crate::plan::variant::Variant;

impl Planner {
    /// Plans the launches with which `variant` would run `call`, or returns `None` if the variant does not
    /// support the call. It does not apply the [pruning rules](super::PruningRule), and may return a variant
    /// that the caller does not allow. It leaves [`Choice::reason`] empty.
    pub fn evaluate(&self, variant: Variant, call: &Problem, lengths: AssumedLengths) -> Option<Choice> {
        let fused_stages = FusedStages::for_variant(variant, call, self)?;
        let kernel_problem = fused_stages.kernel_problem(call);
        let mut launch = variant.launch(self, &kernel_problem)?;
        let short_row_launch = split_off_short_rows(&mut launch, self, &kernel_problem);
        let mut choice = Choice {
            variant,
            problem: kernel_problem,
            launch,
            short_row_launch,
            sort: fused_stages.separate_sort(call, &self.limits),
            time_ns: 0,
            reason: "",
            preferred_workspace_bytes: None,
        };
        choice.time_ns = Estimate::for_choice(&choice, lengths, self).whole_nanoseconds(Costs::H200);
        Some(choice)
    }
}
