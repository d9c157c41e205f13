//! Describes the outputs that have one element per item, and hashes an item's elements into its fingerprint.

use super::UNWRITTEN_BYTE;
use super::inputs::{InputReader, InputSegment};
use crate::error::Error;
use crate::gpu::lower::{DeviceCall, DeviceShape, PayloadRegions, Region};
use cluster_topk_abi::params::ValueKind;

/// An output buffer that has one element per item, such as the keys or the indices. If the items are seen as
/// the records of a table, each such buffer is one column. The name has nothing to do with the column kernel.
pub(super) struct OutputColumn {
    content: ColumnContent,
    /// The buffer, with its length in elements.
    pub(super) region: Region,
    pub(super) element_bytes: usize,
    /// The distance between consecutive output rows, in elements.
    pub(super) pitch: u64,
    /// The expected contents of the slots after a row's last item. This is the call's fill value, or
    /// [`UNWRITTEN_BYTE`]s if the call writes no padding.
    pub(super) padding: u128,
}

#[derive(Clone, Copy)]
enum ColumnContent {
    Keys,
    Values,
    /// The indices after the call's index offset and page table have been applied.
    Indices,
    /// The indices within the segment, without any translation.
    RawIndices,
}

impl OutputColumn {
    /// Returns a column for each per-item output that the call has.
    pub(super) fn all_for_call(call: &DeviceCall, shape: &DeviceShape) -> Vec<Self> {
        let column = |content, region, element_bytes| {
            let padding = match (call.fill, content) {
                (None, _) => u128::from_ne_bytes([UNWRITTEN_BYTE; 16]),
                (Some(fill), ColumnContent::Keys) => fill.key.into(),
                (Some(fill), ColumnContent::Values) => u128::from_le_bytes(fill.value),
                (Some(fill), ColumnContent::Indices | ColumnContent::RawIndices) => fill.index as u128,
            };
            let pitch = if let ColumnContent::Keys = content { shape.keys_pitch } else { shape.output_pitch };
            Self { content, region, element_bytes, pitch, padding: low_bytes(padding, element_bytes) }
        };
        let mut columns = Vec::new();
        if let Some(keys) = call.keys_out {
            columns.push(column(ColumnContent::Keys, keys, call.key_type.width().bytes() as usize));
        }
        match call.payload {
            PayloadRegions::None => {}
            PayloadRegions::Values { width, output, .. } => {
                columns.push(column(
                    ColumnContent::Values,
                    Region { len: output.len / width, ..output },
                    width,
                ));
            }
            PayloadRegions::Index { kind, output } => {
                let width = if kind == ValueKind::IndexI64 { 8 } else { 4 };
                columns.push(column(ColumnContent::Indices, output, width));
                columns.extend(
                    call.indexer.raw_indices.map(|raw| column(ColumnContent::RawIndices, raw, width)),
                );
            }
        }
        columns
    }

    /// Returns the element that this output should receive if the key at `index` is selected.
    pub(super) fn expected_element(
        &self,
        inputs: &mut InputReader<'_>,
        segment: &InputSegment,
        index: u32,
    ) -> Result<u128, Error> {
        let bits = match self.content {
            ColumnContent::Keys => inputs.key(segment, index)?.into(),
            ColumnContent::Values => inputs.value(segment, index)?,
            ColumnContent::Indices => inputs.mapped_index(segment, index)? as u128,
            ColumnContent::RawIndices => index.into(),
        };
        Ok(low_bytes(bits, self.element_bytes))
    }
}

/// Keeps only the lowest `bytes` bytes of `bits`. `bytes` must be between 1 and 16.
const fn low_bytes(bits: u128, bytes: usize) -> u128 {
    bits & (u128::MAX >> (128 - 8 * bytes))
}

/// Hashes one more `element` into an item's fingerprint. To compute a fingerprint, start with 0, and add the
/// item's element from each [`OutputColumn`] in turn.
pub(super) const fn extend_fingerprint(fingerprint: u64, element: u128) -> u64 {
    const fn mix(fingerprint: u64, word: u64) -> u64 {
        // The factor is odd, so multiplying by it maps different words to different products.
        const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
        (fingerprint ^ word).wrapping_mul(FACTOR).rotate_left(29)
    }
    mix(mix(fingerprint, element as u64), (element >> 64) as u64)
}
