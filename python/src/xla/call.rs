//! The buffers of a custom call, checked. It has no attributes: `k` is the last dimension of the results.
//!
//! Up to two further results are workspaces, of which the call takes the larger; `jax.py` says why there are
//! two. So XLA knows of that memory when it orders the work of its streams, and keeps it for as long as a
//! graph does.

use super::abi::*;
use super::frame::{CallFrame, HandlerError};
use crate::buffer::{BorrowableMemory, Buffer};
use crate::dtype;
use crate::limits::LaunchLimits;
use cluster_topk::args::Argument;
use cluster_topk::{Key, KeyType, NanOrder, Request, Segments, max_keys_and_indices};
use smallvec::SmallVec;
use std::ffi::c_int;
use std::slice;

/// The `k` largest of each row, in three contiguous buffers.
pub(super) struct CustomCall {
    keys: Buffer,
    values: Buffer,
    indices: Buffer,
    workspace: Option<Buffer>,
    rows: usize,
    length: usize,
    k: usize,
}

/// All that decides which kernels a GPU runs for a call.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct CallSignature {
    key_type: KeyType,
    rows: usize,
    length: usize,
    k: usize,
    workspace_bytes: usize,
    limits: LaunchLimits,
}

/// One of XLA's buffers, in row-major order.
#[derive(Clone, Copy)]
struct XlaArray<'x> {
    buffer: Buffer,
    leading_dims: &'x [i64],
    last_dim: usize,
}

fn invalid_argument(text: &str) -> HandlerError {
    HandlerError::Message(XLA_FFI_Error_Code_INVALID_ARGUMENT, text.into())
}

impl CustomCall {
    pub(super) fn from_frame(frame: &CallFrame<'_>) -> Result<Self, HandlerError> {
        let XLA_FFI_CallFrame { args, rets, .. } = frame.raw();
        // SAFETY: XLA's lists have `size` types and as many entries, and live as long as the frame.
        let operands = unsafe { parse_arrays(args.size, args.types, XLA_FFI_ArgType_BUFFER, args.args) };
        // SAFETY: as above.
        let results = unsafe { parse_arrays(rets.size, rets.types, XLA_FFI_RetType_BUFFER, rets.rets) };
        let (keys, values, indices, workspaces) = match (operands.as_deref(), results.as_deref()) {
            (Some(&[keys]), Some(&[values, indices, ref workspaces @ ..])) if workspaces.len() <= 2 => {
                (keys, values, indices, workspaces)
            }
            _ => {
                return Err(invalid_argument(
                    "the custom call takes one array, and returns two and at most two workspaces",
                ));
            }
        };
        if !workspaces.iter().all(|each| each.is_some_and(|array| array.buffer.dtype == KeyType::U8)) {
            return Err(invalid_argument("the workspace must be an array of uint8"));
        }
        let workspace = workspaces.iter().flatten().map(|array| array.buffer).max_by_key(|buffer| buffer.len);
        let (Some(keys), Some(values), Some(indices)) = (keys, values, indices) else {
            return Err(invalid_argument("an array has no dimension, or a dtype that the library lacks"));
        };
        if values.buffer.dtype != keys.buffer.dtype || indices.buffer.dtype != KeyType::I32 {
            return Err(invalid_argument(
                "the values must have the dtype of the operand, and the indices int32",
            ));
        }
        if values.leading_dims != keys.leading_dims
            || indices.leading_dims != keys.leading_dims
            || indices.last_dim != values.last_dim
        {
            return Err(invalid_argument(
                "both results must have the shape of the operand, with k as its last size",
            ));
        }
        if values.last_dim > keys.last_dim {
            return Err(invalid_argument(&format!(
                "k is {}: it must be at most {}, the length of a row",
                values.last_dim, keys.last_dim
            )));
        }
        Ok(Self {
            keys: keys.buffer,
            values: values.buffer,
            indices: indices.buffer,
            workspace,
            rows: keys.buffer.len.checked_div(keys.last_dim).unwrap_or(0),
            length: keys.last_dim,
            k: values.last_dim,
        })
    }

    pub(super) const fn key_type(&self) -> KeyType {
        self.keys.dtype
    }

