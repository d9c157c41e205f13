//! Runs an `aten::topk` call with the library. The results have the same shapes and strides as torch's.
//!
//! [`select`] first checks whether the call must fall back to torch. It then copies the input if the engine
//! cannot read it in place, and runs the engine. If the engine cannot write the results' layout, it writes
//! temporary tensors, which are copied to the results at the end.

use super::copy::copy_on_this_thread;
use super::cpu_engine;
use super::gpu_engine::{self, AtenWorkload};
use super::stable_abi::TorchError;
use super::tensor::{Tensor, dense_strides};
use super::unsorted_order::{is_sorted_by_torch, move_kth_to_end};
use crate::array::Dims;
use crate::buffer::Buffer;
use crate::topk::plain::PlainTopk;
use crate::topk::rows::{AllowedLayouts, RowLayout, outer_length_inner};
use crate::topk::uneven::{UnevenCall, UnevenStrategy};
use cluster_topk::partial_checks::check_shape_limits;
use cluster_topk::requirement::{Contract, OutputOrdering};
use cluster_topk::{Direction, Error, KeyType};

/// On the CPU, an input of up to this many keys may always be copied. For a larger input, the call falls back
/// to torch instead if the copy would be more than twice the size of the input's memory, as for a broadcast.
const ALWAYS_COPYABLE_KEYS: usize = 1 << 24;

/// The arguments of `aten::topk` other than the input tensor.
#[derive(Clone, Copy)]
pub(super) struct AtenTopkArgs {
    pub(super) k: i64,
    pub(super) dim: i64,
    pub(super) largest: bool,
    pub(super) sorted: bool,
}

impl AtenTopkArgs {
    /// Returns the non-negative `dim` and `k`, or `None` if torch would reject them. As in torch, a
    /// zero-dimensional tensor has one row of one key, and returns that key even if `k` is 0.
    fn checked_dim_and_k(self, shape: &[usize]) -> Option<(usize, usize)> {
        let ndim = shape.len().max(1) as i64;
        let dim = (-ndim..ndim).contains(&self.dim).then(|| self.dim.rem_euclid(ndim) as usize)?;
        let k = usize::try_from(self.k).ok().filter(|&k| k <= outer_length_inner(shape, dim)[1])?;
        Some((dim, if shape.is_empty() { 1 } else { k }))
    }
}

/// Why the library does not handle a call.
pub(super) enum FallbackReason {
    /// `k` or `dim` is invalid, so torch would reject the call too.
    InvalidArguments,
    UnsupportedDtype,
    /// The input's storage is too small for its elements.
    StorageTooSmall,
    /// An earlier call has found that the library cannot use this GPU.
    GpuDisabled,
    /// torch's kernel is expected to be faster for every call with this shape, these strides and these
    /// arguments.
    TorchIsFaster,
    /// A function of torch has failed, most likely because it ran out of memory.
    TorchFailed,
    LibraryFailed(Box<Error>),
}

impl From<TorchError> for FallbackReason {
    fn from(_: TorchError) -> Self {
        Self::TorchFailed
    }
}

impl From<Error> for FallbackReason {
    fn from(error: Error) -> Self {
        Self::LibraryFailed(error.into())
    }
}

