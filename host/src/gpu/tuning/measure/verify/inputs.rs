//! Reads a call's inputs on the host. Out-of-range values in device memory are clamped in the same way as in
//! the kernels.

use super::MemoryReader;
use super::mirror::{HostMirror, ScalarMirror};
use crate::error::Error;
use crate::gpu::lower::{DeviceCall, DeviceSegmentLayout, DeviceShape, PayloadRegions, Region, lower};
use cluster_topk_abi::key_order::{Direction, Magnitude};
use cluster_topk_abi::params::{
    AxisStrides, Flags, KernelParams, PageTable, ScalarForm, SegmentForm, TableRows,
};
use cluster_topk_abi::sanitize::{self, SegmentRange};

const NO_BUFFER: Region = Region { address: 0, len: 0 };

/// Gives the host access to the keys and the other inputs of a call on device buffers.
pub(super) struct InputReader<'m> {
    pub(super) params: KernelParams,
    /// The strides of the segments, if they run along an axis.
    axis: Option<AxisStrides>,
    /// Maps a negative key to its magnitude. It has no effect unless the call selects by magnitude.
    magnitude: Magnitude,
    keys: HostMirror<'m>,
    values: HostMirror<'m>,
    /// The row lengths, one for each group of `next_n` rows. With `SegmentForm::Windows` or
    /// `Flags::LENGTHS_ARE_ENDS`, these are the end offsets instead.
    sizes: ScalarMirror<'m>,
    /// The start of each segment, if the call gives it.
    offsets: ScalarMirror<'m>,
    ks: ScalarMirror<'m>,
    mask: HostMirror<'m>,
    mask_row_map: ScalarMirror<'m>,
    index_offsets: ScalarMirror<'m>,
    page_table: HostMirror<'m>,
    page_row_map: ScalarMirror<'m>,
}

/// The location of one segment's keys, and the segment's own values of the call's arguments.
pub(super) struct InputSegment {
    pub(super) range: SegmentRange,
    /// The segment's `k`, clamped to its declared bounds and to the output pitch.
    pub(super) k: u32,
    /// The offset of the segment's row in the mask, in words. It is `None` if the segment is not masked.
    mask_offset: Option<u64>,
    /// The offset that is added to the segment's selected indices.
    index_offset: i64,
    /// The offset of the segment's row in the page table, in entries.
    page_row_offset: u64,
}

impl<'m> InputReader<'m> {
    pub(super) fn new(
        call: &DeviceCall,
        shape: &DeviceShape,
        memory: &'m dyn MemoryReader,
    ) -> Result<Self, Error> {
        let workspace_bytes = 0;
        let params = lower(call, shape, workspace_bytes)?.params;
        let options = &params.options;
        let values = match call.payload {
            PayloadRegions::Values { width, input, .. } => {
                HostMirror::new(memory, Region { len: input.len / width, ..input }, width)
            }
            _ => HostMirror::new(memory, NO_BUFFER, 1),
        };
        let mask = call.eligible.mask.map_or(NO_BUFFER, |(words, _)| words.region);
        let pages = call.page_table.map_or(NO_BUFFER, |table| table.entries.region);
        Ok(Self {
            params,
            axis: matches!(call.segments, DeviceSegmentLayout::Axis { .. }).then_some(shape.axis),
            magnitude: if call.eligible.by_magnitude {
                Magnitude::of(call.key_type)
            } else {
                Magnitude::NONE
            },
            keys: HostMirror::new(memory, call.keys, call.key_type.width().bytes() as usize),
            values,
            sizes: ScalarMirror::new(memory, params.size),
            offsets: ScalarMirror::new(memory, params.offsets),
            ks: ScalarMirror::new(memory, params.k),
            mask: HostMirror::new(memory, mask, 4),
            mask_row_map: ScalarMirror::new(memory, options.eligibility.rows.row_map),
            index_offsets: ScalarMirror::new(memory, options.index_map.offset),
            page_table: HostMirror::new(memory, pages, options.index_map.pages.entry_type.bytes() as usize),
            page_row_map: ScalarMirror::new(memory, options.index_map.pages.rows.row_map),
        })
    }

    /// Reads the location and the arguments of a segment.
    pub(super) fn segment(&mut self, segment_index: u64) -> Result<InputSegment, Error> {
        let options = self.params.options;
        let mask_offset = table_row_offset(&options.eligibility.rows, &mut self.mask_row_map, segment_index)?;
        let page_row_offset =
            table_row_offset(&options.index_map.pages.rows, &mut self.page_row_map, segment_index)?;
        Ok(InputSegment {
            range: self.segment_range(segment_index)?,
            k: sanitize::output_row_len(&self.params, self.ks.get(segment_index)?),
            // The mask's address is 0 if the call has no mask.
            mask_offset: mask_offset.filter(|_| options.eligibility.mask != 0),
            index_offset: self.index_offsets.get(segment_index)?,
            page_row_offset: page_row_offset.unwrap_or(0),
        })
    }

