//! Top-k of ragged segments with ragged output, in CSR format and without padding.
//!
//! An ordinary selection pads every output row to the same pitch. Here the rows are stored back to back, so
//! the outputs only need room for the items that are actually selected.
//!
//! ```
//! use cluster_topk::{Direction::Largest, prelude::*};
//!
//! // The better half of the nodes of three graphs.
//! let (scores, graphs, ks) = ([3, 1, 4, 1, /**/ /**/ 5, 9], [0, 4, 4, 6], [2, 0, 1]);
//! let (mut best, mut nodes, mut offsets) = ([0; 3], [0; 3], [0; 4]);
//! select(Largest, Segments::ragged(&scores, &graphs), DeferredSequence::new(&ks).bounds(0..=2))
//!     .packed(&mut best, &mut nodes, &mut offsets)
//!     .global_indices()
//!     .run(&Env::cpu())?;
//! assert_eq!((best, nodes, offsets), ([4, 3, 9], [2, 0, 5], [0, 2, 2, 3]));
//! # Ok::<(), cluster_topk::Error>(())
//! ```
//!
//! The environment's target architectures and backend are ignored.
//!
//! # Cost
//!
//! The segments are grouped into *classes* by length, and each class covers lengths up to eight times those
//! of the previous class. Each class gets its own selection. This limits the intermediate buffers to eight
//! slots per key and per segment.
//!
//! A GPU needs three or more launches for each class. The host cannot see which classes are empty, so it runs
//! all classes up to the segments' [`max_length`](crate::Segments::max_length). A GPU also needs the
//! workspace of the selections, plus up to 32 bytes per key and 56 bytes per segment.

#[cfg(feature = "gpu")]
mod device;
mod host;

use crate::args::LoweredArg;
use crate::call::{Call, EligibilityOptions, EnvSpec, PayloadOut, SegmentLayout};
use crate::env::BackendOverride;
use crate::error::{BufferName, Error};
use crate::key::{Key, NanOrder};
use crate::memory::{Memory, Output};
use crate::request::{Selecting, select};
use crate::requirement::Contract;
use crate::rows::{check_mask_size, checked_max_k};
use crate::segments::{Segments, WholeBuffer};
use crate::table::Mask;
use crate::validate::{check_buffer_len, checked_max_length, checked_segment_count};
use core::ops::RangeInclusive;

impl<'i, K: Key, M: Memory, S> Selecting<'i, K, M, S> {
    /// Writes the selected keys and indices of ragged segments in [packed](self) form, without padding.
    ///
    /// The min(`k`, length) items of segment `i` are stored in the range `offsets_out[i]..offsets_out[i + 1]`
    /// of both outputs. Elements after the last row are left unchanged.
    ///
    /// In host memory, it is an error if an output is too short. In device memory, the rows and their offsets
    /// are truncated to fit the shorter of the two outputs.
    pub fn packed<'o>(
        self,
        keys_out: impl Output<'o, Elem = K, Memory = M>,
        indices_out: impl Output<'o, Elem = i64, Memory = M>,
        offsets_out: impl Output<'o, Elem = i64, Memory = M>,
    ) -> Packing<'i, 'o, K, M> {
        Packing {
            whole_call: self.into_request::<()>(None, PayloadOut::None).call,
            keys_out: keys_out.into_view_mut(),
            indices_out: indices_out.into_view_mut(),
            offsets_out: offsets_out.into_view_mut(),
            has_global_indices: false,
        }
    }
}

/// A selection with packed output that is ready to `run`. Returned by [`Selecting::packed`].
#[must_use = "nothing is written before `run`"]
pub struct Packing<'i, 'o, K: Key, M: Memory> {
    /// The caller's selection over all segments, with no outputs attached. It is never run itself: each
    /// length class runs a selection that is derived from it.
    whole_call: Call<'i, 'o, K, M>,
    keys_out: M::ViewMut<'o, K>,
    indices_out: M::ViewMut<'o, i64>,
    offsets_out: M::ViewMut<'o, i64>,
    has_global_indices: bool,
}

/// The dimensions of a validated call. All fields except `segment_count` are upper bounds.
#[derive(Clone, Copy)]
struct PackingShape {
    segment_count: usize,
    /// The number of keys in all segments together.
    total_keys: usize,
    /// The length of the longest segment.
    max_len: usize,
    max_k: usize,
}

