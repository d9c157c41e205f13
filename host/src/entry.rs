//! Shorthands for [`select`] with a fixed direction.
//!
//! Each function returns a [`Request`]. Call `.run(&env)` to run it, or `.plan(&env)` to see what would run.

use crate::args::KArg;
use crate::key::Direction;
use crate::memory::{Input, Output};
use crate::payload::{Index, Payload};
use crate::request::{Indices, Keys, KeysAndIndices, Kth, Pairs, Request, select};
use crate::segments::IntoSegments;

/// Selects the `k` largest keys of each segment.
///
/// See [`select`] for the layout and padding of the output.
///
/// ```
/// use cluster_topk::prelude::*;
/// let mut out = [0; 2];
/// max_keys(&[3, 1, 4, 1, 5], 2, &mut out).run(&Env::cpu())?;
/// assert_eq!(out, [5, 4]);
/// # Ok::<(), cluster_topk::Error>(())
/// ```
pub fn max_keys<'i, 'o, G: IntoSegments<'i>>(
    segments: G,
    k: impl KArg<'i, G::Memory>,
    keys_out: impl Output<'o, Elem = G::Key, Memory = G::Memory>,
) -> Request<'i, 'o, G::Key, G::Memory, G::Bound, Keys> {
    select(Direction::Largest, segments, k).keys(keys_out)
}

/// Selects the `k` largest keys of each segment, together with their payloads.
///
/// `values[i]` is the payload of element `i` of the key buffer, so `values` must cover every segment. If you
/// only need indices, use [`max_keys_and_indices`], which reads no payloads. See [`select`] for the layout
/// and padding of the outputs.
///
/// ```
/// use cluster_topk::prelude::*;
/// let (keys, values) = ([0.5, 0.25, 0.75], [10u64, 20, 30]);
/// let (mut best, mut payloads) = ([0.0; 2], [0; 2]);
/// max_pairs(&keys, &values, 2, &mut best, &mut payloads).run(&Env::cpu())?;
/// assert_eq!((best, payloads), ([0.75, 0.5], [30, 10]));
/// # Ok::<(), cluster_topk::Error>(())
/// ```
pub fn max_pairs<'i, 'o, G: IntoSegments<'i>, V: Payload>(
    segments: G,
    values: impl Input<'i, Elem = V, Memory = G::Memory>,
    k: impl KArg<'i, G::Memory>,
    keys_out: impl Output<'o, Elem = G::Key, Memory = G::Memory>,
    values_out: impl Output<'o, Elem = V, Memory = G::Memory>,
) -> Request<'i, 'o, G::Key, G::Memory, G::Bound, Pairs<V>> {
    select(Direction::Largest, segments, k).pairs(values, keys_out, values_out)
}

/// Selects the indices of the `k` largest keys of each segment.
///
/// Indices are relative to the start of the segment. See [`select`] for the layout and padding of the output.
///
/// ```
/// use cluster_topk::prelude::*;
/// let mut out = [0u32; 2];
/// max_indices(&[3, 1, 4, 1, 5], 2, &mut out).run(&Env::cpu())?;
/// assert_eq!(out, [4, 2]);
/// # Ok::<(), cluster_topk::Error>(())
/// ```
pub fn max_indices<'i, 'o, G: IntoSegments<'i>, I: Index>(
    segments: G,
    k: impl KArg<'i, G::Memory>,
    indices_out: impl Output<'o, Elem = I, Memory = G::Memory>,
) -> Request<'i, 'o, G::Key, G::Memory, G::Bound, Indices<I>> {
    select(Direction::Largest, segments, k).indices(indices_out)
}

/// Selects the `k` largest keys of each segment, together with their indices.
///
/// Indices are relative to the start of the segment. See [`select`] for the layout and padding of the
/// outputs.
///
/// ```
/// use cluster_topk::prelude::*;
/// let (mut keys, mut indices) = ([0; 2], [0i64; 2]);
/// max_keys_and_indices(&[3, 1, 4, 1, 5], 2, &mut keys, &mut indices).run(&Env::cpu())?;
/// assert_eq!((keys, indices), ([5, 4], [4, 2]));
/// # Ok::<(), cluster_topk::Error>(())
/// ```
pub fn max_keys_and_indices<'i, 'o, G: IntoSegments<'i>, I: Index>(
    segments: G,
    k: impl KArg<'i, G::Memory>,
    keys_out: impl Output<'o, Elem = G::Key, Memory = G::Memory>,
    indices_out: impl Output<'o, Elem = I, Memory = G::Memory>,
) -> Request<'i, 'o, G::Key, G::Memory, G::Bound, KeysAndIndices<I>> {
    select(Direction::Largest, segments, k).keys_and_indices(keys_out, indices_out)
}

/// Selects the `k` smallest keys of each segment.
///
/// See [`select`] for the layout and padding of the output.
///
/// ```
/// use cluster_topk::prelude::*;
/// let mut out = [0; 2];
/// min_keys(&[3, 1, 4, 1, 5], 2, &mut out).run(&Env::cpu())?;
/// assert_eq!(out, [1, 1]);
/// # Ok::<(), cluster_topk::Error>(())
/// ```
pub fn min_keys<'i, 'o, G: IntoSegments<'i>>(
    segments: G,
    k: impl KArg<'i, G::Memory>,
    keys_out: impl Output<'o, Elem = G::Key, Memory = G::Memory>,
) -> Request<'i, 'o, G::Key, G::Memory, G::Bound, Keys> {
    select(Direction::Smallest, segments, k).keys(keys_out)
}

