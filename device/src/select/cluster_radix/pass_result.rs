//! The result of a pass: which bucket of the merged histogram holds the k-th item, and what is left to do.

/// The result of a pass, the same in every thread of the group.
#[derive(Clone, Copy, Debug)]
pub(super) struct PassResult {
    /// The bucket that holds the k-th item.
    pub(super) bucket: u32,
    /// How many items of that bucket are selected.
    pub(super) k: u32,
    /// What is left to do.
    pub(super) outcome: RadixPassOutcome,
}

/// What the histograms of a pass count.
#[derive(Clone, Copy, Debug)]
pub(super) enum CountedItems<W> {
    /// Delegates.
    Delegates {
        /// The most delegates up to the end of the bucket for the outcome to be [`RadixPassOutcome::Rankable`].
        max_rankable: u32,
        /// The least ordered key that this thread has read.
        min_key: W,
    },
    /// Keys.
    Keys {
        /// The most keys in the bucket for the outcome to be [`RadixPassOutcome::Rankable`].
        max_rankable: u32,
    },
}

impl<W> CountedItems<W> {
    /// The outcome of a pass whose bucket has `count` items, `k` of them selected, and `before` items before
    /// it.
    #[inline(always)]
    pub(super) fn outcome(&self, before: u32, count: u32, k: u32) -> RadixPassOutcome {
        match *self {
            Self::Delegates { max_rankable, .. } if before.wrapping_add(count) <= max_rankable => {
                RadixPassOutcome::Rankable
            }
            Self::Delegates { .. } => RadixPassOutcome::NeedsAnotherPass,
            Self::Keys { .. } if k == count => RadixPassOutcome::WholeBucketSelected,
            Self::Keys { max_rankable } if count <= max_rankable => RadixPassOutcome::Rankable,
            Self::Keys { .. } => RadixPassOutcome::NeedsAnotherPass,
        }
    }
}

/// What is left to do after a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RadixPassOutcome {
    /// Nothing: all items of the bucket are selected.
    WholeBucketSelected,
    /// The bucket has so few items that [`ranking`](super::ranking) compares them with each other.
    Rankable,
    /// Another pass over the bucket.
    NeedsAnotherPass,
}

impl PassResult {
    const WHOLE_BUCKET_BIT: u32 = 1 << 31;
    const RANKABLE_BIT: u32 = 1 << 30;

    /// Packs the result into one word, so that one load from the leader's memory reads it: bucket and outcome
    /// in the low half, `k` in the high one.
    #[inline(always)]
    pub(super) fn pack(self) -> u64 {
        let outcome = match self.outcome {
            RadixPassOutcome::WholeBucketSelected => Self::WHOLE_BUCKET_BIT,
            RadixPassOutcome::Rankable => Self::RANKABLE_BIT,
            RadixPassOutcome::NeedsAnotherPass => 0,
        };
        u64::from(self.bucket | outcome) | u64::from(self.k) << 32
    }

    /// Unpacks what [`Self::pack`] has packed.
    #[inline(always)]
    pub(super) fn unpack(word: u64) -> Self {
        let low = word as u32;
        let outcome = if low & Self::WHOLE_BUCKET_BIT != 0 {
            RadixPassOutcome::WholeBucketSelected
        } else if low & Self::RANKABLE_BIT != 0 {
            RadixPassOutcome::Rankable
        } else {
            RadixPassOutcome::NeedsAnotherPass
        };
        Self { bucket: low & !(Self::WHOLE_BUCKET_BIT | Self::RANKABLE_BIT), k: (word >> 32) as u32, outcome }
    }
}
