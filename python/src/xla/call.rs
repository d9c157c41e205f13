//! Parses and checks the buffers of a custom call. The call has no attributes. Its handler determines
//! the axis to select along, and `k` is the size of that axis in the results.
//!
//! After the values and the indices, there may be up to two more results that serve as workspaces. The call
//! uses the larger one, and `jax.py` explains why there are two. Because the workspaces are results, XLA
//! takes them into account when it orders its streams, and keeps them alive as long as any graph that uses
//! them.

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

/// A selection of the `k` largest keys along one axis. All of its buffers are contiguous.
pub(super) struct CustomCall {
    keys: Buffer,
    values: Buffer,
    indices: Buffer,
    workspace: Option<Buffer>,
    /// `[outer, length, inner]`: the size of the selected axis, between the products of the dimensions before
    /// and after it.
    shape: [usize; 3],
    k: usize,
}

/// Everything that determines which kernels a call runs on a given GPU.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct CallSignature {
    key_type: KeyType,
    /// The keys' `[outer, length, inner]`, as in [`CustomCall::shape`].
    shape: [usize; 3],
    k: usize,
    workspace_bytes: usize,
    limits: LaunchLimits,
}

/// One of XLA's buffers, in row-major order.
#[derive(Clone, Copy)]
struct XlaArray<'x> {
    buffer: Buffer,
    /// The sizes of the dimensions, of which there is at least one.
    dims: &'x [i64],
}

impl XlaArray<'_> {
    /// Returns whether the two arrays have the same shape, apart from the size of `axis`.
    fn matches_except_along(self, other: Self, axis: usize) -> bool {
        let mut pairs = self.dims.iter().zip(other.dims).enumerate();
        self.dims.len() == other.dims.len()
            && pairs.all(|(i, (size, other_size))| i == axis || size == other_size)
    }
}

fn invalid_argument(text: &str) -> HandlerError {
    HandlerError::Message(XLA_FFI_Error_Code_INVALID_ARGUMENT, text.into())
}

impl CustomCall {
    /// Parses a call that selects along the last axis, or along the second to last if `selects_columns` is
    /// set.
    pub(super) fn from_frame(frame: &CallFrame<'_>, selects_columns: bool) -> Result<Self, HandlerError> {
        let XLA_FFI_CallFrame { args, rets, .. } = frame.raw();
        // SAFETY: XLA's operand list has `args.size` types and entries, which live as long as the frame.
        let operands = unsafe { parse_arrays(args.size, args.types, XLA_FFI_ArgType_BUFFER, args.args) };
        // SAFETY: XLA's result list has `rets.size` types and entries, which live as long as the frame.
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
        if !workspaces
            .iter()
            .all(|workspace| workspace.is_some_and(|array| array.buffer.dtype == KeyType::U8))
        {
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
        let Some(axis) = keys.dims.len().checked_sub(1 + usize::from(selects_columns)) else {
            return Err(invalid_argument("an operand with columns must have at least two dimensions"));
        };
        if !values.matches_except_along(keys, axis) || indices.dims != values.dims {
            return Err(invalid_argument(
                "both results must have the shape of the operand, with k as the size of the selected axis",
            ));
        }
        let (length, k) = (keys.dims[axis] as usize, values.dims[axis] as usize);
        if k > length {
            return Err(invalid_argument(&format!(
                "k is {k}: it must be at most {length}, the length of a row"
            )));
        }
        let inner = keys.dims.get(axis + 1).map_or(1, |&size| size as usize);
        let outer = keys.buffer.len.checked_div(length.saturating_mul(inner)).unwrap_or(0);
        let shape = [outer, length, inner];
        Ok(Self { keys: keys.buffer, values: values.buffer, indices: indices.buffer, workspace, shape, k })
    }

    pub(super) const fn key_type(&self) -> KeyType {
        self.keys.dtype
    }

    pub(super) const fn workspace(&self) -> Option<Buffer> {
        self.workspace
    }

    pub(super) fn signature(&self, limits: LaunchLimits) -> CallSignature {
        let Self { shape, k, .. } = *self;
        let workspace_bytes = self.workspace.map_or(0, |workspace| workspace.len);
        CallSignature { key_type: self.key_type(), shape, k, workspace_bytes, limits }
    }

    /// Rejects unaligned or overlapping buffers, which cannot be borrowed as Rust slices. Only the CPU
    /// handler needs this, because the GPU engine makes the same checks itself.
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

    /// Builds the library's request for this call, without a workspace.
    ///
    /// # Safety
    ///
    /// The keys must meet the conditions of [`BorrowableMemory::borrow_input`] for `M`, and the values and
    /// indices those of [`BorrowableMemory::borrow_output`]. `K` must be the call's [key
    /// type](Self::key_type).
    pub(super) unsafe fn to_request<'a, K: Key, M: BorrowableMemory>(
        &self,
    ) -> Request<'a, 'a, K, M, impl Argument<'a, M> + use<'a, K, M>, impl Sized + use<'a, K, M>> {
        // SAFETY: the caller guarantees that the keys stay readable in `M`, and are of type `K`.
        let keys = unsafe { M::borrow_input::<K>(self.keys) };
        // SAFETY: the caller guarantees exclusive access to the values, and `from_frame` has checked that
        // they have the keys' dtype.
        let values = unsafe { M::borrow_output::<K>(self.values) };
        // SAFETY: the caller guarantees exclusive access to the indices, and `from_frame` has checked that
        // they are int32.
        let indices = unsafe { M::borrow_output::<i32>(self.indices) };
        // XLA compares floats by the total order of IEEE 754.
        max_keys_and_indices(Segments::axis(keys, self.shape), self.k, values, indices)
            .nan_order(NanOrder::BySignAndPayload)
    }
}

