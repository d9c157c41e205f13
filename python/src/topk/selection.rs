//! A call in plain numbers, and the request that it becomes.

use super::fill::element;
use super::options::{IndexOffsets, Lengths, Tables};
use super::ragged::Ragged;
use super::results::Outputs;
use super::rows::Rows;
use super::uneven::Runs;
use crate::buffer::{Addressed, Buffer};
use crate::dtype::with_type;
use crate::inputs::bounded;
use cluster_topk::args::{Argument, Deferred, DeferredSequence, Lowered, OffsetArg};
use cluster_topk::request::WithIndices;
use cluster_topk::requirement::Contract;
use cluster_topk::{Key, NanOrder, Request, Segments};

pub(super) struct Selection<'t> {
    pub(super) direction: cluster_topk::Direction,
    pub(super) contract: Contract,
    pub(super) nans: NanOrder,
    pub(super) keys: Buffer,
    pub(super) rows: Rows,
    /// How the only row is cut, if it is.
    pub(super) ragged: Option<Ragged>,
    pub(super) k: usize,
    pub(super) tables: &'t Tables,
    /// The value and the index.
    pub(super) fill: Option<[[u8; 8]; 2]>,
    pub(super) outputs: &'t Outputs<Option<Buffer>>,
    /// The distance between their rows of items, if it is not `k`.
    pub(super) pitch: Option<usize>,
}

/// What is done with a request. It is no closure, since the request's type depends on the arrays.
pub(super) trait Action<'a, M: Addressed> {
    type Output;
    fn on<K: Key, S: Argument<'a, M>, O>(self, request: Request<'a, 'a, K, M, S, O>) -> Self::Output;
}

/// Borrows an input in memory `M`, in a function whose caller has promised that it may. The buffer has chosen
/// the type, or the import has checked it.
macro_rules! read {
    ($buffer:expr, $T:ty) => {
        // SAFETY: see the macro.
        unsafe { M::read::<$T>($buffer) }
    };
}

/// The same for an output.
macro_rules! written {
    ($buffer:expr, $T:ty) => {
        // SAFETY: see the macro.
        unsafe { M::written::<$T>($buffer) }
    };
}

