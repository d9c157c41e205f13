//! The result of a radix pass: which bucket contains the k-th item, in the sum of all blocks' histograms, and
//! what remains to be done. In this file, an *item* is whatever the histograms have counted: a key or a
//! delegate.

/// The result of a radix pass. It is the same in every thread of the group.
#[derive(Clone, Copy, Debug)]
pub(super) struct PassResult {
    /// The bucket that contains the k-th item.
    pub(super) bucket: u32,
    /// The number of selected items in `bucket`. This is the k that the pass searched for, minus the number
    /// of items in better buckets.
    pub(super) k: u32,
    pub(super) outcome: RadixPassOutcome,
}

/// What the histograms of a pass have counted.
#[derive(Clone, Copy, Debug)]
pub(super) enum CountedItems<W> {
    /// The delegates, each the best key of a small group of keys, which are counted to find the
    /// [bound](super::bound).
    Delegates {
        /// The outcome is [`RadixPassOutcome::Rankable`] if the k-th delegate's bucket and all better buckets
        /// together have at most this many delegates.
        max_rankable: u32,
        /// The smallest key that this thread has read, as a value in the
        /// [total order](crate::primitives::ordered_key::KeyOrder::total_order), which is a cheaper form of
        /// the ordered key. It is not counted, and does not affect the outcome. The [merge](super::histogram)
        /// of the histograms also reduces it over the group, which gives the lower end of the interval to
        /// search.
        min_key: W,
    },
    /// The keys, or the candidates among them, which are counted in every pass except the one that finds the
    /// bound.
    Keys {
        /// The outcome can be [`RadixPassOutcome::Rankable`] only if the k-th key's bucket has at most this
        /// many keys.
        max_rankable: u32,
    },
}

impl<W> CountedItems<W> {
    /// Returns the outcome of a pass. The bucket that the pass has found has `count` items, of which
    /// `k_in_bucket` are selected, and `count_before` items precede it.
    #[inline(always)]
    pub(super) fn outcome(&self, count_before: u32, count: u32, k_in_bucket: u32) -> RadixPassOutcome {
        match *self {
            Self::Delegates { max_rankable, .. } if count_before.wrapping_add(count) <= max_rankable => {
                RadixPassOutcome::Rankable
            }
            Self::Delegates { .. } => RadixPassOutcome::NeedsAnotherPass,
            Self::Keys { .. } if k_in_bucket == count => RadixPassOutcome::WholeBucketSelected,
            Self::Keys { max_rankable } if count <= max_rankable => RadixPassOutcome::Rankable,
            Self::Keys { .. } => RadixPassOutcome::NeedsAnotherPass,
        }
    }
}

/// What remains to be done with the k-th item's bucket after a radix pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RadixPassOutcome {
    /// All items of the bucket are selected, so the search is finished.
    WholeBucketSelected,
    /// Few enough items remain for [`ranking`](super::ranking) to compare them with each other.
    Rankable,
    /// The bucket has too many items to rank, so another pass must subdivide it. If the bucket covers only
    /// one key value, however, the caller ends the search, and the scatter chooses among the ties.
    ///
    /// For delegates, this outcome means only that the bucket and all better buckets together have too many
    /// to rank. The delegates are never counted again: the search for the bound uses the outcome only to
    /// predict whether ranking is worth trying.
    NeedsAnotherPass,
}

impl PassResult {
    const WHOLE_BUCKET_BIT: u32 = 1 << 31;
    const RANKABLE_BIT: u32 = 1 << 30;

    /// Packs the result into 64 bits, so that other blocks can read it from the leader with a single load.
    /// The bucket and the outcome are in the low half, and `k` is in the high half.
    #[inline(always)]
    pub(super) fn pack(self) -> u64 {
        let outcome = match self.outcome {
            RadixPassOutcome::WholeBucketSelected => Self::WHOLE_BUCKET_BIT,
            RadixPassOutcome::Rankable => Self::RANKABLE_BIT,
            RadixPassOutcome::NeedsAnotherPass => 0,
        };
        u64::from(self.bucket | outcome) | u64::from(self.k) << 32
    }

    /// The inverse of [`Self::pack`].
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
