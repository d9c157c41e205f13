//! The result of a pass: which bucket of the merged histogram holds the k-th item, and what is left to do.

/// The result of a pass, the same in every thread of the group.
#[derive(Clone, Copy, Debug)]
pub(super) struct PassResult {
    /// The bucket that holds the k-th item.
    pub(super) bucket: u32,
    /// How many items of that bucket are selected.
    pub(super) k: u32,
    /// What is left to do.
    pub(super) outcome: Outcome,
}

/// What the histograms of a pass count.
#[derive(Clone, Copy, Debug)]
pub(super) enum Counted<W> {
    /// Delegates.
    Delegates {
        /// The most delegates up to the end of the bucket for the outcome to be [`Outcome::Rankable`].
        rankable: u32,
        /// The least ordered key that this thread has read.
        least: W,
    },
    /// Keys.
    Keys {
        /// The most keys in the bucket for the outcome to be [`Outcome::Rankable`].
        rankable: u32,
    },
}

impl<W> Counted<W> {
    /// The outcome of a pass whose bucket has `count` items, `k` of them selected, and `before` items before
    /// it.
    #[inline(always)]
    pub(super) fn outcome(&self, before: u32, count: u32, k: u32) -> Outcome {
        match *self {
            Self::Delegates { rankable, .. } if before.wrapping_add(count) <= rankable => Outcome::Rankable,
            Self::Delegates { .. } => Outcome::Undecided,
            Self::Keys { .. } if k == count => Outcome::Exact,
            Self::Keys { rankable } if count <= rankable => Outcome::Rankable,
            Self::Keys { .. } => Outcome::Undecided,
        }
    }
}

/// What is left to do after a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Nothing: all items of the bucket are selected.
    Exact,
    /// The bucket has so few items that [`ranking`](super::ranking) compares them with each other.
    Rankable,
    /// Another pass over the bucket.
    Undecided,
}

impl PassResult {
    const EXACT: u32 = 1 << 31;
    const RANKABLE: u32 = 1 << 30;

    /// Packs the result into one word, so that one load from the leader's memory reads it: bucket and outcome
    /// in the low half, `k` in the high one.
    #[inline(always)]
    pub(super) fn packed(self) -> u64 {
        let outcome = match self.outcome {
            Outcome::Exact => Self::EXACT,
            Outcome::Rankable => Self::RANKABLE,
            Outcome::Undecided => 0,
        };
        u64::from(self.bucket | outcome) | u64::from(self.k) << 32
    }

    /// Unpacks what [`Self::packed`] has packed.
    #[inline(always)]
    pub(super) fn unpacked(word: u64) -> Self {
        let low = word as u32;
        let outcome = if low & Self::EXACT != 0 {
            Outcome::Exact
        } else if low & Self::RANKABLE != 0 {
            Outcome::Rankable
        } else {
            Outcome::Undecided
        };
        Self { bucket: low & !(Self::EXACT | Self::RANKABLE), k: (word >> 32) as u32, outcome }
    }
}