impl Selection<'_> {
    /// Calls `work` with the selection of each of the `runs`, whose rows are those of this one. Without runs
    /// it gets this one.
    #[inline]
    pub(super) fn for_each_run<E>(
        &self,
        runs: Option<&Runs>,
        mut work: impl FnMut(&Selection<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(runs) = runs else { return work(self) };
        let pitch = self.pitch.unwrap_or(self.k);
        runs.starts().try_for_each(|(element, row)| {
            let outputs = &self.outputs.skip(row, pitch);
            work(&Selection { keys: self.keys.skip(element), outputs, ..self.first_run(Some(runs)) })
        })
    }

    /// That of the first of the `runs`. All have its plan, and its size of workspace.
    pub(super) fn first_run(&self, runs: Option<&Runs>) -> Self {
        let pitch = runs.map(|runs| runs.result_step * self.pitch.unwrap_or(self.k)).or(self.pitch);
        Self { pitch, ..*self }
    }

    /// # Safety
    ///
    /// The buffers lie in `M`, and are as [`Addressed`] requires for inputs and outputs.
    pub(super) unsafe fn apply<'a, M: Addressed, A: Action<'a, M>>(&self, action: A) -> A::Output {
        // SAFETY: the caller's promise.
        with_type!(self.keys.dtype, K => unsafe { self.with_segments::<K, M, A>(action) })
    }

    /// # Safety
    ///
    /// As for [`apply`](Self::apply), here and in the functions below; the keys are `K`s.
    unsafe fn with_segments<'a, K: Key, M: Addressed, A: Action<'a, M>>(&self, action: A) -> A::Output {
        let segments = match (self.rows, self.ragged) {
            (Rows::Pitched { count, length: length_of_array, pitch, stride }, None) => {
                let lengths = self.tables.lengths;
                let most = lengths.map_or(length_of_array, |lengths| lengths.most.min(length_of_array));
                // SAFETY: the caller's promise.
                let length = unsafe { bounded(lengths.map(|lengths| lengths.sizes), most) };
                let mut rows =
                    Segments::rows(read!(self.keys, K), count, length).pitch(pitch).element_stride(stride);
                if let Some(starts) = self.tables.starts {
                    rows = with_type!(starts.dtype, T in integers => rows.starts(read!(starts, T)).starts_within(length_of_array));
                }
                if let Some(Lengths { sizes, are_ends, next_n, .. }) = lengths {
                    rows = rows.next_n(next_n);
                    if are_ends {
                        rows = with_type!(sizes.dtype, T in integers => rows.ends(read!(sizes, T)));
                    }
                }
                // SAFETY: as above.
                return unsafe { self.with_items(rows, action) };
            }
            (Rows::Pitched { stride, .. }, Some(ragged)) => {
                // SAFETY: as above.
                unsafe { ragged.segments(self.keys) }.element_stride(stride)
            }
            (Rows::Axis { shape, stride }, _) => {
                Segments::axis(read!(self.keys, K), shape).element_stride(stride)
            }
        };
        // SAFETY: as above.
        unsafe { self.with_items(segments, action) }
    }

    /// Chooses the entry point by the outputs.
    unsafe fn with_items<'a, K: Key, M: Addressed, S: Argument<'a, M>, A: Action<'a, M>>(
        &self,
        segments: Segments<'a, K, M, S>,
        action: A,
    ) -> A::Output {
        // SAFETY: the caller's promise.
        let k = unsafe { bounded::<M>(self.tables.ks, self.k) };
        let selection = cluster_topk::select(self.direction, segments, k);
        macro_rules! finish {
            ($request:expr, $fill:pat => $($element:ident),*) => {{
                let request = if let Some($fill) = self.fill { $request.fill_with($(element($element)),*) } else { $request };
                // SAFETY: the caller's promise.
                action.on(unsafe { self.with_options(request) })
            }};
        }
        macro_rules! with_indices {
            ($I:ident, $request:expr) => {{
                let mut request = $request;
                if let Some(raw) = self.outputs.raw_indices {
                    request = request.raw_indices(written!(raw, $I));
                }
                // SAFETY: the caller's promise.
                unsafe { self.with_index_map(request) }
            }};
        }
        match (self.outputs.values, self.outputs.indices, self.outputs.kth_values) {
            (values, Some(indices), _) => with_type!(indices.dtype, I in [I64 i64, I32 i32, U32 u32] => {
                let indices = written!(indices, I);
                if let Some(values) = values {
                    let request = selection.keys_and_indices(written!(values, K), indices);
                    let request = with_indices!(I, request);
                    finish!(request, [value, index] => value, index)
                } else {
                    let request = with_indices!(I, selection.indices(indices));
                    finish!(request, [_, index] => index)
                }
            }),
            (Some(values), None, _) => {
                let request = selection.keys(written!(values, K));
                finish!(request, [value, _] => value)
            }
            (None, None, kth) => {
                let kth = kth.expect("a call without items gets an output for its k-th keys");
                let request = selection.kth(written!(kth, K));
                // SAFETY: the caller's promise.
                action.on(unsafe { self.with_options(request) })
            }
        }
    }

    #[inline(always)]
    unsafe fn with_index_map<'a, K: Key, M: Addressed, S, O: WithIndices>(
        &self,
        mut request: Request<'a, 'a, K, M, S, O>,
    ) -> Request<'a, 'a, K, M, S, O> {
        if let Some(offsets) = self.tables.index_offsets {
            // SAFETY: the caller's promise.
            request = request.index_offsets(unsafe { lowered(offsets) });
        }
        if let Some((table, page_size)) = self.tables.pages {
            // SAFETY: as above.
            request = request.paged(unsafe { table.pages() }, page_size);
        }
        request
    }

    /// Adds what every request takes. A request is hundreds of bytes, so it is moved only for the options
    /// that are given.
    #[inline(always)]
    unsafe fn with_options<'a, K: Key, M: Addressed, S: Argument<'a, M>, O>(
        &self,
        request: Request<'a, 'a, K, M, S, O>,
    ) -> Request<'a, 'a, K, M, S, O> {
        let &Tables { mask, always: [first, last], skips_negative_infinity, by_magnitude, .. } = self.tables;
        let outputs = self.outputs;
        let mut request = request.nan_order(self.nans).always_first(first).always_last(last);
        if let Some(pitch) = self.pitch {
            request = request.output_pitch(pitch);
        }
        if self.tables.fills_to_pitch && outputs.values.or(outputs.indices).is_some() {
            request = request.fill_to_pitch();
        }
        if let Some(mask) = mask {
            // SAFETY: the caller's promise.
            request = request.mask(unsafe { mask.mask() });
        }
        if skips_negative_infinity {
            request = request.skip_negative_infinity();
        }
        if by_magnitude {
            request = request.by_magnitude();
        }
        // Without items the entry point has borrowed it.
        if let Some(kth) = outputs.kth_values.filter(|_| outputs.values.or(outputs.indices).is_some()) {
            request = request.kth_keys(written!(kth, K));
        }
        // Counts are below 2^31, so int32 has the same bits.
        if let Some(counts) = outputs.item_counts {
            request = request.item_counts(written!(counts, u32));
        }
        if let Some(counts) = outputs.better_counts {
            request = request.better_counts(written!(counts, u32));
        }
        if let Some(counts) = outputs.tie_counts {
            request = request.tie_counts(written!(counts, u32));
        }
        request
    }
}

/// # Safety
///
/// The buffer is as [`Addressed::read`] requires.
unsafe fn lowered<'a, M: Addressed>(offsets: IndexOffsets) -> Lowered<'a, M> {
    match offsets {
        IndexOffsets::Number(number) => number.lower_offset(),
        IndexOffsets::Shared(one) => {
            with_type!(one.dtype, T in integers => Deferred::new(read!(one, T)).lower_offset())
        }
        IndexOffsets::Rows(each) => {
            with_type!(each.dtype, T in integers => DeferredSequence::new(read!(each, T)).lower_offset())
        }
    }
}
