//! A selection as plain data, and the conversion to the library's typed [`Request`].
//!
//! [`RawSelection::apply`] builds the request in steps, each of which turns run-time properties into type
//! parameters: first the key type, then the layout of the rows, then the kinds of outputs. The request's type
//! differs from call to call, so it is passed on to a [`RequestAction`] instead of being returned.
//!
//! The `unsafe` functions here need *valid buffers*, which [`RawSelection::apply`] defines.

use super::booleans::UnpackedMask;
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
use cluster_topk::{Key, Mask, NanOrder, Request, Segments};

/// A selection whose arrays are untyped [`Buffer`]s. It does not keep the arrays alive.
pub(super) struct RawSelection<'t> {
    pub(super) direction: cluster_topk::Direction,
    pub(super) contract: Contract,
    pub(super) nans: NanOrder,
    pub(super) keys: Buffer,
    pub(super) rows: RowLayout,
    /// The ragged rows into which the single row of `rows` is divided, if any.
    pub(super) ragged: Option<RaggedRows>,
    pub(super) k: usize,
    pub(super) row_options: &'t RowOptions,
    /// The bytes of the padding value and of the padding index, if the call may need padding.
    pub(super) fill: Option<[[u8; 8]; 2]>,
    pub(super) outputs: &'t Outputs<Option<Buffer>>,
    /// The distance in elements between the rows of the item outputs (the values, indices and raw indices).
    /// `None` means `k`.
    pub(super) output_pitch: Option<usize>,
}

/// An operation on a [`Request`]. A closure would not do, because the request's type depends on the arrays'
/// dtypes, and closures cannot be generic.
pub(super) trait RequestAction<'a, M: BorrowableMemory> {
    type Output;
    fn perform<K: Key, S: Argument<'a, M>, O>(self, request: Request<'a, 'a, K, M, S, O>) -> Self::Output;
}

/// Borrows an input buffer in memory `M`, as elements of type `$T`.
///
/// Use it only in an `unsafe fn` that requires valid buffers, and only if `$T` matches the buffer's dtype.
macro_rules! borrow_input {
    ($buffer:expr, $T:ty) => {
        // SAFETY: the enclosing function's caller guarantees that the buffer stays readable in `M`, and `$T`
        // matches its dtype.
        unsafe { M::borrow_input::<$T>($buffer) }
    };
}

/// Borrows an output buffer in memory `M`, under the same rules as `borrow_input!`.
macro_rules! borrow_output {
    ($buffer:expr, $T:ty) => {
        // SAFETY: the enclosing function's caller guarantees exclusive access to the buffer in `M`, and `$T`
        // matches its dtype.
        unsafe { M::borrow_output::<$T>($buffer) }
    };
}

