//! The planner's time estimates, as shown in a printed plan.

use cluster_topk_abi::plan::{Choice, Variant};
use core::fmt;

/// The chosen variant of the selection kernel and the best of the other variants, each with its estimated
/// time in nanoseconds. If a tuning table made the choice, the other variant may have the lower estimate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Estimates {
    chosen: (Variant, u64),
    next_best: Option<(Variant, u64)>,
}

impl Estimates {
    #[cfg_attr(not(feature = "gpu"), allow(dead_code, reason = "only the GPU engine has a planner"))]
    pub(crate) fn new(chosen: &Choice, next_best: Option<Choice>) -> Self {
        Self {
            chosen: (chosen.variant, chosen.time_ns),
            next_best: next_best.map(|choice| (choice.variant, choice.time_ns)),
        }
    }
}

impl fmt::Display for Estimates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let microseconds = |nanoseconds: u64| nanoseconds as f64 / 1000.0;
        let (variant, time) = self.chosen;
        write!(f, "{:.1} µs to select by {variant}; ", microseconds(time))?;
        match self.next_best {
            Some((variant, time)) => write!(f, "next best: {:.1} µs by {variant}", microseconds(time))?,
            None => f.write_str("no other launch competes")?,
        }
        f.write_str(" (times fitted to an H200)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_topk_abi::plan::Family;

    #[test]
    fn estimates_are_printed_in_microseconds() {
        let [warp, network] =
            [Family::Warp, Family::Network].map(|family| Variant::for_family(family).next().unwrap());
        let with_runner_up = Estimates { chosen: (warp, 2449), next_best: Some((network, 13_060)) };
        assert_eq!(
            with_runner_up.to_string(),
            "2.4 µs to select by warp; next best: 13.1 µs by network (times fitted to an H200)"
        );
        let without_runner_up = Estimates { next_best: None, ..with_runner_up };
        assert_eq!(
            without_runner_up.to_string(),
            "2.4 µs to select by warp; no other launch competes (times fitted to an H200)"
        );
    }
}
