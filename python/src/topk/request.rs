//! A call in plain numbers, and the request that it becomes.

use super::fill::element_from_bytes;
use super::options::{IndexOffsets, RowLengths, RowOptions};
use super::ragged::RaggedRows;
use super::results::Outputs;
use super::rows::RowLayout;
use super::uneven::RowRuns;
use crate::buffer::{BorrowableMemory, Buffer};
use crate::dtype::with_type;
use crate::inputs::lower_with_max;
use cluster_topk::args::{Argument, Deferred, DeferredSequence, LoweredArg, OffsetArg};
use cluster_topk::request::WithIndices;
use cluster_topk::requirement::Contract;
use cluster_topk::{Key, NanOrder, Request, Segments};

pub(super) struct RawSelection<'t> {
    pub(super) direction: cluster_topk::Direction,
    pub(super) contract: Contract,
    pub(super) nans: NanOrder,
    pub(super) keys: Buffer,
    pub(super) rows: RowLayout,
    /// How the only row is cut, if it is.
    pub(super) ragged: Option<RaggedRows>,
    pub(super) k: usize,
    pub(super) row_options: &'t RowOptions,
    /// The value and the index.
    pub(super) fill: Option<[[u8; 8]; 2]>,
    pub(super) outputs: &'t Outputs<Option<Buffer>>,
    /// The distance between their rows of items, if it is not `k`.
    pub(super) output_pitch: Option<usize>,
}

/// What is done with a request. It is no closure, since the request's type depends on the arrays.
pub(super) trait RequestAction<'a, M: BorrowableMemory> {
    type Output;
    fn perform<K: Key, S: Argument<'a, M>, O>(self, request: Request<'a, 'a, K, M, S, O>) -> Self::Output;
}

/// Borrows an input in memory `M`, in a function whose caller has promised that it may. The buffer has chosen
/// the type, or the import has checked it.
macro_rules! borrow_input {
    ($buffer:expr, $T:ty) => {
        // SAFETY: see the macro.
        unsafe { M::borrow_input::<$T>($buffer) }
    };
}

/// The same for an output.
macro_rules! borrow_output {
    ($buffer:expr, $T:ty) => {
        // SAFETY: see the macro.
        unsafe { M::borrow_output::<$T>($buffer) }
    };
}