impl RawSelection<'_> {
    /// Calls `work` with one selection for each run of evenly spaced rows in [`runs`](RowRuns), or once with
    /// `self` if `runs` is `None`. `self.rows` must be the layout of a single run.
    #[inline]
    pub(super) fn for_each_run<E>(
        &self,
        runs: Option<&RowRuns>,
        mut work: impl FnMut(&RawSelection<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(runs) = runs else { return work(self) };
        let pitch = self.output_pitch.unwrap_or(self.k);
        runs.starts().try_for_each(|(key_offset, output_row)| {
            let outputs = &self.outputs.skip_rows(output_row, pitch);
            work(&RawSelection { keys: self.keys.skip(key_offset), outputs, ..self.first_run(Some(runs)) })
        })
    }

    /// Returns the selection for the first of the `runs`, or a copy of `self` if `runs` is `None`. All runs
    /// have the same plan and workspace size.
    pub(super) fn first_run(&self, runs: Option<&RowRuns>) -> Self {
        let pitch = runs
            .map(|runs| runs.output_row_stride * self.output_pitch.unwrap_or(self.k))
            .or(self.output_pitch);
        Self { output_pitch: pitch, ..*self }
    }

    /// Builds the library's request for this selection, and passes it to `action`.
    ///
    /// # Safety
    ///
    /// The selection must have *valid buffers*:
    ///
    /// * Each input must meet the conditions of [`BorrowableMemory::borrow_input`] for `M`, and each output
    ///   those of [`BorrowableMemory::borrow_output`].
    /// * The values and the k-th values must have the dtype of the keys, and the raw indices that of the
    ///   indices. The counts and the words of a packed mask must be 32-bit integers.
    ///
    /// In device memory, [placeholders](Buffer::unbounded) also count as valid if `action` accesses no
    /// buffer, for example if it only loads kernels.
    pub(super) unsafe fn apply<'a, M: BorrowableMemory, A: RequestAction<'a, M>>(
        &self,
        action: A,
    ) -> A::Output {
        // SAFETY: the caller guarantees valid buffers, and `K` is the keys' dtype.
        with_type!(self.keys.dtype, K => unsafe { self.with_segments::<K, M, A>(action) })
    }

    /// Builds the request's segments, and continues with [`with_outputs`](Self::with_outputs). The segments
    /// of the first match arm have another type than those of the other two, so that arm makes its own call.
    ///
    /// # Safety
    ///
    /// The buffers must be [valid](Self::apply), and the keys must be of type `K`.
    unsafe fn with_segments<'a, K: Key, M: BorrowableMemory, A: RequestAction<'a, M>>(
        &self,
        action: A,
    ) -> A::Output {
        let segments = match (self.rows, self.ragged) {
            (RowLayout::Pitched { count, length: array_length, pitch, stride }, None) => {
                let lengths = self.row_options.lengths;
                let max_length = lengths.map_or(array_length, |lengths| lengths.max_length.min(array_length));
                // SAFETY: the caller guarantees that the lengths stay readable in `M`.
                let length = unsafe { lower_with_max(lengths.map(|lengths| lengths.sizes), max_length) };
                let mut rows = Segments::rows(borrow_input!(self.keys, K), count, length)
                    .pitch(pitch)
                    .element_stride(stride);
                if let Some(starts) = self.row_options.starts {
                    // A row must end within the array's own row length, which can differ from the pitch in a
                    // view.
                    rows = with_type!(starts.dtype, T in integers => rows.starts(borrow_input!(starts, T)).starts_within(array_length));
                }
                if let Some(RowLengths { sizes, are_ends, next_n, .. }) = lengths {
                    rows = rows.next_n(next_n);
                    if are_ends {
                        rows = with_type!(sizes.dtype, T in integers => rows.ends(borrow_input!(sizes, T)));
                    }
                }
                // SAFETY: the caller guarantees valid buffers, and keys of type `K`.
                return unsafe { self.with_outputs(rows, action) };
            }
            (RowLayout::Pitched { stride, .. }, Some(ragged)) => {
                // SAFETY: the caller guarantees that the keys and the row boundaries stay readable in `M`,
                // and that the keys are of type `K`.
                unsafe { ragged.as_segments(self.keys) }.element_stride(stride)
            }
            (RowLayout::Axis { shape, stride }, _) => {
                Segments::axis(borrow_input!(self.keys, K), shape).element_stride(stride)
            }
        };
        // SAFETY: the caller guarantees valid buffers, and keys of type `K`.
        unsafe { self.with_outputs(segments, action) }
    }

    /// Builds the kind of request that has the selection's outputs, adds the options, and passes it to
    /// `action`.
    ///
    /// # Safety
    ///
    /// The buffers must be [valid](Self::apply), and the keys must be of type `K`.
    unsafe fn with_outputs<'a, K: Key, M: BorrowableMemory, S: Argument<'a, M>, A: RequestAction<'a, M>>(
        &self,
        segments: Segments<'a, K, M, S>,
        action: A,
    ) -> A::Output {
        // SAFETY: the caller guarantees that `ks` stays readable in `M`.
        let k = unsafe { lower_with_max::<M>(self.row_options.ks, self.k) };
        let selection = cluster_topk::select(self.direction, segments, k);
        // Adds the padding and the options to `$request`, and passes it to `action`. The pattern `$fill`
        // picks the elements of `[value, index]` that this kind of request takes.
        macro_rules! fill_and_perform {
            ($request:expr, $fill:pat => $($element:ident),*) => {{
                let request = if let Some($fill) = self.fill { $request.fill_with($(element_from_bytes($element)),*) } else { $request };
                // SAFETY: the caller of `with_outputs` guarantees valid buffers, and keys of type `K`.
                action.perform(unsafe { self.with_options(request) })
            }};
        }
        // Adds the options that only a request with indices of type `$I` supports.
        macro_rules! with_indices {
            ($I:ident, $request:expr) => {{
                let mut request = $request;
                if let Some(raw) = self.outputs.raw_indices {
                    request = request.raw_indices(borrow_output!(raw, $I));
                }
                // SAFETY: the caller of `with_outputs` guarantees valid buffers.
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
                // SAFETY: the caller guarantees valid buffers, and keys of type `K`.
                action.perform(unsafe { self.with_options(request) })
            }
        }
    }

    /// Adds the index offsets and the page table to `request`.
    ///
    /// # Safety
    ///
    /// The buffers must be [valid](Self::apply).
    #[inline(always)]
    unsafe fn with_index_map<'a, K: Key, M: BorrowableMemory, S, O: WithIndices>(
        &self,
        mut request: Request<'a, 'a, K, M, S, O>,
    ) -> Request<'a, 'a, K, M, S, O> {
        if let Some(offsets) = self.row_options.index_offsets {
            // SAFETY: the caller guarantees that the offsets stay readable in `M`.
            request = request.index_offsets(unsafe { lower_index_offsets(offsets) });
        }
        if let Some((table, page_size)) = self.row_options.pages {
            // SAFETY: the caller guarantees that the page table and its row map stay readable in `M`.
            request = request.paged(unsafe { table.as_page_table() }, page_size);
        }
        request
    }

    /// Adds the options that every kind of request supports. Each builder method moves the request, which has
    /// hundreds of bytes, so most of them are called only if their option is given.
    ///
    /// # Safety
    ///
    /// The buffers must be [valid](Self::apply), and the keys must be of type `K`.
    #[inline(always)]
    unsafe fn with_options<'a, K: Key, M: BorrowableMemory, S: Argument<'a, M>, O>(
        &self,
        request: Request<'a, 'a, K, M, S, O>,
    ) -> Request<'a, 'a, K, M, S, O> {
        let &RowOptions {
            mask,
            unpacked_mask,
            always_selected: [first, last],
            skips_negative_infinity,
            by_magnitude,
            ..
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
            // SAFETY: the caller guarantees that the mask and its row map stay readable in `M`.
            request = request.mask(unsafe { mask.as_mask() });
        }
        if let Some(UnpackedMask { bytes, layout }) = unpacked_mask {
            request = request.mask(Mask::booleans(borrow_input!(bytes, u8), layout));
        }
        if skips_negative_infinity {
            request = request.skip_negative_infinity();
        }
        if by_magnitude {
            request = request.by_magnitude();
        }
        // If the call has neither values nor indices, `with_outputs` has already added the k-th values.
        if let Some(kth) = outputs.kth_values.filter(|_| outputs.values.or(outputs.indices).is_some()) {
            request = request.kth_keys(borrow_output!(kth, K));
        }
        // The counts are below 2^31, so the int32 outputs can be written as `u32`.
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

/// Converts the index offsets to a [`LoweredArg`], which has the same Rust type for a scalar and for an array
/// of any integer dtype.
///
/// # Safety
///
/// The buffer in `offsets`, if any, must meet the conditions of [`BorrowableMemory::borrow_input`].
unsafe fn lower_index_offsets<'a, M: BorrowableMemory>(offsets: IndexOffsets) -> LoweredArg<'a, M> {
    match offsets {
        IndexOffsets::Scalar(offset) => offset.lower_offset(),
        IndexOffsets::Shared(buffer) => {
            with_type!(buffer.dtype, T in integers => Deferred::new(borrow_input!(buffer, T)).lower_offset())
        }
        IndexOffsets::PerRow(buffer) => {
            with_type!(buffer.dtype, T in integers => DeferredSequence::new(borrow_input!(buffer, T)).lower_offset())
        }
    }
}
