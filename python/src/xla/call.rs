//! The buffers of a custom call, checked. It has no attributes: `k` is the last dimension of the results.
//!
//! Up to two further results are workspaces, of which the call takes the larger; `jax.py` says why there are
//! two. So XLA knows of that memory when it orders the work of its streams, and keeps it for as long as a
//! graph does.

use super::abi::*;
use super::frame::{Failure, Frame};
use crate::buffer::{Addressed, Buffer};
use crate::dtype;
use crate::limits::Limits;
use cluster_topk::args::Argument;
use cluster_topk::{Key, KeyType, NanOrder, Request, Segments, max_keys_and_indices};
use smallvec::SmallVec;
use std::ffi::c_int;
use std::slice;

/// The `k` largest of each row, in three contiguous buffers.
pub(super) struct Call {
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
pub(super) struct Shape {
    key_type: KeyType,
    rows: usize,
    length: usize,
    k: usize,
    workspace_bytes: usize,
    limits: Limits,
}

/// One of XLA's buffers, in row-major order.
#[derive(Clone, Copy)]
struct Array<'x> {
    buffer: Buffer,
    leading: &'x [i64],
    last: usize,
}

fn invalid(text: &str) -> Failure {
    Failure::Own(XLA_FFI_Error_Code_INVALID_ARGUMENT, text.into())
}

impl Call {
    pub(super) fn of(frame: &Frame<'_>) -> Result<Self, Failure> {
        let XLA_FFI_CallFrame { args, rets, .. } = frame.raw();
        // SAFETY: XLA's lists have `size` types and as many entries, and live as long as the frame.
        let operands = unsafe { arrays(args.size, args.types, XLA_FFI_ArgType_BUFFER, args.args) };
        // SAFETY: as above.
        let results = unsafe { arrays(rets.size, rets.types, XLA_FFI_RetType_BUFFER, rets.rets) };
        let (keys, values, indices, workspaces) = match (operands.as_deref(), results.as_deref()) {
            (Some(&[keys]), Some(&[values, indices, ref workspaces @ ..])) if workspaces.len() <= 2 => {
                (keys, values, indices, workspaces)
            }
            _ => {
                return Err(invalid(
                    "the custom call takes one array, and returns two and at most two workspaces",
                ));
            }
        };
        if !workspaces.iter().all(|each| each.is_some_and(|array| array.buffer.dtype == KeyType::U8)) {
            return Err(invalid("the workspace must be an array of uint8"));
        }
        let workspace = workspaces.iter().flatten().map(|array| array.buffer).max_by_key(|buffer| buffer.len);
        let (Some(keys), Some(values), Some(indices)) = (keys, values, indices) else {
            return Err(invalid("an array has no dimension, or a dtype that the library lacks"));
        };
        if values.buffer.dtype != keys.buffer.dtype || indices.buffer.dtype != KeyType::I32 {
            return Err(invalid("the values must have the dtype of the operand, and the indices int32"));
        }
        if values.leading != keys.leading || indices.leading != keys.leading || indices.last != values.last {
            return Err(invalid("both results must have the shape of the operand, with k as its last size"));
        }
        if values.last > keys.last {
            return Err(invalid(&format!(
                "k is {}: it must be at most {}, the length of a row",
                values.last, keys.last
            )));
        }
        Ok(Self {
            keys: keys.buffer,
            values: values.buffer,
            indices: indices.buffer,
            workspace,
            rows: keys.buffer.len.checked_div(keys.last).unwrap_or(0),
            length: keys.last,
            k: values.last,
        })
    }

    pub(super) const fn key_type(&self) -> KeyType {
        self.keys.dtype
    }

    pub(super) const fn workspace(&self) -> Option<Buffer> {
        self.workspace
    }

    pub(super) fn shape(&self, limits: Limits) -> Shape {
        let Self { rows, length, k, .. } = *self;
        let workspace_bytes = self.workspace.map_or(0, |workspace| workspace.len);
        Shape { key_type: self.key_type(), rows, length, k, workspace_bytes, limits }
    }

    /// Refuses what a slice must not be. The GPU engine checks the same itself.
    pub(super) fn check_addresses(&self) -> Result<(), Failure> {
        let Self { keys, values, indices, .. } = *self;
        let is_aligned = |buffer: Buffer| buffer.address.is_multiple_of(dtype::size(buffer.dtype));
        let overlap = keys.overlaps(values) || keys.overlaps(indices) || values.overlaps(indices);
        if overlap || ![keys, values, indices].into_iter().all(is_aligned) {
            return Err(invalid("the operand and the results must be aligned, and must not overlap"));
        }
        Ok(())
    }

    /// # Safety
    ///
    /// The buffers lie in `M`, are as [`Addressed`] requires, and the keys are `K`s.
    pub(super) unsafe fn request<'a, K: Key, M: Addressed>(
        &self,
    ) -> Request<'a, 'a, K, M, impl Argument<'a, M> + use<'a, K, M>, impl Sized + use<'a, K, M>> {
        // SAFETY: the caller's promise.
        let keys = unsafe { M::read::<K>(self.keys) };
        // SAFETY: as above, and `of` has checked the type.
        let values = unsafe { M::written::<K>(self.values) };
        // SAFETY: as above.
        let indices = unsafe { M::written::<i32>(self.indices) };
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
unsafe fn arrays<'x>(
    count: i64,
    types: *const c_int,
    of_a_buffer: c_int,
    entries: *const *const XLA_FFI_Buffer,
) -> Option<SmallVec<Option<Array<'x>>, 4>> {
    let count = usize::try_from(count).ok().filter(|&count| count > 0)?;
    // SAFETY: the caller's promise, and a list with entries is not null.
    let types = unsafe { slice::from_raw_parts(types, count) };
    if types.iter().any(|&each| each != of_a_buffer) {
        return None;
    }
    // SAFETY: as above.
    let entries = unsafe { slice::from_raw_parts(entries, count) };
    // SAFETY: the type of each entry says that it is a buffer.
    Some(entries.iter().map(|&entry| unsafe { Array::of(entry) }).collect())
}

impl<'x> Array<'x> {
    /// None if it has no dimension, or no key type.
    ///
    /// # Safety
    ///
    /// The buffer is XLA's, and lives for `'x`.
    unsafe fn of(raw: *const XLA_FFI_Buffer) -> Option<Self> {
        // SAFETY: the caller's promise.
        let raw = unsafe { &*raw };
        let &(.., dtype) = DATA_TYPES.iter().find(|(code, ..)| *code == raw.dtype)?;
        let rank = usize::try_from(raw.rank).ok().filter(|&rank| rank > 0)?;
        // SAFETY: a buffer has `rank` dimensions, so the pointer is not null.
        let shape = unsafe { slice::from_raw_parts(raw.dims, rank) };
        let (&last, leading) = shape.split_last()?;
        // Only the sizes of an empty array can have a product that overflows.
        let len = shape.iter().fold(1usize, |len, &size| len.saturating_mul(size as usize));
        let buffer = Buffer { address: raw.data.expose_provenance(), len, dtype };
        Some(Self { buffer, leading, last: last as usize })
    }
}
