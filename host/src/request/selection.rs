//! The entry point [`select`], and the builder that adds the output buffers.

use super::{Indices, Keys, KeysAndIndices, Kth, Pairs, Request};
use crate::args::{KArg, LoweredArg};
use crate::call::{Call, FillMode, PayloadOut};
use crate::key::{Direction, Key};
use crate::memory::{Input, Memory, Output};
use crate::payload::{Index, Payload, payload_width};
use crate::segments::{IntoSegments, Segments};
use core::marker::PhantomData;

/// Selects the `k` largest or smallest keys of each segment.
///
/// Call a method of the returned [`Selecting`] to provide the output buffers. That gives you a [`Request`],
/// which you can then run.
///
/// ```
/// use cluster_topk::{Direction, prelude::*, select};
/// let mut indices = [0u32; 2];
/// for (direction, expected) in [(Direction::Largest, [4, 2]), (Direction::Smallest, [1, 3])] {
///     select(direction, &[3, 1, 4, 1, 5], 2).indices(&mut indices).run(&Env::cpu())?;
///     assert_eq!(indices, expected);
/// }
/// # Ok::<(), cluster_topk::Error>(())
/// ```
///
/// Functions such as [`max_keys`](crate::max_keys) and [`min_indices`](crate::min_indices) are shorthands for
/// a fixed direction and kind of output.
///
/// # Output layout
///
/// The results of segment `i` start at element `i × pitch` of each output buffer. The pitch is the upper
/// bound of `k`, unless you set [`output_pitch`](Request::output_pitch).
///
/// Each segment yields min(`k`, length) items, or fewer if an option such as a mask excludes keys. The rest
/// of its output row is [padded](Request::without_fill) with the worst possible key, and with an index or
/// payload that has all bits set.
pub fn select<'i, G: IntoSegments<'i>>(
    direction: Direction,
    segments: G,
    k: impl KArg<'i, G::Memory>,
) -> Selecting<'i, G::Key, G::Memory, G::Bound> {
    Selecting { direction, segments: segments.into_segments(), k: k.lower() }
}

/// A selection that still needs its output buffers. Returned by [`select`].
#[must_use = "name the outputs, such as by `.indices(&mut out)`"]
pub struct Selecting<'i, K: Key, M: Memory, S> {
    direction: Direction,
    segments: Segments<'i, K, M, S>,
    k: LoweredArg<'i, M>,
}

impl<'i, K: Key, M: Memory, S> Selecting<'i, K, M, S> {
    /// Writes the selected keys.
    pub fn keys<'o>(self, keys_out: impl Output<'o, Elem = K, Memory = M>) -> Request<'i, 'o, K, M, S, Keys> {
        self.into_request(Some(keys_out.into_view_mut()), PayloadOut::None)
    }

    /// Writes the selected keys and their payloads.
    ///
    /// `values[i]` is the payload of element `i` of the key buffer, so `values` must cover every segment.
    pub fn pairs<'o, V: Payload>(
        self,
        values: impl Input<'i, Elem = V, Memory = M>,
        keys_out: impl Output<'o, Elem = K, Memory = M>,
        values_out: impl Output<'o, Elem = V, Memory = M>,
    ) -> Request<'i, 'o, K, M, S, Pairs<V>> {
        let (input, output) = (M::bytes(values.into_view()), M::bytes_mut(values_out.into_view_mut()));
        self.into_request(
            Some(keys_out.into_view_mut()),
            PayloadOut::Values { width: payload_width::<V>(), input, output },
        )
    }

    /// Writes the indices of the selected keys, relative to the start of each segment.
    pub fn indices<'o, I: Index>(
        self,
        indices_out: impl Output<'o, Elem = I, Memory = M>,
    ) -> Request<'i, 'o, K, M, S, Indices<I>> {
        self.into_request(None, PayloadOut::Index(I::to_index_out::<M>(indices_out.into_view_mut())))
    }

    /// Writes the selected keys and their indices.
    pub fn keys_and_indices<'o, I: Index>(
        self,
        keys_out: impl Output<'o, Elem = K, Memory = M>,
        indices_out: impl Output<'o, Elem = I, Memory = M>,
    ) -> Request<'i, 'o, K, M, S, KeysAndIndices<I>> {
        self.into_request(
            Some(keys_out.into_view_mut()),
            PayloadOut::Index(I::to_index_out::<M>(indices_out.into_view_mut())),
        )
    }

    /// Writes only the `k`-th key of each segment. See [`kth_keys`](Request::kth_keys) for details.
    pub fn kth<'o>(self, kth_keys: impl Output<'o, Elem = K, Memory = M>) -> Request<'i, 'o, K, M, S, Kth> {
        self.into_request(None, PayloadOut::None).kth_keys(kth_keys)
    }

    /// Creates the request with the given outputs. The caller chooses the marker type `O` to match them.
    pub(crate) fn into_request<'o, O>(
        self,
        keys_out: Option<M::ViewMut<'o, K>>,
        payload: PayloadOut<'i, 'o, M>,
    ) -> Request<'i, 'o, K, M, S, O> {
        let (keys, layout, element_stride) = self.segments.lower();
        let mut call =
            Call { element_stride, keys_out, payload, ..Call::new(keys, layout, self.direction, self.k) };
        // Output rows are padded by default. A request for only the k-th keys has no such rows.
        if call.writes_items() {
            call.fill_mode = FillMode::Default;
        }
        Request { call, marker: PhantomData }
    }
}

impl<K: Key, M: Memory, S> core::fmt::Debug for Selecting<'_, K, M, S> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Selecting")
            .field("direction", &self.direction)
            .field("k", &self.k.source)
            .finish_non_exhaustive()
    }
}
