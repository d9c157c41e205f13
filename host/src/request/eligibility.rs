//! The options that exclude keys, force keys to be selected, or change how keys compare.

use super::Request;
use crate::key::{Key, NanOrder};
use crate::memory::Memory;
use crate::table::Mask;

impl<'i, 'o, K: Key, M: Memory, S, O> Request<'i, 'o, K, M, S, O> {
    /// Restricts the selection to keys whose bit is set in `mask`.
    ///
    /// The indices in the output still refer to positions in the whole segment, including masked keys. If a
    /// segment has fewer than `k` allowed keys, the rest of its output row is
    /// [padded](Request::without_fill).
    ///
    /// For large `k`, and for 8-bit or 64-bit keys, the GPU engine first copies the allowed keys to the
    /// [workspace](Self::workspace_bytes).
    pub fn mask(mut self, mask: Mask<'i, M>) -> Self {
        self.call.eligibility.mask = Some(mask);
        self
    }

    /// Excludes keys that equal −∞, as if they were [masked](Self::mask).
    ///
    /// This is useful for scores to which a causal mask has already been applied.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let scores = [0.5, f32::NEG_INFINITY, 0.9, f32::NEG_INFINITY];
    /// let mut best = [0i32; 3];
    /// max_indices(&scores, 3, &mut best).skip_negative_infinity().run(&Env::cpu())?;
    /// assert_eq!(best, [2, 0, -1]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// The keys are excluded for both `max_*` and `min_*`, and do not count towards the
    /// [k-th key](Self::kth_keys) or its counts. [`always_first`](Self::always_first) and
    /// [`always_last`](Self::always_last) still select them. The option has no effect on integer keys.
    pub fn skip_negative_infinity(mut self) -> Self {
        self.call.eligibility.skips_negative_infinity = true;
        self
    }

    /// Always selects the first `keys` keys of each segment, such as attention sinks.
    ///
    /// These keys count towards `k`, and are selected regardless of their values and of any
    /// [`mask`](Self::mask). If `k` is less than `keys`, the first `k` keys are selected.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let scores = [0.1, 0.5, 0.9, 0.4, 0.8, 0.2];
    /// let mut best = [0u32; 4];
    /// max_indices(&scores, 4, &mut best).always_first(1).always_last(1).run(&Env::cpu())?;
    /// assert_eq!(best, [0, 5, 2, 4]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// The output starts with these keys in index order, followed by the keys of
    /// [`always_last`](Self::always_last), and then the remaining items in the requested order. With
    /// `SortedByIndex`, the whole output is in index order.
    pub fn always_first(mut self, keys: usize) -> Self {
        self.call.eligibility.always_first = keys;
        self
    }

    /// Always selects the last `keys` keys of each segment, such as a window of recent tokens.
    ///
    /// This works like [`always_first`](Self::always_first), which takes priority. If `k` leaves too little
    /// room for all of the last keys, the ones closest to the end are selected.
    pub fn always_last(mut self, keys: usize) -> Self {
        self.call.eligibility.always_last = keys;
        self
    }

    /// Compares keys by absolute value.
    ///
    /// The selected keys keep their signs in the output. `x` and `−x` tie, and every NaN is treated as a
    /// positive NaN.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let mut best = [0i8; 3];
    /// max_keys(&[3, -128, -5, 127, 5], 3, &mut best).by_magnitude().run(&Env::cpu())?;
    /// assert_eq!(best, [-128, 127, -5]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// As with a [`mask`](Self::mask), the GPU engine copies the keys to the
    /// [workspace](Self::workspace_bytes) if `k` is above 4,096 or the keys have 8 or 64 bits. For a batch of
    /// many rows of up to 1,024 keys each, the engine also makes the copy if it has a workspace and expects
    /// that to be faster. A few long rows of 16-bit or 32-bit keys need no copy, unless the call has other
    /// options or sorts more than 2,048 items.
    pub fn by_magnitude(mut self) -> Self {
        self.call.eligibility.by_magnitude = true;
        self
    }

    /// Sets where NaNs rank among the keys. By default they are the largest keys.
    ///
    /// ```
    /// use cluster_topk::{NanOrder, prelude::*};
    /// let keys = [1.0, f32::NAN, 3.0, -f32::NAN, 2.0];
    /// let ranking = |nan_order| {
    ///     let mut indices = [0u32; 5];
    ///     max_indices(&keys, 5, &mut indices).nan_order(nan_order).run(&Env::cpu()).map(|()| indices)
    /// };
    /// assert_eq!(ranking(NanOrder::BySignAndPayload)?, [1, 2, 4, 0, 3]);
    /// assert_eq!(ranking(NanOrder::Largest)?, [3, 1, 2, 4, 0]); // the default
    /// assert_eq!(ranking(NanOrder::Last)?, [2, 4, 0, 3, 1]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// The option has no effect on integer keys, and does not change the plan or the workspace size.
    ///
    /// With `Largest` and `Smallest`, negative NaNs (which 0.0 / 0.0 produces on x86) are larger than
    /// positive NaNs. `Last` is equivalent to `Smallest` for `max_*`, and to `Largest` for `min_*`. NaNs of
    /// the same sign are ordered by their payload bits. A larger payload makes a positive NaN larger and a
    /// negative NaN smaller. NaNs with different bit patterns therefore never tie.
    pub fn nan_order(mut self, nan_order: NanOrder) -> Self {
        self.call.eligibility.nan_order = nan_order;
        self
    }
}
