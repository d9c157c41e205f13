//! A call of the same class as the caller's, with another size. It has the caller's keys, repeated as often
//! as needed, and the caller's lengths, scaled. Its result is never read, so its other inputs are the
//! simplest that will do.

use super::judge::Sample;
use super::rehearsal::Rehearsal;
use super::scratch::Scratch;
use crate::error::Error;
use crate::gpu::launch::planned::Planned;
use crate::gpu::lower::{DeviceCall, Integers, Number, NumberSource, PayloadRegions, Region, SegmentsForm};
use crate::gpu::tuning::Size;
use crate::table::{Spacing, TableRows};
use cluster_topk_abi::MAX_SEGMENT_SIZE;
use cluster_topk_abi::params::ScalarType;
use cudarc::driver::CudaStream;
use std::sync::Arc;

/// The keys of a probe may take this multiple of the caller's buffer, or [`FEW_KEYS`]. Rows that overlap, or
/// whose bound is far above their pitch, would take much more.
const MOST_GROWTH: usize = 8;
const FEW_KEYS: usize = 1 << 28;

pub(super) struct Probe {
    rehearsal: Rehearsal,
    _inputs: Scratch,
}

/// A probe while it is made. `call` begins as the caller's, and has each of its buffers replaced.
struct Builder<'b> {
    own: &'b Planned,
    sample: &'b Sample,
    call: DeviceCall,
    inputs: Scratch,
    rows: usize,
    /// The most keys of a segment.
    bound: usize,
    k: usize,
}

impl Probe {
    #[allow(unsafe_code, reason = "a rehearsal works on addresses")]
    pub(super) fn of(
        own: &Planned,
        sample: &Sample,
        size: Size,
        stream: &Arc<CudaStream>,
    ) -> Result<Self, Error> {
        let mut builder = Builder {
            own,
            sample,
            call: own.numbers,
            inputs: Scratch::new(stream),
            rows: size.rows as usize,
            bound: size.length as usize,
            k: size.k as usize,
        };
        let keys_read = builder.replace_segments()?;
        builder.replace_keys()?;
        builder.replace_numbers()?;
        builder.replace_tables()?;
        builder.resize_outputs();
        // SAFETY: every input of the call now lies in `inputs`, which the probe keeps beside the rehearsal.
        let mut rehearsal = unsafe { Rehearsal::of(builder.call, stream) }?;
        rehearsal.copy_keys(keys_read)?;
        Ok(Self { rehearsal, _inputs: builder.inputs })
    }

    pub(super) const fn rehearsal(&self) -> &Rehearsal {
        &self.rehearsal
    }
}

