//! Masks, keys that are skipped or always selected, and the order of magnitudes and of NaNs.

use super::Request;
use crate::key::{Key, NanOrder};
use crate::memory::Memory;
use crate::table::Mask;

impl<'i, 'o, K: Key, M: Memory, S, O> Request<'i, 'o, K, M, S, O> {
    /// Selects only keys whose bit in `mask` is set.
    ///
    /// If fewer than `k` bits of a segment are set, the rest of its output row is
    /// [filled](Request::without_fill). Indices count all keys of the segment.
    ///
    /// For large `k`, and keys of 8 or 64 bits, the GPU engine first copies the keys that may be selected to
    /// the [workspace](Self::workspace_bytes).
    pub fn mask(mut self, mask: Mask<'i, M>) -> Self {
        self.call.eligible.mask = Some(mask);
        self
    }

    /// Skips keys that equal −∞, as if a [`mask`](Self::mask) excluded them: scores that a causal mask has
    /// overwritten, for example.
    ///
    /// They are not selected, by `max_*` or by `min_*`, and do not count for the [k-th key](Self::kth_keys)
    /// and its counts. [`always_first`](Self::always_first) and [`always_last`](Self::always_last) still
    /// select them. Has no effect on integers.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let scores = [0.5, f32::NEG_INFINITY, 0.9, f32::NEG_INFINITY];
    /// let mut best = [0i32; 3];
    /// max_indices(&scores, 3, &mut best).skip_negative_infinity().run(&Env::cpu())?;
    /// assert_eq!(best, [2, 0, -1]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    pub fn skip_negative_infinity(mut self) -> Self {
        self.call.eligible.skips_negative_infinity = true;
        self
    }

    /// Always selects the first `keys` keys of each segment, whatever their value or a [`mask`](Self::mask)
    /// says: attention sinks, for example.
    ///
    /// They are written first, by ascending index, then those of [`always_last`](Self::always_last), then the
    /// other items in the requested order. With `SortedByIndex` all items are written by index. If `k` is
    /// less than `keys`, the first `k` keys are selected.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let scores = [0.1, 0.5, 0.9, 0.4, 0.8, 0.2];
    /// let mut best = [0u32; 4];
    /// max_indices(&scores, 4, &mut best).always_first(1).always_last(1).run(&Env::cpu())?;
    /// assert_eq!(best, [0, 5, 2, 4]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    pub fn always_first(mut self, keys: usize) -> Self {
        self.call.eligible.first = keys;
        self
    }

    /// Always selects the last `keys` keys of each segment, like [`always_first`](Self::always_first): the
    /// latest tokens, for example.
    ///
    /// The first keys have priority. If `k` leaves too few places for all of the last ones, those nearest the
    /// end are selected.
    pub fn always_last(mut self, keys: usize) -> Self {
        self.call.eligible.last = keys;
        self
    }

    /// Compares keys by their absolute values, and writes them with their signs. `x` and `−x` tie, and every
    /// NaN counts as a positive one.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let mut best = [0i8; 3];
    /// max_keys(&[3, -128, -5, 127, 5], 3, &mut best).by_magnitude().run(&Env::cpu())?;
    /// assert_eq!(best, [-128, 127, -5]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// The GPU engine must copy the keys to the [workspace](Self::workspace_bytes) where it must for a
    /// [`mask`](Self::mask): for `k` above 4,096, and keys of 8 or 64 bits. It also does so for many rows
    /// of up to 1,024 keys, if it has a workspace and expects to be faster. A few long rows of keys of 16 or
    /// 32 bits need no copy, unless the call has further options or sorts more than 2,048 items.
    pub fn by_magnitude(mut self) -> Self {
        self.call.eligible.by_magnitude = true;
        self
    }

    /// Sets the position of NaNs in the order of keys. Has no effect on integers.
    ///
    /// ```
    /// use cluster_topk::{NanOrder, prelude::*};
    /// let keys = [1.0, f32::NAN, 3.0, -f32::NAN, 2.0];
    /// let place = |nans| {
    ///     let mut place = [0u32; 5];
    ///     max_indices(&keys, 5, &mut place).nan_order(nans).run(&Env::cpu()).map(|()| place)
    /// };
    /// assert_eq!(place(NanOrder::BySignAndPayload)?, [1, 2, 4, 0, 3]);
    /// assert_eq!(place(NanOrder::Largest)?, [3, 1, 2, 4, 0]); // the default
    /// assert_eq!(place(NanOrder::Last)?, [2, 4, 0, 3, 1]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// With `Largest` and `Smallest`, negative NaNs (0.0 / 0.0 on x86) are above positive ones. `Last` acts
    /// like `Smallest` for `max_*` and like `Largest` for `min_*`. Among NaNs of one sign the payload
    /// decides: the larger payload is the larger key if they are positive, and the smaller key
    /// if they are negative. So NaNs with different bits do not tie. The call has the same plan and workspace
    /// as without it.
    pub fn nan_order(mut self, nans: NanOrder) -> Self {
        self.call.eligible.nans = nans;
        self
    }
}
