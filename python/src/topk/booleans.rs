//! Boolean masks that a GPU reads in place, which saves the launch that would pack them into bits.
//!
//! The only selection kernel that reads booleans is the *column kernel*, which handles a small `k` along a
//! strided dimension or in short rows. Only the library knows exactly which calls use that kernel. A call
//! that might use it therefore keeps its mask unpacked at first, and packs the mask if the library then
//! rejects the call.

use crate::argument::Argument;
use crate::array::{Array, Device, Dims, merged_stride};
use crate::buffer::Buffer;
use crate::inputs::{CallInputs, element_count};
use cluster_topk::KeyType;
use cluster_topk::gpu::BooleanRows;
use cluster_topk_abi::params::ColumnParams;
use cluster_topk_abi::plan::Columns;
use pyo3::prelude::*;

/// The memory and the layout of a mask with one byte per key.
#[derive(Clone, Copy)]
pub(super) struct UnpackedMask {
    pub(super) bytes: Buffer,
    pub(super) layout: BooleanRows,
}

impl UnpackedMask {
    /// Imports `mask` for a selection of `k` items along `dim` of `x`. Returns `None` if the mask does not
    /// consist of booleans that have a [`broadcast_layout`], or if the call's device, `k` or row length rules
    /// out the column kernel.
    pub(super) fn try_import<'py>(
        inputs: &mut CallInputs<'_, 'py>,
        mask: &Argument<'py>,
        x: &Array<'py>,
        dim: usize,
        k: usize,
    ) -> PyResult<Option<Self>> {
        let Some(&length) = x.shape.get(dim) else { return Ok(None) };
        let has_long_rows = x.strides[dim] == 1 && length > Columns::MAX_ROW_LEN as usize;
        if x.device == Device::Cpu || k > ColumnParams::MAX_K as usize || has_long_rows {
            return Ok(None);
        }
        let Some(bytes) = inputs.framework.mask_bytes(&mask.value, &x.shape, dim)? else { return Ok(None) };
        let bytes = inputs.framework.import(mask.name, bytes, &[KeyType::U8])?;
        let unpacked = bytes.buffer.zip(broadcast_layout(&bytes, &x.shape, dim));
        inputs.keep_alive(bytes);
        Ok(unpacked.map(|(bytes, layout)| Self { bytes, layout }))
    }
}

/// Returns the layout of the rows along `dim` when `mask` is broadcast to `shape`. The layout has only two
/// batch dimensions, so this returns `None` unless the batch dimensions of `shape` can be split into an outer
/// and an inner range, each of which can be flattened into one dimension of the mask.
fn broadcast_layout(mask: &Array<'_>, shape: &[usize], dim: usize) -> Option<BooleanRows> {
    // A one-dimensional mask runs along `dim`. Any other mask is aligned with the last dimensions of `shape`,
    // as in NumPy's broadcasting.
    let first_dim = if mask.shape.len() == 1 { dim } else { shape.len() - mask.shape.len() };
    let mut strides = Dims::from_iter(shape.iter().map(|_| 0));
    for (i, (&len, &stride)) in mask.shape.iter().zip(&mask.strides).enumerate() {
        strides[first_dim + i] = if len == 1 { 0 } else { stride };
    }
    let key_stride = usize::try_from(strides.remove(dim)).ok()?;
    let mut batch_shape = Dims::from(shape);
    let length = batch_shape.remove(dim);
    (0..=batch_shape.len()).find_map(|split| {
        let outer_stride = merged_stride(&batch_shape, &strides, 0..split)?;
        let inner_stride = merged_stride(&batch_shape, &strides, split..batch_shape.len())?;
        let (outer, inner) = batch_shape.split_at(split);
        Some(BooleanRows {
            shape: [element_count(outer), element_count(inner), length],
            strides: [outer_stride, inner_stride, key_stride],
        })
    })
}