impl Builder<'_> {
    /// Also says how long the buffer of keys is. Returns the number of keys in all segments.
    fn replace_segments(&mut self) -> Result<u64, Error> {
        match self.call.segments {
            SegmentsForm::Rows { .. } if self.own.transposes() => Ok(self.replace_interleaved_rows()),
            SegmentsForm::Rows { size, .. } => self.replace_rows(size),
            SegmentsForm::Axis { element_stride, .. } => Ok(self.replace_axis(element_stride)),
            SegmentsForm::Ragged { .. } => self.replace_ragged(),
            SegmentsForm::Windows { .. } => self.replace_windows(),
        }
    }

    fn replace_rows(&mut self, size: Number) -> Result<u64, Error> {
        let span = self.bound.saturating_mul(self.call.element_stride);
        let pitch = span.min(isize::MAX as usize).next_multiple_of(16);
        // Rows may be off the fast path only because the buffer has no room for a full last one. A buffer
        // that ends a key early keeps them off.
        let own = &self.own.shape;
        let own_end =
            own.row_pitch.saturating_mul(own.num_segments.saturating_sub(1)).saturating_add(own.max_size);
        let ends_early = !self.own.demand.supports_fast_path && own_end > own.readable_elements;
        let last_row = if ends_early { span.saturating_sub(1) } else { pitch };
        self.call.keys.len = pitch.saturating_mul(self.rows - 1).saturating_add(last_row);

        let lengths = self.lengths_scaled(self.bound as u64, self.own.shape.max_size);
        let size = self.number_like(size, self.bound, &lengths)?;
        self.call.segments = SegmentsForm::Rows { count: self.rows as i128, size, pitch: Some(pitch) };
        Ok(lengths.iter().sum())
    }

    fn replace_interleaved_rows(&mut self) -> u64 {
        let hi = self.bound as i128;
        let size = Number { source: NumberSource::Immediate(hi), lo: 0, hi };
        self.call.segments = SegmentsForm::Rows { count: self.rows as i128, size, pitch: Some(1) };
        self.call.element_stride = self.rows;
        self.call.keys.len = self.rows.saturating_mul(self.bound);
        self.call.keys.len as u64
    }

    fn replace_axis(&mut self, element_stride: usize) -> u64 {
        // Towards the caller's number of rows, which is a multiple of `inner` within the class.
        let inner = self.own.shape.axis.inner_size.max(1) as usize;
        let has_fewer = (self.rows as u64) < self.own.shape.num_segments;
        let outer = if has_fewer { self.rows.div_ceil(inner) } else { self.rows / inner };
        self.rows = outer * inner;
        let keys = self.rows.saturating_mul(self.bound);
        self.call.keys.len = keys.saturating_mul(element_stride);
        let shape = [outer, self.bound, inner].map(|extent| extent as i128);
        self.call.segments = SegmentsForm::Axis { shape, element_stride, max_length: self.bound as i128 };
        keys as u64
    }

    /// The length of their class is the mean.
    fn replace_ragged(&mut self) -> Result<u64, Error> {
        let mean = self.bound as u64;
        let own_mean = self.sample.mean_length();
        let offsets = running_sums(&self.lengths_scaled(mean, own_mean));
        let keys = offsets[self.rows];
        self.bound = scaled(self.own.shape.max_size, mean, own_mean) as usize;
        self.call.keys.len =
            (keys.max(mean * self.rows as u64) as usize).saturating_mul(self.call.element_stride);
        let offsets = self.uploaded(ScalarType::U64, &offsets)?;
        self.call.segments = SegmentsForm::Ragged { offsets, max_length: Some(self.bound as i128) };
        Ok(keys)
    }

    fn replace_windows(&mut self) -> Result<u64, Error> {
        let offsets = running_sums(&self.lengths_scaled(self.bound as u64, self.own.shape.max_size));
        let keys = offsets[self.rows];
        self.call.keys.len = (keys as usize).max(self.bound).saturating_mul(self.call.element_stride);
        self.call.segments = SegmentsForm::Windows {
            begins: self.uploaded(ScalarType::U64, &offsets[..self.rows])?,
            ends: self.uploaded(ScalarType::U64, &offsets[1..])?,
            max_length: Some(self.bound as i128),
        };
        Ok(keys)
    }

    /// And the values beside them.
    fn replace_keys(&mut self) -> Result<(), Error> {
        let keys = self.call.keys.len;
        if keys > self.own.numbers.keys.len.saturating_mul(MOST_GROWTH).max(FEW_KEYS) {
            return Err(Error::Unsupported { reason: format!("that takes {keys} keys") });
        }
        let key_bytes = self.call.key_type.width().bytes() as usize;
        self.call.keys.address = self.inputs.repeated(&self.sample.keys, keys * key_bytes)?;
        if let PayloadRegions::Values { width, input, .. } = &mut self.call.payload {
            *input = Region { address: self.inputs.zeros(keys * *width)?, len: keys * *width };
        }
        Ok(())
    }

    /// All that has one number for each row, except its length.
    fn replace_numbers(&mut self) -> Result<(), Error> {
        let zeros = vec![0; self.rows];
        let own_rows = Vec::from_iter(0..self.rows as u64);
        self.call.k = self.number_like(self.call.k, self.k, &vec![self.k as u64; self.rows])?;
        if let Some(offset) = self.call.index_offset {
            // Whether it is 0 decides about the path.
            let is_zero = offset.source == NumberSource::Immediate(0);
            self.call.index_offset = Some(self.number_like(offset, usize::from(!is_zero), &zeros)?);
        }
        self.call.indexer.starts = self.sequence_like(self.call.indexer.starts, &zeros)?;
        self.call.indexer.mask_rows = self.sequence_like(self.call.indexer.mask_rows, &own_rows)?;
        self.call.indexer.page_rows = self.sequence_like(self.call.indexer.page_rows, &own_rows)?;
        Ok(())
    }

    /// The mask and the page table.
    fn replace_tables(&mut self) -> Result<(), Error> {
        if let Some((words, rows)) = self.call.eligible.mask {
            let (rows, len) = self.table_like(rows, self.bound.div_ceil(32).max(1));
            let address = self.inputs.repeated(&self.sample.mask, len.saturating_mul(4))?;
            self.call.eligible.mask = Some((Integers { region: Region { address, len }, ..words }, rows));
        }
        if let Some(mut table) = self.call.page_table {
            // With room for the offset of 1.
            let (rows, len) = self.table_like(table.rows, self.bound / table.page_size + 1);
            let address = self.inputs.zeros(len.saturating_mul(table.entries.scalar.bytes() as usize))?;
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
        let keys_pitch = self.k + usize::from(self.own.shape.keys_pitch != self.own.shape.output_pitch);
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
        let of_rows = [&mut call.indexer.item_counts, &mut kth.keys, &mut kth.better, &mut kth.ties];
        for output in of_rows.into_iter().flatten() {
            output.len = self.rows;
        }
    }

    /// One for each row: the caller's, times `to` over `from`.
    fn lengths_scaled(&self, to: u64, from: u64) -> Vec<u64> {
        let own = self.sample.lengths.iter().cycle().take(self.rows);
        own.map(|&length| scaled(length.into(), to, from)).collect()
    }

    /// A number that lies where the caller's does: `most` on the host, or `each` on the device.
    fn number_like(&mut self, own: Number, most: usize, each: &[u64]) -> Result<Number, Error> {
        let source = match own.source {
            NumberSource::Immediate(_) => NumberSource::Immediate(most as i128),
            NumberSource::Deferred(one) => NumberSource::Deferred(self.uploaded(one.scalar, &each[..1])?),
            NumberSource::Sequence(all) => NumberSource::Sequence(self.uploaded(all.scalar, each)?),
        };
        Ok(Number { source, lo: 0, hi: most as i128 })
    }

    fn sequence_like(&mut self, own: Option<Integers>, numbers: &[u64]) -> Result<Option<Integers>, Error> {
        own.map(|own| self.uploaded(own.scalar, numbers)).transpose()
    }

    /// The rows of a table like the caller's, and the number of its elements.
    fn table_like(&self, own: TableRows, width: usize) -> (TableRows, usize) {
        let of_all_rows = width.saturating_mul(self.rows);
        match own {
            TableRows::Shared => (TableRows::Shared, width),
            TableRows::Mapped(_) => (TableRows::Mapped(Spacing::dense(width)), of_all_rows),
            TableRows::Pitched(_) => (TableRows::Pitched(Spacing::dense(width)), of_all_rows),
        }
    }

    /// A number that the type cannot hold becomes its largest.
    fn uploaded(&mut self, scalar: ScalarType, numbers: &[u64]) -> Result<Integers, Error> {
        let mut bytes = Vec::new();
        for &number in numbers {
            bytes.extend_from_slice(&number.min(scalar.max()).to_le_bytes()[..scalar.bytes() as usize]);
        }
        let address = self.inputs.repeated(&bytes, bytes.len())?;
        Ok(Integers { region: Region { address, len: numbers.len() }, scalar })
    }
}

/// All three are at most the length of the longest segment, and so is the result.
fn scaled(length: u64, to: u64, from: u64) -> u64 {
    (length * to / from.max(1)).min(MAX_SEGMENT_SIZE)
}

/// From 0 to the sum of all.
fn running_sums(lengths: &[u64]) -> Vec<u64> {
    let mut sums = vec![0];
    let mut sum = 0;
    for length in lengths {
        sum += length;
        sums.push(sum);
    }
    sums
}
