//! A call that the library serves, with the shapes and the strides of torch's results.

use super::engines::{self, Work};
use super::interface::Failed;
use super::tensor::{Tensor, dense_strides};
use crate::array::Dims;
use crate::buffer::Buffer;
use crate::topk::plain::Plain;
use crate::topk::rows::{Reading, Rows, around};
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

    let empty = |shape: &[usize], innermost, dtype| {
        Tensor::empty(torch, (shape, &dense_strides(shape, innermost)), torch.dtype(dtype), place)
    };
    let mut of_results = Dims::from_slice(shape);
    if let Some(items) = of_results.get_mut(dim) {
        *items = k;
    }
    let new_results = |innermost| {
        Ok::<_, Failed>([
            empty(&of_results, innermost, key_type)?,
            empty(&of_results, innermost, KeyType::I64)?,
        ])
    };
    if count == 0 || k == 0 {
        return Ok(new_results(None)?);
    }
    let work = Work { rows: count, length, k, is_sorted: arguments.sorted };
    if place.kind == torch.cpu && work.is_only_a_copy() {
        return Err(Declined::Slower);
    }
    let gpu = (place.kind != torch.cpu).then(|| engines::gpu(torch, place.index, work)).transpose()?;

    let in_place = |x: &Tensor| {
        Ok::<_, Failed>(x.view(key_type)?.and_then(|view| Rows::in_place(view, dim, Reading::Any)))
    };
    let copy;
    let (rows, keys) = match in_place(x)? {
        Some(found) => found,
        // Sliding windows and broadcasts can have far more keys than memory. torch's CPU kernel reads them in place.
        None if gpu.is_none() && count.saturating_mul(length) > MOST_COPIED.max(2 * x.span()?) => {
            return Err(Declined::Slower);
        }
        None => {
            copy = empty(shape, Some(dim).filter(|_| inner > 1), key_type)?;
            copy.copy_from(x)?;
            in_place(&copy)?.expect("a new tensor is aligned, and has rows without gaps")
        }
    };
    // The engine then writes `dim` as the last dimension, which it is not.
    let is_moved = matches!(rows, Rows::Pitched { .. }) && inner > 1;
    let written = new_results(is_moved.then_some(dim))?;
    // A checkpoint may run the call again, and needs the same order. The CPU gives that under any contract.
    let is_sorted = arguments.sorted || gpu.is_some();
    let ordering = if is_sorted { OutputOrdering::StableSorted } else { OutputOrdering::Unsorted };
    let call = Plain {
        contract: Contract { ordering, ..Contract::DEFAULT },
        direction: if arguments.largest { Direction::Largest } else { Direction::Smallest },
        keys,
        rows,
        k,
        values: written[0].buffer(count * k, key_type)?,
        indices: written[1].buffer(count * k, KeyType::I64)?,
    };
    match gpu {
        None => {
            let cpu = engines::cpu(torch, count.saturating_mul(length))?;
            // SAFETY: the tensors are alive and on the CPU, and the results are new. As with torch's kernel,
            // the user's other threads leave the keys alone meanwhile.
            unsafe { call.on_cpu(cpu) }?;
        }
        Some(gpu) => {
            let workspace = |bytes| -> Result<(Tensor, Buffer), Declined> {
                let tensor = empty(&[bytes], None, KeyType::U8)?;
                let buffer = tensor.buffer(bytes, KeyType::U8)?;
                Ok((tensor, buffer))
            };
            // SAFETY: the tensors are alive and on that GPU, and all but the keys are new. torch uses and
            // frees them in the order of its current stream, which is the engine's. The order with other
            // streams is the user's, as for torch's kernel.
            unsafe { call.on_gpu(gpu, workspace) }?;
        }
    }
    if !is_moved {
        return Ok(written);
    }
    let results = new_results(None)?;
    results.iter().zip(&written).try_for_each(|(result, written)| result.copy_from(written))?;
    Ok(results)
}