impl<'i, 'o, K: Key, M: Memory> Packing<'i, 'o, K, M> {
    /// Restricts the selection to keys whose bit is set, like [`Request::mask`](crate::Request::mask).
    ///
    /// The bits are relative to the start of each segment. A segment with fewer than `k` allowed keys gets a
    /// shorter output row.
    ///
    /// ```
    /// use cluster_topk::{Direction::Largest, Mask, prelude::*};
    ///
    /// let (mut best, mut indices, mut offsets) = ([0; 3], [0; 3], [0; 3]);
    /// select(Largest, Segments::ragged(&[3, 1, 4, /**/ 5, 9], &[0, 3, 5]), 2)
    ///     .packed(&mut best, &mut indices, &mut offsets)
    ///     .mask(Mask::rows(&[0b010u32, 0b11], 1))
    ///     .run(&Env::cpu())?;
    /// assert_eq!((best, offsets), ([1, 9, 5], [0, 1, 3]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    pub fn mask(mut self, mask: Mask<'i, M>) -> Self {
        self.whole_call.eligibility.mask = Some(mask);
        self
    }

    /// Compares keys by absolute value. See [`Request::by_magnitude`](crate::Request::by_magnitude).
    pub fn by_magnitude(mut self) -> Self {
        self.whole_call.eligibility.by_magnitude = true;
        self
    }

    /// Sets where NaNs rank among the keys. See [`Request::nan_order`](crate::Request::nan_order).
    pub fn nan_order(mut self, nans: NanOrder) -> Self {
        self.whole_call.eligibility.nan_order = nans;
        self
    }

    /// Makes the output indices relative to the start of the key buffer, instead of the start of each
    /// segment.
    pub fn global_indices(self) -> Self {
        Self { has_global_indices: true, ..self }
    }

    /// Provides scratch memory, like [`Request::workspace`](crate::Request::workspace). Calls on host memory
    /// need none.
    pub fn workspace(mut self, bytes: impl Output<'o, Elem = u8, Memory = M>) -> Self {
        self.whole_call.workspace = Some(bytes.into_view_mut());
        self
    }

    /// Runs the checks that read no buffer, and therefore apply to both host and device memory.
    fn validate(&self) -> Result<PackingShape, Error> {
        let SegmentLayout::Ragged { offsets, max_length } = &self.whole_call.layout else {
            return Err(Error::NotRagged);
        };
        if self.whole_call.element_stride == 0 {
            return Err(Error::ZeroStride);
        }
        let cluster_width = 1;
        let segment_count =
            checked_segment_count(offsets.len().saturating_sub(1) as i128, cluster_width)? as usize;
        let total_keys = M::view_len::<K>(&self.whole_call.keys).div_ceil(self.whole_call.element_stride);
        check_buffer_len(
            BufferName::OffsetsOut,
            segment_count as u128 + 1,
            M::view_mut_len::<i64>(&self.offsets_out),
        )?;
        let max_len = total_keys.min(checked_max_length(*max_length)? as usize);
        // In host memory, the selection also checks the mask against the actual segment lengths.
        check_mask_size(
            self.whole_call.eligibility.mask,
            segment_count,
            self.whole_call.layout.declared_lengths(),
        )?;
        Ok(PackingShape {
            segment_count,
            total_keys,
            max_len,
            max_k: checked_max_k(self.whole_call.k, segment_count)?,
        })
    }
}

impl PackingShape {
    /// Groups the segments into *length classes*, each of which gets its own selection. Returns the range of
    /// segment lengths of each class, shortest first. There is always at least one class.
    ///
    /// The first class ends at eight times the mean length, and each later class ends at eight times the end
    /// of the previous one. No class extends beyond `max_len`. For example, a mean of 10 and a `max_len` of
    /// 1,000 give `1..=80`, `81..=640` and `641..=1000`. Empty segments belong to no class.
    fn length_classes(self) -> impl Iterator<Item = RangeInclusive<usize>> {
        // A class starts right after `previous_end`, and ends at eight times `base_len`.
        let class_after = move |previous_end: usize, base_len: usize| {
            previous_end + 1..=base_len.saturating_mul(8).min(self.max_len)
        };
        let mean_len = self.total_keys.div_ceil(self.segment_count.max(1));
        core::iter::successors(Some(class_after(0, mean_len)), move |class| {
            (*class.end() < self.max_len).then(|| class_after(*class.end(), *class.end()))
        })
    }
}

/// Returns the selection for the `segments` of one length class, with the direction, key order and stride of
/// `whole_call`. It writes only indices, and does not pad its rows.
fn class_selection_call<'i, 'o, K: Key, M: Memory>(
    whole_call: &Call<'_, '_, K, M>,
    segments: Segments<'i, K, M, WholeBuffer>,
    ks: LoweredArg<'i, M>,
    mask: Option<Mask<'i, M>>,
    indices: impl Output<'o, Elem = u32, Memory = M>,
) -> Call<'i, 'o, K, M> {
    let EligibilityOptions { nan_order, by_magnitude, .. } = whole_call.eligibility;
    let segments = segments.element_stride(whole_call.element_stride);
    Call {
        eligibility: EligibilityOptions { mask, nan_order, by_magnitude, ..EligibilityOptions::ALL_KEYS },
        ..select(whole_call.direction, segments, ks).indices(indices).without_fill().call
    }
}

/// Returns the contract and backend for the selection of each length class.
const fn selection_spec(contract: Contract) -> EnvSpec {
    EnvSpec { contract, backend: BackendOverride::Automatic }
}

impl<K: Key, M: Memory> core::fmt::Debug for Packing<'_, '_, K, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Packing")
            .field("direction", &self.whole_call.direction)
            .field("k", &self.whole_call.k.source)
            .finish_non_exhaustive()
    }
}
