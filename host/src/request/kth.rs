//! The k-th key of each segment, and the numbers of better keys, of equal keys and of items.

use super::Request;
use crate::key::Key;
use crate::memory::{Memory, Output};

impl<'i, 'o, K: Key, M: Memory, S, O> Request<'i, 'o, K, M, S, O> {
    /// Also writes the k-th key of each segment, one element per segment.
    ///
    /// If a segment has fewer than `k` keys, its worst key is written. Of −0.0 and +0.0, which tie, it may be
    /// either. For `k` = 0 or an empty segment nothing is written. If you call this twice, only the last
    /// output is written. It also replaces the output of `kth_largest` and `kth_smallest`.
    ///
    /// [By magnitude](Self::by_magnitude) it has its sign, so compare with its absolute value.
    ///
    /// Keys that are [always selected](Self::always_first) are left out: if they are `a` of the `k` items,
    /// the (`k` − `a`)-th best of the others is written. If no other item is selected, neither the key
    /// nor its counts are written.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let (scores, mut best) = ([3, 1, 4, 1, 5, 9, 2, 6, 5, 3], [0; 3]);
    /// let (mut threshold, mut better, mut ties) = ([0], [0], [0]);
    /// max_keys(&scores, 3, &mut best)
    ///     .kth_keys(&mut threshold)
    ///     .better_counts(&mut better)
    ///     .tie_counts(&mut ties)
    ///     .run(&Env::cpu())?;
    /// assert_eq!((best, threshold, better, ties), ([9, 6, 5], [5], [2], [2]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// [`kth_largest`](crate::kth_largest) writes it without the items. Like a [`mask`](Self::mask), it may
    /// cost the GPU engine further passes over the keys.
    pub fn kth_keys(mut self, keys: impl Output<'o, Elem = K, Memory = M>) -> Self {
        self.call.kth.keys = Some(keys.into_view_mut());
        self
    }

    /// Also writes how many keys of each segment are better than the [k-th](Self::kth_keys): greater for
    /// `max_*`, less for `min_*`. Keys that a [`mask`](Self::mask) excludes, or that are [always
    /// selected](Self::always_first), are not counted.
    pub fn better_counts(mut self, counts: impl Output<'o, Elem = u32, Memory = M>) -> Self {
        self.call.kth.better = Some(counts.into_view_mut());
        self
    }

    /// Also writes how many keys of each segment tie with the [k-th](Self::kth_keys), itself among them. Some
    /// keys are [not counted](Self::better_counts).
    ///
    /// If not all of them are selected, the tie-break decides which.
    pub fn tie_counts(mut self, counts: impl Output<'o, Elem = u32, Memory = M>) -> Self {
        self.call.kth.ties = Some(counts.into_view_mut());
        self
    }

    /// Also writes how many items each segment has, one element per segment. What
    /// [`fill_with`](Request::fill_with) writes is not counted, and keys that are [always
    /// selected](Self::always_first) are.
    ///
    /// Every count is written, also if it is 0 or `k` is 0. [`kth_largest`](crate::kth_largest) counts the
    /// items that it does not write.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let (mut best, mut counts) = ([0; 6], [9; 3]);
    /// max_keys(Segments::ragged(&[3, 1, 4, 1], &[0, 3, 3, 4]), 2, &mut best).item_counts(&mut counts).run(&Env::cpu())?;
    /// assert_eq!(counts, [2, 0, 1]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    pub fn item_counts(mut self, counts: impl Output<'o, Elem = u32, Memory = M>) -> Self {
        self.call.item_counts = Some(counts.into_view_mut());
        self
    }
}
