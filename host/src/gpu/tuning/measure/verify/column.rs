//! The outputs that have an element for each item.

use super::UNWRITTEN_BYTE;
use super::inputs::{InputReader, InputSegment};
use crate::error::Error;
use crate::gpu::lower::{DeviceCall, DeviceShape, PayloadRegions, Region};
use cluster_topk_abi::params::ValueKind;

pub(super) struct OutputColumn {
    content: ColumnContent,
    pub(super) region: Region,
    /// The bytes of an element.
    pub(super) element_bytes: usize,
    pub(super) pitch: u64,
    /// What a slot behind the last item holds.
    pub(super) padding: u128,
}

#[derive(Clone, Copy)]
enum ColumnContent {
    Keys,
    Values,
    Indices,
    RawIndices,
}

impl OutputColumn {
    pub(super) fn all_for_call(call: &DeviceCall, shape: &DeviceShape) -> Vec<Self> {
        let column = |content, region, element_bytes| {
            let surplus = match (call.fill, content) {
                (None, _) => u128::from_ne_bytes([UNWRITTEN_BYTE; 16]),
                (Some(fill), ColumnContent::Keys) => fill.key.into(),
                (Some(fill), ColumnContent::Values) => u128::from_le_bytes(fill.value),
                (Some(fill), ColumnContent::Indices | ColumnContent::RawIndices) => fill.index as u128,
            };
            let pitch = if let ColumnContent::Keys = content { shape.keys_pitch } else { shape.output_pitch };
            Self { content, region, element_bytes, pitch, padding: low_bytes(surplus, element_bytes) }
        };
        let mut all = Vec::new();
        if let Some(keys) = call.keys_out {
            all.push(column(ColumnContent::Keys, keys, call.key_type.width().bytes() as usize));
        }
        match call.payload {
            PayloadRegions::None => {}
            PayloadRegions::Values { width, output, .. } => {
                all.push(column(ColumnContent::Values, Region { len: output.len / width, ..output }, width));
            }
            PayloadRegions::Index { kind, output } => {
                let width = if kind == ValueKind::IndexI64 { 8 } else { 4 };
                all.push(column(ColumnContent::Indices, output, width));
                all.extend(call.indexer.raw_indices.map(|raw| column(ColumnContent::RawIndices, raw, width)));
            }
        }
        all
    }

    /// What it gets for a key that is selected.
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

/// The lowest `bytes` bytes, of which there are 1 to 16.
const fn low_bytes(bits: u128, bytes: usize) -> u128 {
    bits & (u128::MAX >> (128 - 8 * bytes))
}

/// The mark of an item, given that of the columns before and its element in the next.
pub(super) const fn extend_fingerprint(mark: u64, element: u128) -> u64 {
    const fn mix(mark: u64, word: u64) -> u64 {
        // Odd, so that two words never have the same product.
        const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
        (mark ^ word).wrapping_mul(FACTOR).rotate_left(29)
    }
    mix(mix(mark, element as u64), (element >> 64) as u64)
}