impl RawSelection<'_> {
    /// Calls `work` with the selection of each of the `runs`, whose rows are those of this one. Without runs
    /// it gets this one.
    #[inline]
    pub(super) fn for_each_run<E>(
        &self,
        runs: Option<&RowRuns>,
        mut work: impl FnMut(&RawSelection<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(runs) = runs else { return work(self) };
        let pitch = self.output_pitch.unwrap_or(self.k);
        runs.starts().try_for_each(|(element, row)| {
            let outputs = &self.outputs.skip_rows(row, pitch);
            work(&RawSelection { keys: self.keys.skip(element), outputs, ..self.first_run(Some(runs)) })
        })
    }

    /// That of the first of the `runs`. All have its plan, and its size of workspace.
    pub(super) fn first_run(&self, runs: Option<&RowRuns>) -> Self {
        let pitch = runs
            .map(|runs| runs.output_row_stride * self.output_pitch.unwrap_or(self.k))
            .or(self.output_pitch);
        Self { output_pitch: pitch, ..*self }
    }

    /// # Safety
    ///
    /// The buffers lie in `M`, and are as [`BorrowableMemory`] requires for inputs and outputs.
    pub(super) unsafe fn apply<'a, M: BorrowableMemory, A: RequestAction<'a, M>>(
        &self,
        action: A,
    ) -> A::Output {
        // SAFETY: the caller's promise.
        with_type!(self.keys.dtype, K => unsafe { self.with_segments::<K, M, A>(action) })
    }

    /// # Safety
    ///
    /// As for [`apply`](Self::apply), here and in the functions below; the keys are `K`s.
    unsafe fn with_segments<'a, K: Key, M: BorrowableMemory, A: RequestAction<'a, M>>(
        &self,
        action: A,
    ) -> A::Output {
        let segments = match (self.rows, self.ragged) {
            (RowLayout::Pitched { count, length: length_of_array, pitch, stride }, None) => {
                let lengths = self.row_options.lengths;
                let most = lengths.map_or(length_of_array, |lengths| lengths.max_length.min(length_of_array));
                // SAFETY: the caller's promise.
                let length = unsafe { lower_with_max(lengths.map(|lengths| lengths.sizes), most) };
                let mut rows = Segments::rows(borrow_input!(self.keys, K), count, length)
                    .pitch(pitch)
                    .element_stride(stride);
                if let Some(starts) = self.row_options.starts {
                    rows = with_type!(starts.dtype, T in integers => rows.starts(borrow_input!(starts, T)).starts_within(length_of_array));
                }
                if let Some(RowLengths { sizes, are_ends, next_n, .. }) = lengths {
                    rows = rows.next_n(next_n);
                    if are_ends {
                        rows = with_type!(sizes.dtype, T in integers => rows.ends(borrow_input!(sizes, T)));
                    }
                }
                // SAFETY: as above.
                return unsafe { self.with_outputs(rows, action) };
            }
            (RowLayout::Pitched { stride, .. }, Some(ragged)) => {
                // SAFETY: as above.
                unsafe { ragged.as_segments(self.keys) }.element_stride(stride)
            }
            (RowLayout::Axis { shape, stride }, _) => {
                Segments::axis(borrow_input!(self.keys, K), shape).element_stride(stride)
            }
        };
        // SAFETY: as above.
        unsafe { self.with_outputs(segments, action) }
    }

    /// Chooses the entry point by the outputs.
    unsafe fn with_outputs<'a, K: Key, M: BorrowableMemory, S: Argument<'a, M>, A: RequestAction<'a, M>>(
        &self,
        segments: Segments<'a, K, M, S>,
        action: A,
    ) -> A::Output {
        // SAFETY: the caller's promise.
        let k = unsafe { lower_with_max::<M>(self.row_options.ks, self.k) };
        let selection = cluster_topk::select(self.direction, segments, k);
        macro_rules! fill_and_perform {
            ($request:expr, $fill:pat => $($element:ident),*) => {{
                let request = if let Some($fill) = self.fill { $request.fill_with($(element_from_bytes($element)),*) } else { $request };
                // SAFETY: the caller's promise.
                action.perform(unsafe { self.with_options(request) })
            }};
        }
        macro_rules! with_indices {
            ($I:ident, $request:expr) => {{
                let mut request = $request;
                if let Some(raw) = self.outputs.raw_indices {
                    request = request.raw_indices(borrow_output!(raw, $I));
                }
                // SAFETY: the caller's promise.
                unsafe { self.with_index_map(request) }
            }};
        }
        match (self.outputs.values, self.outputs.indices, self.outputs.kth_values) {
            (values, Some(indices), _) => with_type!(indices.dtype, I in [I64 i64, I32 i32, U32 u32] => {
                let indices = borrow_output!(indices, I);
                if let Some(values) = values {
                    let request = selection.keys_and_indices(borrow_output!(values, K), indices);
                    let request = with_indices!(I, request);
                    fill_and_perform!(request, [value, index] => value, index)
                } else {
                    let request = with_indices!(I, selection.indices(indices));
                    fill_and_perform!(request, [_, index] => index)
                }
            }),
            (Some(values), None, _) => {
                let request = selection.keys(borrow_output!(values, K));
                fill_and_perform!(request, [value, _] => value)
            }
            (None, None, kth) => {
                let kth = kth.expect("a call without items gets an output for its k-th keys");
                let request = selection.kth(borrow_output!(kth, K));
                // SAFETY: the caller's promise.
                action.perform(unsafe { self.with_options(request) })
            }
        }
    }

    #[inline(always)]
    unsafe fn with_index_map<'a, K: Key, M: BorrowableMemory, S, O: WithIndices>(
        &self,
        mut request: Request<'a, 'a, K, M, S, O>,
    ) -> Request<'a, 'a, K, M, S, O> {
        if let Some(offsets) = self.row_options.index_offsets {
            // SAFETY: the caller's promise.
            request = request.index_offsets(unsafe { lower_index_offsets(offsets) });
        }
        if let Some((table, page_size)) = self.row_options.pages {
            // SAFETY: as above.
            request = request.paged(unsafe { table.as_page_table() }, page_size);
        }
        request
    }

    /// Adds what every request takes. A request is hundreds of bytes, so it is moved only for the options
    /// that are given.
    #[inline(always)]
    unsafe fn with_options<'a, K: Key, M: BorrowableMemory, S: Argument<'a, M>, O>(
        &self,
        request: Request<'a, 'a, K, M, S, O>,
    ) -> Request<'a, 'a, K, M, S, O> {
        let &RowOptions {
            mask, always_selected: [first, last], skips_negative_infinity, by_magnitude, ..
        } = self.row_options;
        let outputs = self.outputs;
        let mut request = request.nan_order(self.nans).always_first(first).always_last(last);
        if let Some(pitch) = self.output_pitch {
            request = request.output_pitch(pitch);
        }
        if self.row_options.fills_to_pitch && outputs.values.or(outputs.indices).is_some() {
            request = request.fill_to_pitch();
        }
        if let Some(mask) = mask {
            // SAFETY: the caller's promise.
            request = request.mask(unsafe { mask.as_mask() });
        }
        if skips_negative_infinity {
            request = request.skip_negative_infinity();
        }
        if by_magnitude {
            request = request.by_magnitude();
        }
        // Without items the entry point has borrowed it.
        if let Some(kth) = outputs.kth_values.filter(|_| outputs.values.or(outputs.indices).is_some()) {
            request = request.kth_keys(borrow_output!(kth, K));
        }
        // Counts are below 2^31, so int32 has the same bits.
        if let Some(counts) = outputs.item_counts {
            request = request.item_counts(borrow_output!(counts, u32));
        }
        if let Some(counts) = outputs.better_counts {
            request = request.better_counts(borrow_output!(counts, u32));
        }
        if let Some(counts) = outputs.tie_counts {
            request = request.tie_counts(borrow_output!(counts, u32));
        }
        request
    }
}

/// # Safety
///
/// The buffer is as [`BorrowableMemory::borrow_input`] requires.
unsafe fn lower_index_offsets<'a, M: BorrowableMemory>(offsets: IndexOffsets) -> LoweredArg<'a, M> {
    match offsets {
        IndexOffsets::Scalar(number) => number.lower_offset(),
        IndexOffsets::Shared(one) => {
            with_type!(one.dtype, T in integers => Deferred::new(borrow_input!(one, T)).lower_offset())
        }
        IndexOffsets::PerRow(each) => {
            with_type!(each.dtype, T in integers => DeferredSequence::new(borrow_input!(each, T)).lower_offset())
        }
    }
}
