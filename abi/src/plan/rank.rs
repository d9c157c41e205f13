//! Which of two variants is the better one.

use super::call::Call;
use super::{Choice, Launch};

/// What counts before time. The best rank comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// Of the forced family, whose kernel serves the options, if there are any.
    Forced,
    /// The same, with a launch that the family [does not trust](Launch::is_trusted).
    ForcedUntrusted,
    /// Of the forced family, with the options in other launches.
    ForcedWithOtherLaunches,
    /// The same, with a launch that the family does not trust.
    ForcedWithOtherLaunchesUntrusted,
    /// Its estimate holds for this call.
    Trusted,
    /// Its estimate holds for other calls.
    TrustedElsewhere,
    /// Its own family does not trust the launch.
    Untrusted,
}

impl Rank {
    fn of(call: &Call, choice: &Choice) -> Self {
        if call.forces(choice.variant.family) {
            Self::of_forced(choice)
        } else if choice.is_trusted {
            Self::Trusted
        } else if choice.launch.is_trusted {
            Self::TrustedElsewhere
        } else {
            Self::Untrusted
        }
    }

    const fn of_forced(choice: &Choice) -> Self {
        match (choice.variant.options_in_other_launches, choice.launch.is_trusted) {
            (false, true) => Self::Forced,
            (false, false) => Self::ForcedUntrusted,
            (true, true) => Self::ForcedWithOtherLaunches,
            (true, false) => Self::ForcedWithOtherLaunchesUntrusted,
        }
    }
}

/// The lower score wins: the better rank, and within a rank the least time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Score {
    pub(super) rank: Rank,
    time: u64,
}

impl Score {
    /// Among all variants that serve a call.
    pub(super) fn of(call: &Call, choice: &Choice) -> Self {
        Self { rank: Rank::of(call, choice), time: choice.time }
    }

    /// Among the launches of one family.
    pub(super) const fn within_family(launch: &Launch) -> Self {
        let rank = if launch.is_trusted { Rank::Trusted } else { Rank::Untrusted };
        Self { rank, time: launch.time }
    }
}
