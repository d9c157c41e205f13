//! All launches with which a variant would serve a call, and their time.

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
    /// How a variant serves a call, whatever the caps and the backend allow. None if it cannot. It gives no
    /// reason.
    pub fn evaluate(&self, variant: Variant, call: &Problem, lengths: AssumedLengths) -> Option<Choice> {
        let duties = FusedStages::for_variant(variant, call, self)?;
        let problem = duties.kernel_problem(call);
        let mut launch = variant.launch(self, &problem)?;
        let short_row_launch = split_off_short_rows(&mut launch, self, &problem);
        let mut choice = Choice {
            variant,
            problem,
            launch,
            short_row_launch,
            sort: duties.separate_sort(call, &self.limits),
            time_ns: 0,
            reason: "",
            preferred_workspace_bytes: None,
        };
        choice.time_ns = Estimate::for_choice(&choice, lengths, self).whole_nanoseconds(Costs::H200);
        Some(choice)
    }
}
