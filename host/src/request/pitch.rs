//! The options that set the row stride of the outputs.

use super::{KeysAndIndices, Pairs, Request};
use crate::args::Argument;
use crate::key::Key;
use crate::memory::Memory;
use crate::payload::{Index, Payload};

/// Implemented by the output kinds that have two buffers: [`KeysAndIndices`] and [`Pairs`].
#[diagnostic::on_unimplemented(
    message = "this request has one output, and so one pitch",
    label = "there is no other output",
    note = "set the pitch by `output_pitch`"
)]
pub trait WithTwoOutputs: sealed::Sealed {}
impl<I: Index> WithTwoOutputs for KeysAndIndices<I> {}
impl<V: Payload> WithTwoOutputs for Pairs<V> {}

mod sealed {
    pub trait Sealed {}
    impl<I> Sealed for super::KeysAndIndices<I> {}
    impl<V> Sealed for super::Pairs<V> {}
}

impl<'i, 'o, K: Key, M: Memory, S: Argument<'i, M>, O> Request<'i, 'o, K, M, S, O> {
    /// Sets the row stride of the outputs, in elements. The default is the upper bound of `k`.
    ///
    /// If there is more than one segment, the pitch must be at least the upper bound of `k`. With
    /// `without_fill`, the declared maximum segment length is enough if that is smaller. The actual lengths
    /// do not count. For ragged segments, the declared maximum is `max_length`, or the size of the whole key
    /// buffer if you did not set one.
    ///
    /// The pitch does not apply to k-th keys, which always take one element per segment.
    pub fn output_pitch(mut self, elements: usize) -> Self {
        // A request that only writes k-th keys has no output rows.
        if self.call.writes_items() {
            self.call.output_pitch = Some(elements);
        }
        self
    }

    /// Sets a separate row stride for the key output, if it differs from that of the indices or payloads.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let scores = [0.1f32, 0.9, 0.4, 0.9, /**/ 0.7, 0.2, 0.8, 0.3]; // two rows
    /// let (mut best, mut indices) = ([0.0; 4], [0u32; 6]);
    /// max_keys_and_indices(Segments::rows(&scores, 2, 4), 2, &mut best, &mut indices)
    ///     .output_pitch(4)
    ///     .keys_pitch(2)
    ///     .run(&Env::cpu())?;
    /// assert_eq!((best, indices), ([0.9, 0.9, 0.8, 0.7], [1, 3, 0, 0, 2, 0]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// With this option the GPU engine launches additional kernels, and needs a
    /// [`workspace`](Self::workspace) of 4 bytes per item.
    pub fn keys_pitch(mut self, elements: usize) -> Self
    where
        O: WithTwoOutputs,
    {
        self.call.keys_pitch = Some(elements);
        self
    }

    /// Pads each output row up to the full [pitch](Self::output_pitch), instead of up to the segment's `k`.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let (rows, ks) = (Segments::rows(&[3, 1, 4, /**/ 1, 5, 9], 2, 3), DeferredSequence::new(&[1, 2]).bounds(0..=3));
    /// let mut best = [0i32; 6];
    /// max_indices(rows, ks, &mut best).fill_to_pitch().run(&Env::cpu())?;
    /// assert_eq!(best, [2, -1, -1, 2, 1, -1]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// Each output buffer must then hold segments × pitch elements, and each pitch must be at least the upper
    /// bound of `k`, even for a single segment. Combining this option with
    /// [`without_fill`](Self::without_fill) returns [`Error::FillMissing`](crate::Error::FillMissing).
    pub fn fill_to_pitch(mut self) -> Self {
        self.call.fills_to_pitch = true;
        self
    }
}
