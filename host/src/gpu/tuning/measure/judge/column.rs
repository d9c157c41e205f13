//! The outputs that have an element for each item.

use super::UNWRITTEN;
use super::inputs::{Inputs, Segment};
use crate::error::Error;
use crate::gpu::lower::{DeviceCall, DeviceShape, PayloadRegions, Region};
use cluster_topk_abi::params::ValueKind;

pub(super) struct Column {
    content: Content,
    pub(super) region: Region,
    /// The bytes of an element.
    pub(super) width: usize,
    pub(super) pitch: u64,
    /// What a slot behind the last item holds.
    pub(super) surplus: u128,
}

#[derive(Clone, Copy)]
enum Content {
    Keys,
    Values,
    Indices,
    RawIndices,
}

impl Column {
    pub(super) fn all_of(call: &DeviceCall, shape: &DeviceShape) -> Vec<Self> {
        let column = |content, region, width| {
            let surplus = match (call.fill, content) {
                (None, _) => u128::from_ne_bytes([UNWRITTEN; 16]),
                (Some(fill), Content::Keys) => fill.key.into(),
                (Some(fill), Content::Values) => u128::from_le_bytes(fill.value),
                (Some(fill), Content::Indices | Content::RawIndices) => fill.index as u128,
            };
            let pitch = if let Content::Keys = content { shape.keys_pitch } else { shape.output_pitch };
            Self { content, region, width, pitch, surplus: cut(surplus, width) }
        };
        let mut all = Vec::new();
        if let Some(keys) = call.keys_out {
            all.push(column(Content::Keys, keys, call.key_type.width().bytes() as usize));
        }
        match call.payload {
            PayloadRegions::None => {}
            PayloadRegions::Values { width, output, .. } => {
                all.push(column(Content::Values, Region { len: output.len / width, ..output }, width));
            }
            PayloadRegions::Index { kind, output } => {
                let width = if kind == ValueKind::IndexI64 { 8 } else { 4 };
                all.push(column(Content::Indices, output, width));
                all.extend(call.indexer.raw_indices.map(|raw| column(Content::RawIndices, raw, width)));
            }
        }
        all
    }

    /// What it gets for a key that is selected.
    pub(super) fn element_for(
        &self,
        inputs: &mut Inputs<'_>,
        segment: &Segment,
        index: u32,
    ) -> Result<u128, Error> {
        let bits = match self.content {
            Content::Keys => inputs.key(segment, index)?.into(),
            Content::Values => inputs.value(segment, index)?,
            Content::Indices => inputs.mapped(segment, index)? as u128,
            Content::RawIndices => index.into(),
        };
        Ok(cut(bits, self.width))
    }
}

/// The lowest `bytes` bytes, of which there are 1 to 16.
const fn cut(bits: u128, bytes: usize) -> u128 {
    bits & (u128::MAX >> (128 - 8 * bytes))
}

/// The mark of an item, given that of the columns before and its element in the next.
pub(super) const fn marked(mark: u64, element: u128) -> u64 {
    const fn mixed(mark: u64, word: u64) -> u64 {
        // Odd, so that two words never have the same product.
        const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
        (mark ^ word).wrapping_mul(FACTOR).rotate_left(29)
    }
    mixed(mixed(mark, element as u64), (element >> 64) as u64)
}