/// Returns the values and the indices of the top `k` keys of `x`, or the reason to fall back to torch.
pub(super) fn select(x: &Tensor, arguments: AtenTopkArgs) -> Result<[Tensor; 2], FallbackReason> {
    let torch = x.torch;
    let (shape, device) = (x.shape()?, x.device()?);
    let (dim, k) = arguments.checked_dim_and_k(shape).ok_or(FallbackReason::InvalidArguments)?;
    let key_type = torch.key_type(x.dtype()?).ok_or(FallbackReason::UnsupportedDtype)?;
    let [outer, length, inner] = outer_length_inner(shape, dim);
    let row_count = outer.saturating_mul(inner);

    let mut result_shape = Dims::from(shape);
    if let Some(size) = result_shape.get_mut(dim) {
        *size = k;
    }
    let allocate_results = || {
        let strides = dense_strides(&result_shape, None);
        let empty = |dtype| Tensor::empty(torch, (&result_shape, &strides), torch.dtype_code(dtype), device);
        Ok::<_, TorchError>([empty(key_type)?, empty(KeyType::I64)?])
    };
    if row_count == 0 || k == 0 {
        return Ok(allocate_results()?);
    }
    if !x.fits_in_storage(key_type)? {
        return Err(FallbackReason::StorageTooSmall);
    }
    // Check the limits now, before a broadcast input is expanded by a copy.
    check_shape_limits(row_count, length)?;
    let workload = AtenWorkload { rows: row_count, length, k, is_sorted: arguments.sorted };
    if device.device_type == torch.cpu_device_type && workload.is_trivial_copy() {
        return Err(FallbackReason::TorchIsFaster);
    }
    let gpu = (device.device_type != torch.cpu_device_type)
        .then(|| gpu_engine::current_stream_engine(torch, device.index, workload))
        .transpose()?;

    // *Uneven* rows have no common pitch. `UnevenStrategy` may still find a way to read them in place.
    let uneven_call = UnevenCall { dim, k, is_on_gpu: gpu.is_some(), has_row_results: false };
    let in_place = rows_without_copy(x, key_type, uneven_call)?;
    // A view with overlapping elements, such as sliding windows or a broadcast, can have far more keys than
    // memory. Instead of copying it, fall back to torch's CPU kernel, which reads it in place.
    if in_place.is_none()
        && gpu.is_none()
        && row_count.saturating_mul(length) > ALWAYS_COPYABLE_KEYS.max(2 * x.element_span()?)
    {
        return Err(FallbackReason::TorchIsFaster);
    }
    // Allocate the results before any scratch memory, so that the scratch memory cannot use up the space they
    // need.
    let results = allocate_results()?;
    let allocate_scratch = |shape: &[usize], strides: &[i64], dtype| {
        Tensor::empty(torch, (shape, strides), torch.dtype_code(dtype), device)
    };
    let copy_tensor = |to: &Tensor, from: &Tensor, dtype| {
        if gpu.is_some() || cpu_engine::is_parallel_in_torch(row_count, length) {
            return to.copy_from(from);
        }
        // SAFETY: both tensors are on the CPU, and have the same shape and this dtype. `to` is a new tensor,
        // and `from` is either new or the input, whose storage was checked above. As with torch's own kernel,
        // the user's other threads must not write the input during the call.
        unsafe { copy_on_this_thread(to, from, dtype) }
    };
    let copy;
    let (rows, keys, uneven) = match in_place {
        Some(in_place) => in_place,
        None => {
            // Make `dim` the innermost dimension of the copy, so that each row is contiguous.
            let strides = dense_strides(shape, (inner > 1).then_some(dim));
            copy = allocate_scratch(shape, &strides, key_type)?;
            copy_tensor(&copy, x, key_type)?;
            rows_without_copy(&copy, key_type, uneven_call)?
                .expect("a new tensor is aligned, and has rows without gaps")
        }
    };

    // The engine may select from a *superset* of evenly spaced rows that includes the uneven ones, and so
    // write more rows than the results have. It may also write `dim` as the last dimension. In those cases it
    // writes temporary tensors, which are then copied to the results.
    let superset = uneven.as_ref().and_then(UnevenStrategy::as_superset);
    let item_count = superset.map_or(row_count, |superset| superset.row_count) * k;
    let is_dim_moved_last = matches!(rows, RowLayout::Pitched { .. }) && inner > 1;
    let temporary_strides = match superset {
        Some(superset) => Some(superset.item_output_strides(k).iter().map(|&stride| stride as i64).collect()),
        None => is_dim_moved_last.then(|| dense_strides(&result_shape, Some(dim))),
    };
    let temporaries = match &temporary_strides {
        Some(strides) => Some([
            allocate_scratch(&result_shape, strides, key_type)?,
            allocate_scratch(&result_shape, strides, KeyType::I64)?,
        ]),
        None => None,
    };
    let [values, indices] = temporaries.as_ref().unwrap_or(&results);
    // Activation checkpointing may repeat the call, and needs the same order both times. On a GPU only a sort
    // guarantees that, whereas the CPU engine is always reproducible.
    let is_sorted = arguments.sorted || gpu.is_some() || is_sorted_by_torch(k, length);
    let ordering = if is_sorted { OutputOrdering::StableSorted } else { OutputOrdering::Unsorted };
    let call = PlainTopk {
        contract: Contract { ordering, ..Contract::DEFAULT },
        direction: if arguments.largest { Direction::Largest } else { Direction::Smallest },
        keys,
        rows,
        uneven: uneven.as_ref(),
        k,
        values: values.output_buffer(item_count, key_type)?,
        indices: indices.output_buffer(item_count, KeyType::I64)?,
    };
    match &gpu {
        None => {
            // SAFETY: all tensors are alive and on the CPU, the outputs are new, and the values have the
            // keys' dtype. As with torch's own kernel, the user's other threads must not write the keys
            // during the call.
            unsafe { call.run_on_cpu(cpu_engine::engine_on_torch_threads(torch, row_count, length)?) }?;
            if !is_sorted && k > 1 {
                let written_shape = if is_dim_moved_last { [row_count, k, 1] } else { [outer, k, inner] };
                // SAFETY: the outputs are new CPU tensors with int64 indices, and the engine has written them
                // in this shape.
                unsafe { move_kth_to_end(torch, [call.values, call.indices], written_shape, call.direction) };
            }
        }
        Some(gpu) => {
            let allocate_workspace = |bytes| -> Result<(Tensor, Buffer), FallbackReason> {
                let tensor = allocate_scratch(&[bytes], &[1], KeyType::U8)?;
                let buffer = tensor.output_buffer(bytes, KeyType::U8)?;
                Ok((tensor, buffer))
            };
            // SAFETY: all tensors are alive and on this GPU, the outputs and the workspace are new, and the
            // values have the keys' dtype. torch uses and frees the tensors in the order of its current
            // stream, which is the engine's stream. The engine is never dropped. As with torch's own kernel,
            // the user must synchronise any other streams, and torch and the user keep a graph's memory
            // alive.
            unsafe { call.run_on_gpu(gpu.clone(), allocate_workspace) }?;
        }
    }
    if temporaries.is_some() {
        copy_tensor(&results[0], values, key_type)?;
        copy_tensor(&results[1], indices, KeyType::I64)?;
    }
    Ok(results)
}

/// Returns the layout and memory of the rows of `x`, and the strategy for reading them if they have no common
/// pitch. Returns `None` if `x` must be copied first.
fn rows_without_copy(
    x: &Tensor,
    key_type: KeyType,
    uneven_call: UnevenCall,
) -> Result<Option<(RowLayout, Buffer, Option<UnevenStrategy>)>, TorchError> {
    let Some(view) = x.view(key_type)? else { return Ok(None) };
    Ok(match RowLayout::try_from_view(view, uneven_call.dim, AllowedLayouts::Any) {
        Some((rows, keys)) => Some((rows, keys, None)),
        None => {
            UnevenStrategy::choose(view, uneven_call).map(|(rows, uneven)| (rows, view.buffer, Some(uneven)))
        }
    })
}
