//! A call of the same class as the caller's, with another size. It has the caller's keys, repeated as often
//! as needed, and the caller's lengths, scaled. Its result is never read, so its other inputs are the
//! simplest that will do.

use super::scratch::TunerMemory;
use super::trial_call::TrialCall;
use super::verify::InputSample;
use crate::error::Error;
use crate::gpu::launch::planned::PlannedCall;
use crate::gpu::lower::{
    DeviceCall, DeviceScalar, DeviceScalarSource, IntRegion, PayloadRegions, Region, SegmentsForm,
};
use crate::gpu::tuning::CallSize;
use crate::table::{Spacing, TableLayout};
use cluster_topk_abi::MAX_SEGMENT_SIZE;
use cluster_topk_abi::params::ScalarType;
use cudarc::driver::CudaStream;
use std::sync::Arc;

/// The keys of a probe may take this multiple of the caller's buffer, or [`ALWAYS_ALLOWED_KEYS`]. Rows that overlap, or
/// whose bound is far above their pitch, would take much more.
const MAX_KEY_BUFFER_GROWTH: usize = 8;
const ALWAYS_ALLOWED_KEYS: usize = 1 << 28;

pub(super) struct ResizedCall {
    trial_call: TrialCall,
    _inputs: TunerMemory,
}

/// A probe while it is made. `call` begins as the caller's, and has each of its buffers replaced.
struct ResizedCallBuilder<'b> {
    original: &'b PlannedCall,
    sample: &'b InputSample,
    call: DeviceCall,
    inputs: TunerMemory,
    rows: usize,
    /// The most keys of a segment.
    max_len: usize,
    k: usize,
}

impl ResizedCall {
    #[allow(unsafe_code, reason = "a rehearsal works on addresses")]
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
        // SAFETY: every input of the call now lies in `inputs`, which the probe keeps beside the rehearsal.
        let mut trial_call = unsafe { TrialCall::new(builder.call, stream) }?;
        trial_call.make_key_copies(keys_read)?;
        Ok(Self { trial_call, _inputs: builder.inputs })
    }

    pub(super) const fn trial_call(&self) -> &TrialCall {
        &self.trial_call
    }
}

