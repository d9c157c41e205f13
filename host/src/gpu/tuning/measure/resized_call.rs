//! Builds a call of the same class as the caller's *original* call, but with a different size.
//!
//! The new call repeats a sample of the original keys and mask as often as needed, and scales the original
//! lengths. It is only timed and its result is never read, so its other inputs are as simple as possible.

use super::scratch::TunerMemory;
use super::trial_call::TrialCall;
use super::verify::InputSample;
use crate::error::Error;
use crate::gpu::launch::planned::PlannedCall;
use crate::gpu::lower::{
    DeviceCall, DeviceScalar, DeviceScalarSource, DeviceSegmentLayout, IntRegion, PayloadRegions, Region,
};
use crate::gpu::tuning::CallSize;
use crate::table::{Spacing, TableLayout};
use cluster_topk_abi::MAX_SEGMENT_SIZE;
use cluster_topk_abi::params::ScalarType;
use cudarc::driver::CudaStream;
use std::sync::Arc;

/// The key buffer of a resized call may be at most this many times as long as the original buffer. The limit
/// matters if the original rows overlap, or if their maximum length far exceeds their pitch, because the
/// resized call gives every row its full space.
const MAX_KEY_BUFFER_GROWTH: usize = 8;
/// A key buffer of up to this many keys is allowed even if it exceeds [`MAX_KEY_BUFFER_GROWTH`].
const ALWAYS_ALLOWED_KEYS: usize = 1 << 28;

/// A call like the caller's but with a different size, together with the device memory of its inputs.
pub(super) struct ResizedCall {
    trial_call: TrialCall,
    _inputs: TunerMemory,
}

/// The state of [`ResizedCall::new`].
struct ResizedCallBuilder<'b> {
    original: &'b PlannedCall,
    sample: &'b InputSample,
    /// The new call. It starts as a copy of the original call, and its buffers are replaced one by one.
    call: DeviceCall,
    /// Owns the new input buffers.
    inputs: TunerMemory,
    rows: usize,
    /// The maximum segment length of the new call. For ragged segments, it starts as the mean length.
    max_len: usize,
    k: usize,
}

impl ResizedCall {
    /// Builds a call like `original` that has the given `size`. `sample` must come from the original inputs.
    #[allow(unsafe_code, reason = "a trial call refers to its inputs by raw device addresses")]
    pub(super) fn new(
        original: &PlannedCall,
        sample: &InputSample,
        size: CallSize,
        stream: &Arc<CudaStream>,
    ) -> Result<Self, Error> {
        let mut builder = ResizedCallBuilder {
            original,
            sample,
            call: original.call,
            inputs: TunerMemory::new(stream),
            rows: size.rows as usize,
            max_len: size.length as usize,
            k: size.k as usize,
        };
        let keys_read = builder.replace_segments()?;
        builder.replace_keys()?;
        builder.replace_scalars()?;
        builder.replace_tables()?;
        builder.resize_outputs();
        // SAFETY: every input of the call has been replaced by a buffer that `builder.inputs` allocated on
        // `stream`. The result owns those buffers for as long as it owns the trial call.
        let mut trial_call = unsafe { TrialCall::new(builder.call, stream) }?;
        trial_call.make_key_copies(keys_read)?;
        Ok(Self { trial_call, _inputs: builder.inputs })
    }

    pub(super) const fn trial_call(&self) -> &TrialCall {
        &self.trial_call
    }
}

