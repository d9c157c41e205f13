//! The optional outputs with one element per segment: the k-th key, and the counts of better keys, tied keys
//! and selected items.

use super::Request;
use crate::key::Key;
use crate::memory::{Memory, Output};

impl<'i, 'o, K: Key, M: Memory, S, O> Request<'i, 'o, K, M, S, O> {
    /// Also writes the k-th best key of each segment, which is the threshold of the selection.
    ///
    /// The output has one element per segment. To get the k-th key without the items, use
    /// [`kth_largest`](crate::kth_largest).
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
    /// # Details
    ///
    /// * If a segment has fewer than `k` keys, the result is its worst key. If `k` is 0 or the segment is
    ///   empty, nothing is written.
    /// * −0.0 and +0.0 tie, so the result may be either zero.
    /// * With [`by_magnitude`](Self::by_magnitude) the result keeps its sign. Take its absolute value before
    ///   you use it as a threshold.
    /// * Keys that are [always selected](Self::always_first) do not count. If `a` of the `k` items are always
    ///   selected, the result is the (`k` − `a`)-th best of the other keys. If no other key is selected,
    ///   neither the k-th key nor its counts are written.
    /// * If you call this method twice, only the last buffer is written. It also replaces the output buffer
    ///   of `kth_largest` and `kth_smallest`.
    /// * Like a [`mask`](Self::mask), this option may cost the GPU engine extra passes over the keys.
    pub fn kth_keys(mut self, keys: impl Output<'o, Elem = K, Memory = M>) -> Self {
        self.call.kth_out.keys = Some(keys.into_view_mut());
        self
    }

    /// Also writes the number of keys in each segment that are strictly better than the
    /// [k-th key](Self::kth_keys).
    ///
    /// Better means larger for `max_*` and smaller for `min_*`. The count leaves out keys that are
    /// [masked](Self::mask) or [always selected](Self::always_first).
    pub fn better_counts(mut self, counts: impl Output<'o, Elem = u32, Memory = M>) -> Self {
        self.call.kth_out.better_counts = Some(counts.into_view_mut());
        self
    }

    /// Also writes the number of keys in each segment that equal the [k-th key](Self::kth_keys).
    ///
    /// The count includes the k-th key itself, and tied keys that the tie-break did not select. Like
    /// [`better_counts`](Self::better_counts), it leaves out keys that are masked or always selected.
    pub fn tie_counts(mut self, counts: impl Output<'o, Elem = u32, Memory = M>) -> Self {
        self.call.kth_out.tie_counts = Some(counts.into_view_mut());
        self
    }

    /// Also writes the number of items that were selected from each segment.
    ///
    /// The count includes keys that are [always selected](Self::always_first), and does not include
    /// [padding](Request::fill_with).
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let (mut best, mut counts) = ([0; 6], [9; 3]);
    /// max_keys(Segments::ragged(&[3, 1, 4, 1], &[0, 3, 3, 4]), 2, &mut best).item_counts(&mut counts).run(&Env::cpu())?;
    /// assert_eq!(counts, [2, 0, 1]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// A count is written for every segment, even if the count or `k` is 0. With
    /// [`kth_largest`](crate::kth_largest), it is the number of items that would have been written.
    pub fn item_counts(mut self, counts: impl Output<'o, Elem = u32, Memory = M>) -> Self {
        self.call.item_counts = Some(counts.into_view_mut());
        self
    }
}
