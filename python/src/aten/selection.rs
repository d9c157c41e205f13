//! A call that the library serves, with the shapes and the strides of torch's results.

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

/// So many keys are copied even if they overlap.
const ALWAYS_COPYABLE_KEYS: usize = 1 << 24;

/// The arguments of `aten::topk` behind the keys.
#[derive(Clone, Copy)]
pub(super) struct AtenTopkArgs {
    pub(super) k: i64,
    pub(super) dim: i64,
    pub(super) largest: bool,
    pub(super) sorted: bool,
}

impl AtenTopkArgs {
    /// The dimension, counted from the front, and `k`, if torch takes them. As there, a tensor without
    /// dimensions has one row of one key, and gives that even if `k` is 0.
    fn checked_dim_and_k(self, shape: &[usize]) -> Option<(usize, usize)> {
        let rank = shape.len().max(1) as i64;
        let dim = (-rank..rank).contains(&self.dim).then(|| self.dim.rem_euclid(rank) as usize)?;
        let k = usize::try_from(self.k).ok().filter(|&k| k <= outer_length_inner(shape, dim)[1])?;
        Some((dim, if shape.is_empty() { 1 } else { k }))
    }
}

/// Why a call is not served.
pub(super) enum FallbackReason {
    /// torch, too, refuses this `k` or `dim`.
    InvalidArguments,
    UnsupportedDtype,
    /// The storage of the keys is too small for them.
    StorageTooSmall,
    /// The library has refused this GPU in an earlier call.
    GpuDisabled,
    /// torch's kernel is expected to be faster, for every call with this shape and these arguments.
    TorchIsFaster,
    /// One of torch's functions has failed, most likely for want of memory.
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

/// Returns the values and the indices.
pub(super) fn select(x: &Tensor, arguments: AtenTopkArgs) -> Result<[Tensor; 2], FallbackReason> {
    let torch = x.torch;
    let (shape, place) = (x.shape()?, x.device()?);
    let (dim, k) = arguments.checked_dim_and_k(shape).ok_or(FallbackReason::InvalidArguments)?;
    let key_type = torch.key_type(x.dtype()?).ok_or(FallbackReason::UnsupportedDtype)?;
    let [outer, length, inner] = outer_length_inner(shape, dim);
    let count = outer.saturating_mul(inner);

    let mut of_results = Dims::from(shape);
    if let Some(items) = of_results.get_mut(dim) {
        *items = k;
    }
    let new_results = || {
        let strides = dense_strides(&of_results, None);
        let empty = |dtype| Tensor::empty(torch, (&of_results, &strides), torch.dtype_code(dtype), place);
        Ok::<_, TorchError>([empty(key_type)?, empty(KeyType::I64)?])
    };
    if count == 0 || k == 0 {
        return Ok(new_results()?);
    }
    if !x.fits_in_storage(key_type)? {
        return Err(FallbackReason::StorageTooSmall);
    }
    // Before a broadcast is copied.
    check_shape_limits(count, length)?;
    let work = AtenWorkload { rows: count, length, k, is_sorted: arguments.sorted };
    if place.device_type == torch.cpu_device_type && work.is_trivial_copy() {
        return Err(FallbackReason::TorchIsFaster);
    }
    let gpu = (place.device_type != torch.cpu_device_type)
        .then(|| gpu_engine::current_stream_engine(torch, place.index, work))
        .transpose()?;

    let demand = UnevenCall { dim, k, is_on_gpu: gpu.is_some(), has_row_results: false };
    let found = rows_without_copy(x, key_type, demand)?;
    // Sliding windows and broadcasts can have far more keys than memory. torch's CPU kernel reads them in
    // place.
    if found.is_none()
        && gpu.is_none()
        && count.saturating_mul(length) > ALWAYS_COPYABLE_KEYS.max(2 * x.element_span()?)
    {
        return Err(FallbackReason::TorchIsFaster);
    }
    // Before any scratch memory, which must not take their room.
    let results = new_results()?;
    let scratch = |shape: &[usize], strides: &[i64], dtype| {
        Tensor::empty(torch, (shape, strides), torch.dtype_code(dtype), place)
    };
    let copy_keys_or_items = |to: &Tensor, from: &Tensor, dtype| {
        if gpu.is_some() || cpu_engine::is_parallel_in_torch(count, length) {
            return to.copy_from(from);
        }
        // SAFETY: both are on the CPU, and have elements of that type in one shape. `to` is new, and the
        // storage of the keys has been checked.
        unsafe { copy_on_this_thread(to, from, dtype) }
    };
    let copy;
    let (rows, keys, uneven) = match found {
        Some(found) => found,
        None => {
            let strides = dense_strides(shape, (inner > 1).then_some(dim));
            copy = scratch(shape, &strides, key_type)?;
            copy_keys_or_items(&copy, x, key_type)?;
            rows_without_copy(&copy, key_type, demand)?
                .expect("a new tensor is aligned, and has rows without gaps")
        }
    };

    // The engine may write more rows than the results have, or write `dim` as the last dimension.
    let cover = uneven.as_ref().and_then(UnevenStrategy::as_superset);
    let items = cover.map_or(count, |cover| cover.row_count) * k;
    let is_moved = matches!(rows, RowLayout::Pitched { .. }) && inner > 1;
    let other_strides = match cover {
        Some(cover) => Some(cover.item_output_strides(k).iter().map(|&stride| stride as i64).collect()),
        None => is_moved.then(|| dense_strides(&of_results, Some(dim))),
    };
    let temporaries = match &other_strides {
        Some(strides) => {
            Some([scratch(&of_results, strides, key_type)?, scratch(&of_results, strides, KeyType::I64)?])
        }
        None => None,
    };
    let [values, indices] = temporaries.as_ref().unwrap_or(&results);
    // A checkpoint may run the call again, and needs the same order. The CPU gives that under any contract.
    let is_sorted = arguments.sorted || gpu.is_some() || is_sorted_by_torch(k, length);
    let ordering = if is_sorted { OutputOrdering::StableSorted } else { OutputOrdering::Unsorted };
    let call = PlainTopk {
        contract: Contract { ordering, ..Contract::DEFAULT },
        direction: if arguments.largest { Direction::Largest } else { Direction::Smallest },
        keys,
        rows,
        uneven: uneven.as_ref(),
        k,
        values: values.output_buffer(items, key_type)?,
        indices: indices.output_buffer(items, KeyType::I64)?,
    };
    match &gpu {
        None => {
            // SAFETY: the tensors are alive and on the CPU, and the results are new. As with torch's kernel,
            // the user's other threads leave the keys alone meanwhile.
            unsafe { call.run_on_cpu(cpu_engine::engine_on_torch_threads(torch, count, length)?) }?;
            if !is_sorted && k > 1 {
                let written = if is_moved { [count, k, 1] } else { [outer, k, inner] };
                // SAFETY: as above; the engine has written them in that shape.
                unsafe { move_kth_to_end(torch, [call.values, call.indices], written, call.direction) };
            }
        }
        Some(gpu) => {
            let workspace = |bytes| -> Result<(Tensor, Buffer), FallbackReason> {
                let tensor = scratch(&[bytes], &[1], KeyType::U8)?;
                let buffer = tensor.output_buffer(bytes, KeyType::U8)?;
                Ok((tensor, buffer))
            };
            // SAFETY: the tensors are alive and on that GPU, and all but the keys are new. torch uses and
            // frees them in the order of its current stream, which is the engine's. The order with other
            // streams is the user's, as for torch's kernel.
            unsafe { call.run_on_gpu(gpu.clone(), workspace) }?;
        }
    }
    if temporaries.is_some() {
        copy_keys_or_items(&results[0], values, key_type)?;
        copy_keys_or_items(&results[1], indices, KeyType::I64)?;
    }
    Ok(results)
}

/// The rows of `x` and their memory, unless the keys must be copied first.
fn rows_without_copy(
    x: &Tensor,
    key_type: KeyType,
    demand: UnevenCall,
) -> Result<Option<(RowLayout, Buffer, Option<UnevenStrategy>)>, TorchError> {
    let Some(view) = x.view(key_type)? else { return Ok(None) };
    Ok(match RowLayout::try_from_view(view, demand.dim, AllowedLayouts::Any) {
        Some((rows, keys)) => Some((rows, keys, None)),
        None => UnevenStrategy::choose(view, demand).map(|(rows, uneven)| (rows, view.buffer, Some(uneven))),
    })
}