    fn segment_range(&mut self, segment_index: u64) -> Result<SegmentRange, Error> {
        let params = &self.params;
        if let Some(axis) = self.axis {
            let stride = u64::from(axis.inner_size) * axis.inner_stride;
            return Ok(SegmentRange {
                first: axis.first_key_offset(segment_index),
                stride,
                len: params.size.immediate as u32,
            });
        }
        let begin = self.offsets.get(segment_index)?;
        Ok(match params.segment_form {
            SegmentForm::Offsets => {
                sanitize::offset_segment(params, begin, self.offsets.get(segment_index + 1)?)
            }
            SegmentForm::Windows => sanitize::offset_segment(params, begin, self.sizes.get(segment_index)?),
            SegmentForm::Strided => {
                // Each group of `next_n` consecutive rows shares one size, which is that of its last row.
                // Each earlier row is one key shorter than the row after it.
                let next_n = u64::from(params.next_n.max(1));
                let later_rows = (next_n - 1 - segment_index % next_n) as i64;
                let size = (self.sizes.get(segment_index / next_n)?.max(0) - later_rows).max(0);
                let length =
                    if params.flags.contains(Flags::LENGTHS_ARE_ENDS) { size - begin.max(0) } else { size };
                sanitize::strided_segment(params, segment_index, length, begin)
            }
        })
    }

    /// Returns the bits of the key at `index` in `segment`.
    #[inline]
    pub(super) fn key(&mut self, segment: &InputSegment, index: u32) -> Result<u64, Error> {
        Ok(self.keys.get(segment.range.element(index))? as u64)
    }

    /// Returns the bits of the value that belongs to the key at `index`.
    pub(super) fn value(&mut self, segment: &InputSegment, index: u32) -> Result<u128, Error> {
        self.values.get(segment.range.element(index))
    }

    /// Returns whether `key`, which is at `index`, may be selected. It must not be masked out, and must not
    /// be the key that the call skips (−∞).
    #[inline]
    pub(super) fn is_eligible(
        &mut self,
        segment: &InputSegment,
        index: u32,
        key: u64,
    ) -> Result<bool, Error> {
        let skipped_key = self.params.options.rewrite.skipped_key;
        // 0 means that no key is skipped.
        if skipped_key != 0 && key == skipped_key {
            return Ok(false);
        }
        let Some(first_word) = segment.mask_offset else { return Ok(true) };
        // Keys beyond the end of the mask row count as masked out.
        if index / 32 >= self.params.options.eligibility.words_per_row {
            return Ok(false);
        }
        Ok(self.mask.get(first_word + u64::from(index / 32))? >> (index % 32) & 1 == 1)
    }

    /// Maps the bits of a key to its *ordered key*. A better key has a smaller ordered key, and keys that tie
    /// have equal ordered keys.
    #[inline]
    pub(super) fn ordered_key(&self, key: u64) -> u64 {
        let width = self.params.key_type.width();
        let is_negative = |bits: u64| bits & width.sign_bit() != 0;
        let Magnitude { flipped, carry } = self.magnitude;
        // Take the absolute value. `flipped` and `carry` are 0 unless the call selects by magnitude.
        let bits = if is_negative(key) { (key ^ flipped).wrapping_add(carry) & width.mask() } else { key };

        let masks = self.params.key_masks;
        let bits = if bits == masks.negative_zero { 0 } else { bits };
        // `m2` flips the sign bit of a signed type, and `m1` also inverts the other bits of a negative float.
        // The result ascends with the key when it is compared as an unsigned integer.
        let ascending = bits ^ (if is_negative(bits) { masks.m1 | masks.m2 } else { masks.m2 });
        let directed =
            if self.params.flags.direction() == Direction::Largest { !ascending } else { ascending };
        // Adding `key_shift` wraps the NaNs of one sign around to the end of the order that the call asks
        // for.
        directed.wrapping_add(self.params.key_shift) & width.mask()
    }

    /// Returns `index` after the segment's index offset and the page table have been applied.
    pub(super) fn mapped_index(&mut self, segment: &InputSegment, index: u32) -> Result<i64, Error> {
        let table = self.params.options.index_map.pages;
        let shifted_index = segment.index_offset.wrapping_add(index.into());
        // A page size of 0 means that the call has no page table.
        if table.page_size == 0 {
            return Ok(shifted_index);
        }
        let (page, offset_in_page) =
            PageTable::page_and_offset(table.rows.pitch, table.page_size, shifted_index);
        let entry =
            table.entry_type.value_from_bits(self.page_table.get(segment.page_row_offset + page)? as u64);
        Ok(entry.wrapping_mul(table.page_size.into()).wrapping_add(offset_in_page.into()))
    }
}

/// Returns the offset of a segment's row in a table (a mask or a page table), in elements. Returns `None` if
/// the row map gives a negative row.
fn table_row_offset(
    rows: &TableRows,
    row_map: &mut ScalarMirror<'_>,
    segment: u64,
) -> Result<Option<u64>, Error> {
    // Without a row map, which the parameters represent as an immediate, segment `i` uses row `i`.
    let row =
        if rows.row_map.form == ScalarForm::Immediate { segment as i64 } else { row_map.get(segment)? };
    Ok(u64::try_from(row).ok().map(|row| row.min(rows.count.saturating_sub(1)) * rows.pitch))
}