    pub(super) const fn workspace(&self) -> Option<Buffer> {
        self.workspace
    }

    pub(super) fn signature(&self, limits: LaunchLimits) -> CallSignature {
        let Self { rows, length, k, .. } = *self;
        let workspace_bytes = self.workspace.map_or(0, |workspace| workspace.len);
        CallSignature { key_type: self.key_type(), rows, length, k, workspace_bytes, limits }
    }

    /// Refuses what a slice must not be. The GPU engine checks the same itself.
    pub(super) fn check_addresses(&self) -> Result<(), HandlerError> {
        let Self { keys, values, indices, .. } = *self;
        let is_aligned = |buffer: Buffer| buffer.address.is_multiple_of(dtype::size(buffer.dtype));
        let overlap = keys.overlaps(values) || keys.overlaps(indices) || values.overlaps(indices);
        if overlap || ![keys, values, indices].into_iter().all(is_aligned) {
            return Err(invalid_argument(
                "the operand and the results must be aligned, and must not overlap",
            ));
        }
        Ok(())
    }

    /// # Safety
    ///
    /// The buffers lie in `M`, are as [`BorrowableMemory`] requires, and the keys are `K`s.
    pub(super) unsafe fn to_request<'a, K: Key, M: BorrowableMemory>(
        &self,
    ) -> Request<'a, 'a, K, M, impl Argument<'a, M> + use<'a, K, M>, impl Sized + use<'a, K, M>> {
        // SAFETY: the caller's promise.
        let keys = unsafe { M::borrow_input::<K>(self.keys) };
        // SAFETY: as above, and `of` has checked the type.
        let values = unsafe { M::borrow_output::<K>(self.values) };
        // SAFETY: as above.
        let indices = unsafe { M::borrow_output::<i32>(self.indices) };
        // XLA compares floats by the total order of IEEE 754.
        max_keys_and_indices(Segments::rows(keys, self.rows, self.length), self.k, values, indices)
            .nan_order(NanOrder::BySignAndPayload)
    }
}

/// The operands or the results of a call, if there are some, and all are buffers.
///
/// # Safety
///
/// Both lists are XLA's, have `count` entries, and live for `'x`.
unsafe fn parse_arrays<'x>(
    count: i64,
    types: *const c_int,
    of_a_buffer: c_int,
    entries: *const *const XLA_FFI_Buffer,
) -> Option<SmallVec<Option<XlaArray<'x>>, 4>> {
    let count = usize::try_from(count).ok().filter(|&count| count > 0)?;
    // SAFETY: the caller's promise, and a list with entries is not null.
    let types = unsafe { slice::from_raw_parts(types, count) };
    if types.iter().any(|&each| each != of_a_buffer) {
        return None;
    }
    // SAFETY: as above.
    let entries = unsafe { slice::from_raw_parts(entries, count) };
    // SAFETY: the type of each entry says that it is a buffer.
    Some(entries.iter().map(|&entry| unsafe { XlaArray::from_raw(entry) }).collect())
}

impl<'x> XlaArray<'x> {
    /// None if it has no dimension, or no key type.
    ///
    /// # Safety
    ///
    /// The buffer is XLA's, and lives for `'x`.
    unsafe fn from_raw(raw: *const XLA_FFI_Buffer) -> Option<Self> {
        // SAFETY: the caller's promise.
        let raw = unsafe { &*raw };
        let &(.., dtype) = DATA_TYPES.iter().find(|(code, ..)| *code == raw.dtype)?;
        let rank = usize::try_from(raw.rank).ok().filter(|&rank| rank > 0)?;
        // SAFETY: a buffer has `rank` dimensions, so the pointer is not null.
        let shape = unsafe { slice::from_raw_parts(raw.dims, rank) };
        let (&last, leading_dims) = shape.split_last()?;
        // Only the sizes of an empty array can have a product that overflows.
        let len = shape.iter().fold(1usize, |len, &size| len.saturating_mul(size as usize));
        let buffer = Buffer { address: raw.data.expose_provenance(), len, dtype };
        Some(Self { buffer, leading_dims, last_dim: last as usize })
    }
}