impl ResizedCallBuilder<'_> {
    /// Replaces the layout of the segments, and sets the length of the key buffer. Returns the total number
    /// of keys in the segments. The method for each layout, from `replace_rows` to `replace_windows`, does
    /// the same.
    fn replace_segments(&mut self) -> Result<u64, Error> {
        match self.call.segments {
            DeviceSegmentLayout::Rows { .. } if self.original.transposes() => {
                Ok(self.replace_interleaved_rows())
            }
            DeviceSegmentLayout::Rows { size, .. } => self.replace_rows(size),
            DeviceSegmentLayout::Axis { element_stride, .. } => Ok(self.replace_axis(element_stride)),
            DeviceSegmentLayout::Ragged { .. } => self.replace_ragged(),
            DeviceSegmentLayout::Windows { .. } => self.replace_windows(),
        }
    }

    fn replace_rows(&mut self, size: DeviceScalar) -> Result<u64, Error> {
        let row_span = self.max_len.saturating_mul(self.call.element_stride);
        // A pitch that is a multiple of 16 keys keeps every row aligned to 16 bytes, whatever the key size.
        let pitch = row_span.min(isize::MAX as usize).next_multiple_of(16);
        // The new call must take the same path through the serving kernel as the original. The fast path
        // requires that the buffer has space for a last row of the maximum length. If the original buffer is
        // too short for that, the new buffer is made one key too short.
        let original_shape = &self.original.shape;
        let original_rows_end = original_shape
            .row_pitch
            .saturating_mul(original_shape.num_segments.saturating_sub(1))
            .saturating_add(original_shape.max_segment_size);
        let is_last_row_cut_short =
            !self.original.problem.supports_fast_path && original_rows_end > original_shape.readable_elements;
        let last_row_space = if is_last_row_cut_short { row_span.saturating_sub(1) } else { pitch };
        self.call.keys.len = pitch.saturating_mul(self.rows - 1).saturating_add(last_row_space);

        let lengths = self.scaled_lengths(self.max_len as u64, self.original.shape.max_segment_size);
        let size = self.scalar_like(size, self.max_len, &lengths)?;
        self.call.segments = DeviceSegmentLayout::Rows { count: self.rows as i128, size, pitch: Some(pitch) };
        Ok(lengths.iter().sum())
    }

    /// Lays the rows out as the columns of a matrix, so that the new call must transpose its keys before the
    /// selection, as the original does.
    fn replace_interleaved_rows(&mut self) -> u64 {
        let len = self.max_len as i128;
        let size = DeviceScalar { source: DeviceScalarSource::Immediate(len), lo: 0, hi: len };
        self.call.segments = DeviceSegmentLayout::Rows { count: self.rows as i128, size, pitch: Some(1) };
        self.call.element_stride = self.rows;
        self.call.keys.len = self.rows.saturating_mul(self.max_len);
        self.call.keys.len as u64
    }

    /// Lays the segments out along the middle axis of an array of shape `[outer, max_len, inner]`, where
    /// `inner` is the same as in the original call. This may change `self.rows`.
    fn replace_axis(&mut self, element_stride: usize) -> u64 {
        // The number of rows must be a multiple of `inner`. The original number of rows is such a multiple,
        // so rounding towards it keeps the call within the class.
        let inner = self.original.shape.axis.inner_size.max(1) as usize;
        let has_fewer_rows = (self.rows as u64) < self.original.shape.num_segments;
        let outer = if has_fewer_rows { self.rows.div_ceil(inner) } else { self.rows / inner };
        self.rows = outer * inner;
        let total_keys = self.rows.saturating_mul(self.max_len);
        self.call.keys.len = total_keys.saturating_mul(element_stride);
        let shape = [outer, self.max_len, inner].map(|extent| extent as i128);
        self.call.segments =
            DeviceSegmentLayout::Axis { shape, element_stride, max_length: self.max_len as i128 };
        total_keys as u64
    }

    /// Lays out ragged segments, and returns their total number of keys.
    ///
    /// The class of such a call is defined by the mean length, so this method takes `self.max_len` as the new
    /// mean. It then sets `self.max_len` to the scaled maximum length.
    fn replace_ragged(&mut self) -> Result<u64, Error> {
        let mean = self.max_len as u64;
        let original_mean = self.sample.mean_length();
        let offsets = prefix_sums(&self.scaled_lengths(mean, original_mean));
        let total_keys = offsets[self.rows];
        self.max_len = scale_length(self.original.shape.max_segment_size, mean, original_mean) as usize;
        self.call.keys.len =
            (total_keys.max(mean * self.rows as u64) as usize).saturating_mul(self.call.element_stride);
        let offsets = self.upload_integers(ScalarType::U64, &offsets)?;
        self.call.segments = DeviceSegmentLayout::Ragged { offsets, max_length: Some(self.max_len as i128) };
        Ok(total_keys)
    }

    /// Lays out *windows*, which are segments that each have their own begin and end offset. The new windows
    /// follow each other without gaps.
    fn replace_windows(&mut self) -> Result<u64, Error> {
        let offsets =
            prefix_sums(&self.scaled_lengths(self.max_len as u64, self.original.shape.max_segment_size));
        let total_keys = offsets[self.rows];
        self.call.keys.len = (total_keys as usize).max(self.max_len).saturating_mul(self.call.element_stride);
        self.call.segments = DeviceSegmentLayout::Windows {
            begins: self.upload_integers(ScalarType::U64, &offsets[..self.rows])?,
            ends: self.upload_integers(ScalarType::U64, &offsets[1..])?,
            max_length: Some(self.max_len as i128),
        };
        Ok(total_keys)
    }

    /// Allocates the key buffer and fills it with the sampled keys. If the call has a value for each key,
    /// this also allocates the values, as zeros.
    fn replace_keys(&mut self) -> Result<(), Error> {
        let key_count = self.call.keys.len;
        if key_count
            > self.original.call.keys.len.saturating_mul(MAX_KEY_BUFFER_GROWTH).max(ALWAYS_ALLOWED_KEYS)
        {
            return Err(Error::Unsupported { reason: format!("that takes {key_count} keys") });
        }
        let key_bytes = self.call.key_type.width().bytes() as usize;
        self.call.keys.address = self.inputs.alloc_repeating(&self.sample.keys, key_count * key_bytes)?;
        if let PayloadRegions::Values { width, input, .. } = &mut self.call.payload {
            *input =
                Region { address: self.inputs.alloc_zeros(key_count * *width)?, len: key_count * *width };
        }
        Ok(())
    }

    /// Replaces `k` and the other arguments that can have one value per row, except for the row lengths.
    fn replace_scalars(&mut self) -> Result<(), Error> {
        let zeros = vec![0; self.rows];
        let identity_map = Vec::from_iter(0..self.rows as u64);
        self.call.k = self.scalar_like(self.call.k, self.k, &vec![self.k as u64; self.rows])?;
        if let Some(offset) = self.call.index_offset {
            // An immediate offset of 0 stays 0, and any other becomes 1. The new call then takes the same
            // path as the original, because the fast path supports a page table only with an offset of 0.
            let is_zero = offset.source == DeviceScalarSource::Immediate(0);
            self.call.index_offset = Some(self.scalar_like(offset, usize::from(!is_zero), &zeros)?);
        }
        self.call.indexer.starts = self.sequence_like(self.call.indexer.starts, &zeros)?;
        self.call.indexer.mask_row_map = self.sequence_like(self.call.indexer.mask_row_map, &identity_map)?;
        self.call.indexer.page_row_map = self.sequence_like(self.call.indexer.page_row_map, &identity_map)?;
        Ok(())
    }

    /// Replaces the mask by repetitions of the sampled mask, and the page table by zeros.
    fn replace_tables(&mut self) -> Result<(), Error> {
        if let Some((words, layout)) = self.call.eligible.mask {
            let (layout, len) = self.table_like(layout, self.max_len.div_ceil(32).max(1));
            let address = self.inputs.alloc_repeating(&self.sample.mask, len.saturating_mul(4))?;
            self.call.eligible.mask = Some((IntRegion { region: Region { address, len }, ..words }, layout));
        }
        if let Some(mut table) = self.call.page_table {
            // The extra page leaves room for the index offset of 1 that `replace_scalars` may have set.
            let (layout, len) = self.table_like(table.rows, self.max_len / table.page_size + 1);
            let address =
                self.inputs.alloc_zeros(len.saturating_mul(table.entries.element_type.bytes() as usize))?;
            table.rows = layout;
            table.entries.region = Region { address, len };
            self.call.page_table = Some(table);
        }
        Ok(())
    }

    /// Sets the lengths and pitches of the outputs. [`TrialCall::new`] allocates them later.
    fn resize_outputs(&mut self) {
        let call = &mut self.call;
        // A call needs additional launches if its key output and its other outputs have different pitches. So
        // the new pitches differ if the original ones do.
        let keys_pitch =
            self.k + usize::from(self.original.shape.keys_pitch != self.original.shape.output_pitch);
        call.output_pitch = Some(self.k);
        call.keys_pitch = Some(keys_pitch);
        let slots = self.rows.saturating_mul(keys_pitch);
        match &mut call.payload {
            PayloadRegions::None => {}
            PayloadRegions::Index { output, .. } => output.len = slots,
            PayloadRegions::Values { width, output, .. } => output.len = slots * *width,
        }
        for output in [&mut call.keys_out, &mut call.indexer.raw_indices].into_iter().flatten() {
            output.len = slots;
        }
        let kth = &mut call.kth;
        let per_row_outputs =
            [&mut call.indexer.item_counts, &mut kth.keys, &mut kth.better_counts, &mut kth.tie_counts];
        for output in per_row_outputs.into_iter().flatten() {
            output.len = self.rows;
        }
    }

    /// Returns a length for each row of the new call: the sampled lengths, repeated as needed and multiplied
    /// by `numerator / denominator`.
    fn scaled_lengths(&self, numerator: u64, denominator: u64) -> Vec<u64> {
        let original_lengths = self.sample.lengths.iter().cycle().take(self.rows);
        original_lengths.map(|&length| scale_length(length.into(), numerator, denominator)).collect()
    }

    /// Returns an integer argument that is stored like `original`, with the upper bound `max_value`.
    ///
    /// An argument that the host knows becomes `max_value`. An argument in device memory becomes
    /// `row_values`, or only their first element if all rows share one value.
    fn scalar_like(
        &mut self,
        original: DeviceScalar,
        max_value: usize,
        row_values: &[u64],
    ) -> Result<DeviceScalar, Error> {
        let source = match original.source {
            DeviceScalarSource::Immediate(_) => DeviceScalarSource::Immediate(max_value as i128),
            DeviceScalarSource::Deferred(integers) => {
                DeviceScalarSource::Deferred(self.upload_integers(integers.element_type, &row_values[..1])?)
            }
            DeviceScalarSource::Sequence(integers) => {
                DeviceScalarSource::Sequence(self.upload_integers(integers.element_type, row_values)?)
            }
        };
        Ok(DeviceScalar { source, lo: 0, hi: max_value as i128 })
    }

    /// Uploads `values` as the replacement for `original`, an optional integer array of the original call.
    /// The new array has the same element type. Returns `None` if `original` is `None`.
    fn sequence_like(
        &mut self,
        original: Option<IntRegion>,
        values: &[u64],
    ) -> Result<Option<IntRegion>, Error> {
        original.map(|original| self.upload_integers(original.element_type, values)).transpose()
    }

    /// Returns the layout and the number of elements of a table (a mask or a page table) that is of the same
    /// kind as `original`, and has `width` elements per row.
    fn table_like(&self, original: TableLayout, width: usize) -> (TableLayout, usize) {
        let total_len = width.saturating_mul(self.rows);
        match original {
            TableLayout::Shared => (TableLayout::Shared, width),
            TableLayout::Mapped(_) => (TableLayout::Mapped(Spacing::dense(width)), total_len),
            TableLayout::Pitched(_) => (TableLayout::Pitched(Spacing::dense(width)), total_len),
        }
    }

    /// Copies `values` to a new device buffer of `element_type`. Values that are too large for the type
    /// saturate.
    fn upload_integers(&mut self, element_type: ScalarType, values: &[u64]) -> Result<IntRegion, Error> {
        let mut bytes = Vec::new();
        for &value in values {
            bytes.extend_from_slice(
                &value.min(element_type.max()).to_le_bytes()[..element_type.bytes() as usize],
            );
        }
        let address = self.inputs.alloc_repeating(&bytes, bytes.len())?;
        Ok(IntRegion { region: Region { address, len: values.len() }, element_type })
    }
}

/// Returns `length * numerator / denominator`, limited to [`MAX_SEGMENT_SIZE`]. All three arguments are
/// segment lengths, so the product cannot overflow.
fn scale_length(length: u64, numerator: u64, denominator: u64) -> u64 {
    (length * numerator / denominator.max(1)).min(MAX_SEGMENT_SIZE)
}

/// Returns the `lengths.len() + 1` prefix sums of `lengths`, starting with 0 and ending with their total.
fn prefix_sums(lengths: &[u64]) -> Vec<u64> {
    let mut sums = vec![0];
    let mut sum = 0;
    for length in lengths {
        sum += length;
        sums.push(sum);
    }
    sums
}
