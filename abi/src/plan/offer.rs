//! All launches with which a variant would serve a call, and their time.

use crate::plan::allowed::RowLengths;
use crate::plan::choice::Choice;
use crate::plan::cost::Costs;
use crate::plan::demand::Demand;
use crate::plan::duties::Duties;
use crate::plan::estimate::Estimate;
use crate::plan::family::hand_short_rows_to_warps;
use crate::plan::planner::Planner;
use crate::plan::variant::Variant;

impl Planner {
    /// How a variant serves a call, whatever the caps and the backend allow. None if it cannot. It gives no
    /// reason.
    pub fn offer(&self, variant: Variant, call: &Demand, lengths: RowLengths) -> Option<Choice> {
        let duties = Duties::of(variant, call, self)?;
        let demand = duties.demand(call);
        let mut launch = variant.launch(self, &demand)?;
        let warps = hand_short_rows_to_warps(&mut launch, self, &demand);
        let mut choice = Choice {
            variant,
            demand,
            launch,
            warps,
            sort: duties.sort(call, &self.limits),
            time: 0,
            why: "",
            wanted_workspace: None,
        };
        choice.time = Estimate::of(&choice, lengths, self).time(Costs::H200);
        Some(choice)
    }
}
