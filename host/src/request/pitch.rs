//! The distance between output rows.

use super::{KeysAndIndices, Pairs, Request};
use crate::args::Argument;
use crate::call::PayloadOut;
use crate::key::Key;
use crate::memory::Memory;
use crate::payload::{Index, Payload};

/// Outputs of keys together with indices or values: [`KeysAndIndices`] and [`Pairs`].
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
    /// The distance between the starts of neighbouring output rows, in elements.
    ///
    /// The default is the upper bound of `k`. With more than one segment it must be at least the upper bound
    /// of `k`, or beside `without_fill` the smaller of that and the longest segment.
    /// The longest segment is the declared one, whatever the data: for ragged segments `max_length`, or
    /// without it the whole key buffer. k-th keys are one element per segment, whatever the pitch.
    pub fn output_pitch(mut self, elements: usize) -> Self {
        // Without items there are no rows.
        if self.call.keys_out.is_some() || !matches!(self.call.payload, PayloadOut::None) {
            self.call.pitch = Some(elements);
        }
        self
    }

    /// The row pitch of the key output, if it differs from that of the indices or values.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let scores = [0.1f32, 0.9, 0.4, 0.9, /**/ 0.7, 0.2, 0.8, 0.3]; // two rows
    /// let (mut best, mut place) = ([0.0; 4], [0u32; 6]);
    /// max_keys_and_indices(Segments::rows(&scores, 2, 4), 2, &mut best, &mut place)
    ///     .output_pitch(4)
    ///     .keys_pitch(2)
    ///     .run(&Env::cpu())?;
    /// assert_eq!((best, place), ([0.9, 0.9, 0.8, 0.7], [1, 3, 0, 0, 2, 0]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// The GPU engine then launches additional kernels, and needs a [`workspace`](Self::workspace) of 4 bytes
    /// for each item.
    pub fn keys_pitch(mut self, elements: usize) -> Self
    where
        O: WithTwoOutputs,
    {
        self.call.keys_pitch = Some(elements);
        self
    }

    /// Fills each row up to the [pitch](Self::output_pitch) of its
    /// output, and not only up to the `k` of its segment.
    ///
    /// Each output then holds segments × pitch elements, and each pitch is at least the upper bound of `k`,
    /// also for a single segment. Beside [`without_fill`](Self::without_fill) the call returns
    /// [`Error::FillMissing`](crate::Error::FillMissing).
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let (rows, ks) = (Segments::rows(&[3, 1, 4, /**/ 1, 5, 9], 2, 3), DeferredSequence::new(&[1, 2]).bounds(0..=3));
    /// let mut best = [0i32; 6];
    /// max_indices(rows, ks, &mut best).fill_to_pitch().run(&Env::cpu())?;
    /// assert_eq!(best, [2, -1, -1, 2, 1, -1]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    pub fn fill_to_pitch(mut self) -> Self {
        self.call.fills_to_pitch = true;
        self
    }
}