/// Selects the `k` smallest keys of each segment, together with their payloads.
///
/// `values[i]` is the payload of element `i` of the key buffer, so `values` must cover every segment. If you
/// only need indices, use [`min_keys_and_indices`], which reads no payloads. See [`select`] for the layout
/// and padding of the outputs.
///
/// ```
/// use cluster_topk::prelude::*;
/// let (keys, values) = ([0.5, 0.25, 0.75], [10u64, 20, 30]);
/// let (mut best, mut payloads) = ([0.0; 2], [0; 2]);
/// min_pairs(&keys, &values, 2, &mut best, &mut payloads).run(&Env::cpu())?;
/// assert_eq!((best, payloads), ([0.25, 0.5], [20, 10]));
/// # Ok::<(), cluster_topk::Error>(())
/// ```
pub fn min_pairs<'i, 'o, G: IntoSegments<'i>, V: Payload>(
    segments: G,
    values: impl Input<'i, Elem = V, Memory = G::Memory>,
    k: impl KArg<'i, G::Memory>,
    keys_out: impl Output<'o, Elem = G::Key, Memory = G::Memory>,
    values_out: impl Output<'o, Elem = V, Memory = G::Memory>,
) -> Request<'i, 'o, G::Key, G::Memory, G::Bound, Pairs<V>> {
    select(Direction::Smallest, segments, k).pairs(values, keys_out, values_out)
}

/// Selects the indices of the `k` smallest keys of each segment.
///
/// Indices are relative to the start of the segment. See [`select`] for the layout and padding of the output.
///
/// ```
/// use cluster_topk::prelude::*;
/// let mut out = [0u32; 2];
/// min_indices(&[3, 1, 4, 1, 5], 2, &mut out).run(&Env::cpu())?;
/// assert_eq!(out, [1, 3]);
/// # Ok::<(), cluster_topk::Error>(())
/// ```
pub fn min_indices<'i, 'o, G: IntoSegments<'i>, I: Index>(
    segments: G,
    k: impl KArg<'i, G::Memory>,
    indices_out: impl Output<'o, Elem = I, Memory = G::Memory>,
) -> Request<'i, 'o, G::Key, G::Memory, G::Bound, Indices<I>> {
    select(Direction::Smallest, segments, k).indices(indices_out)
}

/// Selects the `k` smallest keys of each segment, together with their indices.
///
/// Indices are relative to the start of the segment. See [`select`] for the layout and padding of the
/// outputs.
///
/// ```
/// use cluster_topk::prelude::*;
/// let (mut keys, mut indices) = ([0; 2], [0i64; 2]);
/// min_keys_and_indices(&[3, 1, 4, 1, 5], 2, &mut keys, &mut indices).run(&Env::cpu())?;
/// assert_eq!((keys, indices), ([1, 1], [1, 3]));
/// # Ok::<(), cluster_topk::Error>(())
/// ```
pub fn min_keys_and_indices<'i, 'o, G: IntoSegments<'i>, I: Index>(
    segments: G,
    k: impl KArg<'i, G::Memory>,
    keys_out: impl Output<'o, Elem = G::Key, Memory = G::Memory>,
    indices_out: impl Output<'o, Elem = I, Memory = G::Memory>,
) -> Request<'i, 'o, G::Key, G::Memory, G::Bound, KeysAndIndices<I>> {
    select(Direction::Smallest, segments, k).keys_and_indices(keys_out, indices_out)
}

/// Finds the `k`-th largest key of each segment, without writing the top `k` items.
///
/// The output has one element per segment.
///
/// ```
/// use cluster_topk::prelude::*;
/// let (scores, mut kth) = ([3, 1, 4, 1, 5, 9, 2, 6, 2, 5], [0; 2]);
/// kth_largest(Segments::rows(&scores, 2, 5), 2, &mut kth).run(&Env::cpu())?;
/// assert_eq!(kth, [4, 6]);
/// # Ok::<(), cluster_topk::Error>(())
/// ```
///
/// If a segment has fewer than `k` keys, the result is its smallest key. Nothing is written if `k` is 0 or
/// the segment is empty. See [`kth_keys`](Request::kth_keys) for details.
pub fn kth_largest<'i, 'o, G: IntoSegments<'i>>(
    segments: G,
    k: impl KArg<'i, G::Memory>,
    kth_keys: impl Output<'o, Elem = G::Key, Memory = G::Memory>,
) -> Request<'i, 'o, G::Key, G::Memory, G::Bound, Kth> {
    select(Direction::Largest, segments, k).kth(kth_keys)
}

/// Finds the `k`-th smallest key of each segment, without writing the top `k` items.
///
/// The output has one element per segment.
///
/// ```
/// use cluster_topk::prelude::*;
/// let (scores, mut kth) = ([3, 1, 4, 1, 5, 9, 2, 6, 2, 5], [0; 2]);
/// kth_smallest(Segments::rows(&scores, 2, 5), 2, &mut kth).run(&Env::cpu())?;
/// assert_eq!(kth, [1, 2]);
/// # Ok::<(), cluster_topk::Error>(())
/// ```
///
/// If a segment has fewer than `k` keys, the result is its largest key. Nothing is written if `k` is 0 or the
/// segment is empty. See [`kth_keys`](Request::kth_keys) for details.
pub fn kth_smallest<'i, 'o, G: IntoSegments<'i>>(
    segments: G,
    k: impl KArg<'i, G::Memory>,
    kth_keys: impl Output<'o, Elem = G::Key, Memory = G::Memory>,
) -> Request<'i, 'o, G::Key, G::Memory, G::Bound, Kth> {
    select(Direction::Smallest, segments, k).kth(kth_keys)
}
