//! A call that the library serves, with the shapes and the strides of torch's results.

use super::copy::copy_on_this_thread;
use super::engines::{self, Work};
use super::interface::Failed;
use super::order::{is_sorted_by_torch, put_kth_last};
use super::tensor::{Tensor, dense_strides};
use super::threads;
use crate::array::Dims;
use crate::buffer::Buffer;
use crate::topk::plain::Plain;
use crate::topk::rows::{Reading, Rows, around};
use crate::topk::uneven::{Problem, Uneven};
use cluster_topk::numbers::within_limits;
use cluster_topk::requirement::{Contract, OutputOrdering};
use cluster_topk::{Direction, Error, KeyType};

/// So many keys are copied even if they overlap.
const MOST_COPIED: usize = 1 << 24;

/// The arguments of `aten::topk` behind the keys.
#[derive(Clone, Copy)]
pub(super) struct Arguments {
    pub(super) k: i64,
    pub(super) dim: i64,
    pub(super) largest: bool,
    pub(super) sorted: bool,
}

impl Arguments {
    /// The dimension, counted from the front, and `k`, if torch takes them. As there, a tensor without
    /// dimensions has one row of one key, and gives that even if `k` is 0.
    fn checked(self, shape: &[usize]) -> Option<(usize, usize)> {
        let rank = shape.len().max(1) as i64;
        let dim = (-rank..rank).contains(&self.dim).then(|| self.dim.rem_euclid(rank) as usize)?;
        let k = usize::try_from(self.k).ok().filter(|&k| k <= around(shape, dim)[1])?;
        Some((dim, if shape.is_empty() { 1 } else { k }))
    }
}

/// Why a call is not served.
pub(super) enum Declined {
    /// torch, too, refuses this `k` or `dim`.
    Arguments,
    Dtype,
    /// The storage of the keys is too small for them.
    Storage,
    /// The library has refused this GPU in an earlier call.
    Gpu,
    /// torch's kernel is expected to be faster, for every call with this shape and these arguments.
    Slower,
    /// One of torch's functions has failed, most likely for want of memory.
    Torch,
    Library(Box<Error>),
}

impl From<Failed> for Declined {
    fn from(_: Failed) -> Self {
        Self::Torch
    }
}

impl From<Error> for Declined {
    fn from(error: Error) -> Self {
        Self::Library(error.into())
    }
}

/// Returns the values and the indices.
pub(super) fn select(x: &Tensor, arguments: Arguments) -> Result<[Tensor; 2], Declined> {
    let torch = x.torch;
    let (shape, place) = (x.shape()?, x.place()?);
    let (dim, k) = arguments.checked(shape).ok_or(Declined::Arguments)?;
    let key_type = torch.key_type(x.dtype()?).ok_or(Declined::Dtype)?;
    let [outer, length, inner] = around(shape, dim);
    let count = outer.saturating_mul(inner);

    let mut of_results = Dims::from(shape);
    if let Some(items) = of_results.get_mut(dim) {
        *items = k;
    }
    let new_results = || {
        let strides = dense_strides(&of_results, None);
        let empty = |dtype| Tensor::empty(torch, (&of_results, &strides), torch.dtype(dtype), place);
        Ok::<_, Failed>([empty(key_type)?, empty(KeyType::I64)?])
    };
    if count == 0 || k == 0 {
        return Ok(new_results()?);
    }
    if !x.has_memory(key_type)? {
        return Err(Declined::Storage);
    }
    // Before a broadcast is copied.
    within_limits(count, length)?;
    let work = Work { rows: count, length, k, is_sorted: arguments.sorted };
    if place.kind == torch.cpu && work.is_only_a_copy() {
        return Err(Declined::Slower);
    }
    let gpu = (place.kind != torch.cpu).then(|| engines::gpu(torch, place.index, work)).transpose()?;

    let demand = Problem { dim, k, is_on_gpu: gpu.is_some(), has_row_results: false };
    let found = in_place(x, key_type, demand)?;
    // Sliding windows and broadcasts can have far more keys than memory. torch's CPU kernel reads them in
    // place.
    if found.is_none() && gpu.is_none() && count.saturating_mul(length) > MOST_COPIED.max(2 * x.span()?) {
        return Err(Declined::Slower);
    }
    // Before any scratch memory, which must not take their room.
    let results = new_results()?;
    let scratch = |shape: &[usize], strides: &[i64], dtype| {
        Tensor::empty(torch, (shape, strides), torch.dtype(dtype), place)
    };
    let copy_keys_or_items = |to: &Tensor, from: &Tensor, dtype| {
        if gpu.is_some() || threads::is_shared_by_torch(count, length) {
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
            in_place(&copy, key_type, demand)?.expect("a new tensor is aligned, and has rows without gaps")
        }
    };

    // The engine may write more rows than the results have, or write `dim` as the last dimension.
    let cover = uneven.as_ref().and_then(Uneven::cover);
    let items = cover.map_or(count, |cover| cover.rows) * k;
    let is_moved = matches!(rows, Rows::Pitched { .. }) && inner > 1;
    let other_strides = match cover {
        Some(cover) => Some(cover.strides_of_items(k).iter().map(|&stride| stride as i64).collect()),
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
    let call = Plain {
        contract: Contract { ordering, ..Contract::DEFAULT },
        direction: if arguments.largest { Direction::Largest } else { Direction::Smallest },
        keys,
        rows,
        uneven: uneven.as_ref(),
        k,
        values: values.buffer(items, key_type)?,
        indices: indices.buffer(items, KeyType::I64)?,
    };
    match &gpu {
        None => {
            // SAFETY: the tensors are alive and on the CPU, and the results are new. As with torch's kernel,
            // the user's other threads leave the keys alone meanwhile.
            unsafe { call.on_cpu(threads::cpu(torch, count, length)?) }?;
            if !is_sorted && k > 1 {
                let written = if is_moved { [count, k, 1] } else { [outer, k, inner] };
                // SAFETY: as above; the engine has written them in that shape.
                unsafe { put_kth_last(torch, [call.values, call.indices], written, call.direction) };
            }
        }
        Some(gpu) => {
            let workspace = |bytes| -> Result<(Tensor, Buffer), Declined> {
                let tensor = scratch(&[bytes], &[1], KeyType::U8)?;
                let buffer = tensor.buffer(bytes, KeyType::U8)?;
                Ok((tensor, buffer))
            };
            // SAFETY: the tensors are alive and on that GPU, and all but the keys are new. torch uses and
            // frees them in the order of its current stream, which is the engine's. The order with other
            // streams is the user's, as for torch's kernel.
            unsafe { call.on_gpu(gpu.clone(), workspace) }?;
        }
    }
    if temporaries.is_some() {
        copy_keys_or_items(&results[0], values, key_type)?;
        copy_keys_or_items(&results[1], indices, KeyType::I64)?;
    }
    Ok(results)
}

/// The rows of `x` and their memory, unless the keys must be copied first.
fn in_place(
    x: &Tensor,
    key_type: KeyType,
    demand: Problem,
) -> Result<Option<(Rows, Buffer, Option<Uneven>)>, Failed> {
    let Some(view) = x.view(key_type)? else { return Ok(None) };
    Ok(match Rows::in_place(view, demand.dim, Reading::Any) {
        Some((rows, keys)) => Some((rows, keys, None)),
        None => Uneven::of(view, demand).map(|(rows, uneven)| (rows, view.buffer, Some(uneven))),
    })
}