impl ResizedCallBuilder<'_> {
    /// Also says how long the buffer of keys is. Returns the number of keys in all segments.
    fn replace_segments(&mut self) -> Result<u64, Error> {
        match self.call.segments {
            SegmentsForm::Rows { .. } if self.original.transposes() => Ok(self.replace_interleaved_rows()),
            SegmentsForm::Rows { size, .. } => self.replace_rows(size),
            SegmentsForm::Axis { element_stride, .. } => Ok(self.replace_axis(element_stride)),
            SegmentsForm::Ragged { .. } => self.replace_ragged(),
            SegmentsForm::Windows { .. } => self.replace_windows(),
        }
    }

    fn replace_rows(&mut self, size: DeviceScalar) -> Result<u64, Error> {
        let span = self.max_len.saturating_mul(self.call.element_stride);
        let pitch = span.min(isize::MAX as usize).next_multiple_of(16);
        // Rows may be off the fast path only because the buffer has no room for a full last one. A buffer
        // that ends a key early keeps them off.
        let own = &self.original.shape;
        let own_end = own
            .row_pitch
            .saturating_mul(own.num_segments.saturating_sub(1))
            .saturating_add(own.max_segment_size);
        let ends_early = !self.original.problem.supports_fast_path && own_end > own.readable_elements;
        let last_row = if ends_early { span.saturating_sub(1) } else { pitch };
        self.call.keys.len = pitch.saturating_mul(self.rows - 1).saturating_add(last_row);

        let lengths = self.scaled_lengths(self.max_len as u64, self.original.shape.max_segment_size);
        let size = self.scalar_like(size, self.max_len, &lengths)?;
        self.call.segments = SegmentsForm::Rows { count: self.rows as i128, size, pitch: Some(pitch) };
        Ok(lengths.iter().sum())
    }

    fn replace_interleaved_rows(&mut self) -> u64 {
        let hi = self.max_len as i128;
        let size = DeviceScalar { source: DeviceScalarSource::Immediate(hi), lo: 0, hi };
        self.call.segments = SegmentsForm::Rows { count: self.rows as i128, size, pitch: Some(1) };
        self.call.element_stride = self.rows;
        self.call.keys.len = self.rows.saturating_mul(self.max_len);
        self.call.keys.len as u64
    }

    fn replace_axis(&mut self, element_stride: usize) -> u64 {
        // Towards the caller's number of rows, which is a multiple of `inner` within the class.
        let inner = self.original.shape.axis.inner_size.max(1) as usize;
        let has_fewer = (self.rows as u64) < self.original.shape.num_segments;
        let outer = if has_fewer { self.rows.div_ceil(inner) } else { self.rows / inner };
        self.rows = outer * inner;
        let keys = self.rows.saturating_mul(self.max_len);
        self.call.keys.len = keys.saturating_mul(element_stride);
        let shape = [outer, self.max_len, inner].map(|extent| extent as i128);
        self.call.segments = SegmentsForm::Axis { shape, element_stride, max_length: self.max_len as i128 };
        keys as u64
    }

    /// The length of their class is the mean.
    fn replace_ragged(&mut self) -> Result<u64, Error> {
        let mean = self.max_len as u64;
        let own_mean = self.sample.mean_length();
        let offsets = prefix_sums(&self.scaled_lengths(mean, own_mean));
        let keys = offsets[self.rows];
        self.max_len = scale_length(self.original.shape.max_segment_size, mean, own_mean) as usize;
        self.call.keys.len =
            (keys.max(mean * self.rows as u64) as usize).saturating_mul(self.call.element_stride);
        let offsets = self.upload_integers(ScalarType::U64, &offsets)?;
        self.call.segments = SegmentsForm::Ragged { offsets, max_length: Some(self.max_len as i128) };
        Ok(keys)
    }

    fn replace_windows(&mut self) -> Result<u64, Error> {
        let offsets =
            prefix_sums(&self.scaled_lengths(self.max_len as u64, self.original.shape.max_segment_size));
        let keys = offsets[self.rows];
        self.call.keys.len = (keys as usize).max(self.max_len).saturating_mul(self.call.element_stride);
        self.call.segments = SegmentsForm::Windows {
            begins: self.upload_integers(ScalarType::U64, &offsets[..self.rows])?,
            ends: self.upload_integers(ScalarType::U64, &offsets[1..])?,
            max_length: Some(self.max_len as i128),
        };
        Ok(keys)
    }

    /// And the values beside them.
    fn replace_keys(&mut self) -> Result<(), Error> {
        let keys = self.call.keys.len;
        if keys > self.original.call.keys.len.saturating_mul(MAX_KEY_BUFFER_GROWTH).max(ALWAYS_ALLOWED_KEYS) {
            return Err(Error::Unsupported { reason: format!("that takes {keys} keys") });
        }
        let key_bytes = self.call.key_type.width().bytes() as usize;
        self.call.keys.address = self.inputs.alloc_repeating(&self.sample.keys, keys * key_bytes)?;
        if let PayloadRegions::Values { width, input, .. } = &mut self.call.payload {
            *input = Region { address: self.inputs.alloc_zeros(keys * *width)?, len: keys * *width };
        }
        Ok(())
    }

    /// All that has one number for each row, except its length.
    fn replace_scalars(&mut self) -> Result<(), Error> {
        let zeros = vec![0; self.rows];
        let own_rows = Vec::from_iter(0..self.rows as u64);
        self.call.k = self.scalar_like(self.call.k, self.k, &vec![self.k as u64; self.rows])?;
        if let Some(offset) = self.call.index_offset {
            // Whether it is 0 decides about the path.
            let is_zero = offset.source == DeviceScalarSource::Immediate(0);
            self.call.index_offset = Some(self.scalar_like(offset, usize::from(!is_zero), &zeros)?);
        }
        self.call.indexer.starts = self.sequence_like(self.call.indexer.starts, &zeros)?;
        self.call.indexer.mask_row_map = self.sequence_like(self.call.indexer.mask_row_map, &own_rows)?;
        self.call.indexer.page_row_map = self.sequence_like(self.call.indexer.page_row_map, &own_rows)?;
        Ok(())
    }

    /// The mask and the page table.
    fn replace_tables(&mut self) -> Result<(), Error> {
        if let Some((words, rows)) = self.call.eligible.mask {
            let (rows, len) = self.table_like(rows, self.max_len.div_ceil(32).max(1));
            let address = self.inputs.alloc_repeating(&self.sample.mask, len.saturating_mul(4))?;
            self.call.eligible.mask = Some((IntRegion { region: Region { address, len }, ..words }, rows));
        }
        if let Some(mut table) = self.call.page_table {
            // With room for the offset of 1.
            let (rows, len) = self.table_like(table.rows, self.max_len / table.page_size + 1);
            let address =
                self.inputs.alloc_zeros(len.saturating_mul(table.entries.element_type.bytes() as usize))?;
            table.rows = rows;
            table.entries.region = Region { address, len };
            self.call.page_table = Some(table);
        }
        Ok(())
    }

    /// The rehearsal allocates them.
    fn resize_outputs(&mut self) {
        let call = &mut self.call;
        // Outputs of different pitches take further launches.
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
        for of_items in [&mut call.keys_out, &mut call.indexer.raw_indices].into_iter().flatten() {
            of_items.len = slots;
        }
        let kth = &mut call.kth;
        let of_rows =
            [&mut call.indexer.item_counts, &mut kth.keys, &mut kth.better_counts, &mut kth.tie_counts];
        for output in of_rows.into_iter().flatten() {
            output.len = self.rows;
        }
    }

    /// One for each row: the caller's, times `to` over `from`.
    fn scaled_lengths(&self, to: u64, from: u64) -> Vec<u64> {
        let own = self.sample.lengths.iter().cycle().take(self.rows);
        own.map(|&length| scale_length(length.into(), to, from)).collect()
    }

    /// A number that lies where the caller's does: `most` on the host, or `each` on the device.
    fn scalar_like(&mut self, own: DeviceScalar, most: usize, each: &[u64]) -> Result<DeviceScalar, Error> {
        let source = match own.source {
            DeviceScalarSource::Immediate(_) => DeviceScalarSource::Immediate(most as i128),
            DeviceScalarSource::Deferred(one) => {
                DeviceScalarSource::Deferred(self.upload_integers(one.element_type, &each[..1])?)
            }
            DeviceScalarSource::Sequence(all) => {
                DeviceScalarSource::Sequence(self.upload_integers(all.element_type, each)?)
            }
        };
        Ok(DeviceScalar { source, lo: 0, hi: most as i128 })
    }

    fn sequence_like(&mut self, own: Option<IntRegion>, numbers: &[u64]) -> Result<Option<IntRegion>, Error> {
        own.map(|own| self.upload_integers(own.element_type, numbers)).transpose()
    }

    /// The rows of a table like the caller's, and the number of its elements.
    fn table_like(&self, own: TableLayout, width: usize) -> (TableLayout, usize) {
        let of_all_rows = width.saturating_mul(self.rows);
        match own {
            TableLayout::Shared => (TableLayout::Shared, width),
            TableLayout::Mapped(_) => (TableLayout::Mapped(Spacing::dense(width)), of_all_rows),
            TableLayout::Pitched(_) => (TableLayout::Pitched(Spacing::dense(width)), of_all_rows),
        }
    }

    /// A number that the type cannot hold becomes its largest.
    fn upload_integers(&mut self, element_type: ScalarType, numbers: &[u64]) -> Result<IntRegion, Error> {
        let mut bytes = Vec::new();
        for &number in numbers {
            bytes.extend_from_slice(
                &number.min(element_type.max()).to_le_bytes()[..element_type.bytes() as usize],
            );
        }
        let address = self.inputs.alloc_repeating(&bytes, bytes.len())?;
        Ok(IntRegion { region: Region { address, len: numbers.len() }, element_type })
    }
}

/// All three are at most the length of the longest segment, and so is the result.
fn scale_length(length: u64, to: u64, from: u64) -> u64 {
    (length * to / from.max(1)).min(MAX_SEGMENT_SIZE)
}

/// From 0 to the sum of all.
fn prefix_sums(lengths: &[u64]) -> Vec<u64> {
    let mut sums = vec![0];
    let mut sum = 0;
    for length in lengths {
        sum += length;
        sums.push(sum);
    }
    sums
}