/// Parses the operand list or the result list of a call. Returns `None` if the list is empty, or if an
/// entry's type is not `buffer_type`. An element is `None` if [`XlaArray::from_raw`] rejects it.
///
/// # Safety
///
/// `types` and `entries` must be XLA's arrays of `count` elements each, and must live for `'x`.
unsafe fn parse_arrays<'x>(
    count: i64,
    types: *const c_int,
    buffer_type: c_int,
    entries: *const *const XLA_FFI_Buffer,
) -> Option<SmallVec<Option<XlaArray<'x>>, 4>> {
    let count = usize::try_from(count).ok().filter(|&count| count > 0)?;
    // SAFETY: the caller guarantees that `types` has `count` elements. `count` is positive, so it is not
    // null.
    let types = unsafe { slice::from_raw_parts(types, count) };
    if types.iter().any(|&entry_type| entry_type != buffer_type) {
        return None;
    }
    // SAFETY: the caller guarantees that `entries` has `count` elements. `count` is positive, so it is not
    // null.
    let entries = unsafe { slice::from_raw_parts(entries, count) };
    // SAFETY: the check of `types` has shown that every entry is a buffer, and XLA keeps those alive for
    // `'x`.
    Some(entries.iter().map(|&entry| unsafe { XlaArray::from_raw(entry) }).collect())
}

impl<'x> XlaArray<'x> {
    /// Returns `None` if the buffer is zero-dimensional, or if the library does not support its dtype.
    ///
    /// # Safety
    ///
    /// `raw` must point to a buffer from XLA that lives for `'x`.
    unsafe fn from_raw(raw: *const XLA_FFI_Buffer) -> Option<Self> {
        // SAFETY: the caller guarantees that `raw` points to a buffer that lives for `'x`.
        let raw = unsafe { &*raw };
        let &(.., dtype) = DATA_TYPES.iter().find(|(code, ..)| *code == raw.dtype)?;
        let rank = usize::try_from(raw.rank).ok().filter(|&rank| rank > 0)?;
        // SAFETY: `dims` has `rank` elements. `rank` is positive, so the pointer is not null.
        let shape = unsafe { slice::from_raw_parts(raw.dims, rank) };
        // The product can overflow only for an empty array, and then the dimension of size 0 resets it to 0.
        let len = shape.iter().fold(1usize, |len, &size| len.saturating_mul(size as usize));
        let buffer = Buffer { address: raw.data.expose_provenance(), len, dtype };
        Some(Self { buffer, dims: shape })
    }
}
