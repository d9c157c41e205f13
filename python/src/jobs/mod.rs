//! The library's *jobs*, the calls other than a plain selection: sampling, filtering, log-probabilities,
//! routing, merging, and sparse and packed rows. The Python functions in `_functions` document their
//! arguments.
//!
//! Each job's function imports its arrays into a `…Call` struct of untyped buffers. The struct's `to_job`
//! method borrows those buffers as the library's job, which `run_job!` runs on the CPU or on a GPU.

/// Runs the job `$call` on the engine of `$framework`, with the GIL released. Evaluates to a `Result` with
/// the library's error. Within `$call`, the type `$M` is `HostMemory` or `DeviceMemory`, depending on the
/// engine. A failure before the job starts, such as in allocating the workspace, returns a `PyErr` from the
/// enclosing function instead.
///
/// The optional parts are:
///
/// * `[state = initial]` declares a mutable variable that `$call` may borrow.
/// * `with_workspace` allocates a workspace for the job on a GPU.
/// * `with_workspace under contract` also requires the engine to meet the [`Contract`] `contract`.
///
/// `$call` and `initial` may be evaluated more than once, but each value is dropped before the next one is
/// created.
macro_rules! try_run_job {
    ($framework:expr, $([$state:ident = $initial:expr])? $M:ident => $call:expr $(, $with_workspace:ident $(under $contract:expr)?)?) => {{
        use crate::engine::{Engine, is_capturing, with_context_restored};
        use cluster_topk::{Env, gpu::DeviceMemory, memory::HostMemory};
        match Engine::for_call($framework)? {
            Engine::Cpu(cpu) => {
                type $M = HostMemory;
                let env = Env::new(cpu.clone())$($(.require_contract($contract).map_err(crate::error::to_py_err)?)?)?;
                $framework.py().detach(|| {
                    $(let mut $state = $initial;)?
                    $call.run(&env)
                })
            }
            Engine::Gpu(gpu) => {
                type $M = DeviceMemory;
                let env = Env::gpu(cluster_topk::Gpu::clone(&gpu))$($(.require_contract($contract).map_err(crate::error::to_py_err)?)?)?;
                try_run_job!(
                    @workspace $framework,
                    {
                        $(let mut $state = $initial;)?
                        $call.workspace_bytes(&env)
                    },
                    allocation,
                    buffer
                    $(, $with_workspace)?
                );
                $framework.py().detach(|| {
                    $(let mut $state = $initial;)?
                    with_context_restored(|| match try_run_job!(@attach_workspace $call, buffer $(, $with_workspace)?) {
                        // SAFETY: the engine and the arrays must outlive the graph. The engine is never
                        // dropped, and the framework and the user keep a graph's arrays alive, as for the
                        // framework's own kernels.
                        call if is_capturing(&gpu) => unsafe { call.capture(&env) },
                        call => call.run(&env),
                    })
                })
            }
        }
    }};
    // The remaining rules are internal. With `with_workspace`, they allocate the workspace and attach it to
    // the job. Without it, they do nothing.
    (@workspace $framework:expr, $bytes:expr, $allocation:ident, $buffer:ident) => {};
    (@workspace $framework:expr, $bytes:expr, $allocation:ident, $buffer:ident, with_workspace) => {
        let bytes = $bytes.map_err(crate::error::to_py_err)?;
        let $allocation = $framework.allocate(&[bytes], cluster_topk::KeyType::U8, None)?;
        let $buffer = $allocation.buffer;
    };
    (@attach_workspace $call:expr, $buffer:ident) => { $call };
    (@attach_workspace $call:expr, $buffer:ident, with_workspace) => {
        // SAFETY: the workspace is a new array on the engine's GPU. The framework frees its arrays in the
        // order of its current stream, which is the engine's stream.
        $call.workspace(unsafe { <DeviceMemory as crate::buffer::BorrowableMemory>::borrow_output($buffer) })
    };
}

/// Works like `try_run_job!`, but converts the error to a Python exception. The message uses `$batch_shape`
/// to name a row. With `&[]`, it gives a row's flat number instead.
macro_rules! run_job {
    ($batch_shape:expr, $($call:tt)*) => {
        try_run_job!($($call)*)
            .map_err(|error| crate::error::to_py_err_with_rows(&error, crate::messages::RowLabels::from_shape($batch_shape)))
    };
}

pub(crate) mod filter;
pub(crate) mod log_softmax;
pub(crate) mod merge;
pub(crate) mod pack;
mod parameters;
pub(crate) mod route;
pub(crate) mod sample;
pub(crate) mod sparsify;
pub(crate) mod stack;

pub(crate) use parameters::min_allowed_k;

use crate::argument::{Argument, NamedArguments};
use crate::array::{Array, Device, Dims, StridedView};
use crate::buffer::{BorrowableMemory, Buffer};
use crate::dtype::with_type;
use crate::error::to_py_err;
use crate::inputs::{CallInputs, DtypeRule, MaskedKeys, RowTable, append_dim, element_count};
use crate::topk::options::parse_nan_order;
use crate::topk::rows::{AllowedLayouts, RowLayout};
use crate::topk::uneven::layout_with_row_starts;
use cluster_topk::partial_checks::check_shape_limits;
use cluster_topk::requirement::{Contract, TieBreak};
use cluster_topk::{Direction, Key, KeyType, Mask, NanOrder, Segments};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

const LOGIT_DTYPES: &[KeyType] = &[KeyType::F32, KeyType::F16, KeyType::BF16];

/// Returns the batch shape and the row length of an array whose rows run along its last dimension. Rejects an
/// array that exceeds the library's limits.
fn split_last_dim(array: &Array<'_>) -> PyResult<(Dims, usize)> {
    let name = array.name;
    let missing = || PyValueError::new_err(format!("{name} has no dimensions: it must have at least one"));
    let (&length, batch_shape) = array.shape.split_last().ok_or_else(missing)?;
    check_shape_limits(element_count(batch_shape), length).map_err(to_py_err)?;
    Ok((batch_shape.into(), length))
}

/// Imports the argument `ids` as int64. It labels each of the `length` columns of the keys, and is either one
/// row that all rows share, or one row for each row of keys. Returns the buffer and its row pitch, which is 0
/// for a shared row.
fn import_ids<'py>(
    inputs: &mut CallInputs<'_, 'py>,
    argument: &Argument<'py>,
    batch_shape: &[usize],
    length: usize,
) -> PyResult<(Buffer, usize)> {
    let ids = inputs.import_array_or_list(argument, DtypeRule::INT64)?;
    ids.check_shape(&append_dim(if ids.shape.len() < 2 { &[] } else { batch_shape }, length))?;
    // Reduce a broadcast array to its first row, so that the ids are converted and checked only once.
    let is_broadcast = ids.merged_stride(0..ids.shape.len() - 1) == Some(0);
    let ids = if is_broadcast { inputs.framework.first_row(&ids)? } else { ids };
    let is_shared = ids.shape.len() < 2;
    // A plain conversion would not turn the uint32 padding id into −1.
    let ids = if ids.dtype == KeyType::U32 { inputs.framework.to_signed_ids(&ids)? } else { ids };
    Ok((inputs.convert_for_engine(ids, DtypeRule::INT64)?, if is_shared { 0 } else { length }))
}

/// The options that determine which keys are the best.
#[derive(Clone, Copy)]
struct KeyRanking {
    direction: Direction,
    nans: NanOrder,
    by_magnitude: bool,
    contract: Contract,
}

impl KeyRanking {
    fn from_arguments(arguments: &NamedArguments<'_>) -> PyResult<Self> {
        let tie_break = arguments.get("tie_break")?.parse_choice(&TieBreak::ALL, TieBreak::word)?;
        Ok(Self {
            direction: if arguments.get("largest")?.to_bool()? {
                Direction::Largest
            } else {
                Direction::Smallest
            },
            nans: parse_nan_order(arguments.get("nans")?)?,
            by_magnitude: arguments.get("by_magnitude")?.to_bool()?,
            contract: Contract { tie_break, ..Contract::DEFAULT },
        })
    }
}

/// If `out` is the same memory as `keys`, row for row, returns that memory and its row pitch. Both arrays
/// must have the same shape.
fn aliased_rows(keys: &Array<'_>, out: &Array<'_>) -> Option<(Buffer, usize)> {
    let (buffer, pitch) = (out.buffer?, out.row_pitch()?);
    (keys.buffer?.address == buffer.address && keys.row_pitch()? == pitch).then_some((buffer, pitch))
}

/// Where a job that writes whole rows, such as `sparsify`, reads its keys.
#[derive(Clone, Copy)]
enum KeySource {
    OutOfPlace(MaskedRows),
    /// The keys are in the output buffer, and the job overwrites them. The field is
    /// `[row_count, row_length]`.
    InPlace([usize; 2]),
}

/// Rows of keys of equal length, with an optional mask. Key `j` of row `i` is element
/// `i × pitch + (starts[i] + j) × stride` of the buffer, where `starts[i]` is 0 if there are no starts.
#[derive(Clone, Copy)]
struct MaskedRows {
    buffer: Buffer,
    row_count: usize,
    length: usize,
    pitch: usize,
    stride: usize,
    /// The position of each row's first key, in units of `stride`, if the rows are not evenly spaced. `pitch`
    /// is then 0.
    starts: Option<Buffer>,
    mask: Option<RowTable>,
}

impl MaskedRows {
    /// Describes `count` unmasked rows that follow each other without gaps.
    const fn contiguous(keys: Buffer, count: usize, length: usize) -> Self {
        Self { buffer: keys, row_count: count, length, pitch: length, stride: 1, starts: None, mask: None }
    }

    /// Imports the rows along the last dimension of `x`, and their mask. `x` must have at least one
    /// dimension, and is copied if it cannot be read in place.
    fn import<'py>(
        inputs: &mut CallInputs<'_, 'py>,
        x: Array<'py>,
        mask: Option<Argument<'py>>,
    ) -> PyResult<Self> {
        let last = x.shape.len() - 1;
        let keys = MaskedKeys { shape: &x.shape, dim: last, options: None };
        let mask = mask.map(|mask| inputs.import_mask((mask, None), &x.shape[..last], keys)).transpose()?;
        let (rows, keys, starts) = match Self::try_with_row_starts(inputs, &x)? {
            Some((rows, keys, starts)) => {
                inputs.keep_alive(x);
                (rows, keys, Some(starts))
            }
            None => {
                let (rows, keys, copy) =
                    RowLayout::view_or_copy(inputs.framework, &x, last, AllowedLayouts::PitchedOnly)?;
                inputs.keep_alive(copy.unwrap_or(x));
                (rows, keys, None)
            }
        };
        let RowLayout::Pitched { count, length, pitch, stride } = rows else {
            unreachable!("rows are pitched")
        };
        Ok(Self { buffer: keys, row_count: count, length, pitch, stride, starts, mask })
    }

    /// If the rows of `x` are not evenly spaced, but are worth reading in place, returns their layout, their
    /// memory and a new array of their starts.
    fn try_with_row_starts<'py>(
        inputs: &mut CallInputs<'_, 'py>,
        x: &Array<'py>,
    ) -> PyResult<Option<(RowLayout, Buffer, Buffer)>> {
        let is_uneven = |&view: &StridedView<'_>| {
            RowLayout::try_from_view(view, x.shape.len() - 1, AllowedLayouts::PitchedOnly).is_none()
        };
        let Some(view) = x.view().filter(is_uneven) else { return Ok(None) };
        let Some((rows, dimensions)) = layout_with_row_starts(view, x.device != Device::Cpu) else {
            return Ok(None);
        };
        // Prefer 32-bit starts, because the fast path of the GPU's serving kernel supports no others.
        let dtype = if i32::try_from(view.buffer.len).is_ok() { KeyType::I32 } else { KeyType::I64 };
        let starts = inputs.keep_contiguous(inputs.framework.row_starts(&dimensions, dtype)?)?;
        Ok(Some((rows, view.buffer, starts)))
    }

    /// Borrows the rows and their mask for the library.
    ///
    /// # Safety
    ///
    /// The keys, the starts and the mask must meet the conditions of [`BorrowableMemory::borrow_input`], and
    /// the keys must be of type `K`.
    unsafe fn as_segments_and_mask<'a, K: Key, M: BorrowableMemory>(
        self,
    ) -> (Segments<'a, K, M, usize>, Option<Mask<'a, M>>) {
        // SAFETY: the caller guarantees that the keys stay readable in `M`, and are of type `K`.
        let keys = unsafe { M::borrow_input::<K>(self.buffer) };
        // SAFETY: the caller guarantees that the mask stays readable in `M`.
        let mask = self.mask.map(|mask| unsafe { mask.as_mask() });
        let rows =
            Segments::rows(keys, self.row_count, self.length).pitch(self.pitch).element_stride(self.stride);
        let Some(starts) = self.starts else { return (rows, mask) };
        let rows = with_type!(starts.dtype, T in [I32 i32, I64 i64] => {
            // SAFETY: the caller guarantees that the starts stay readable in `M`, and `T` is their dtype.
            rows.starts(unsafe { M::borrow_input::<T>(starts) })
        });
        // A row must normally end within the pitch, which is 0 here. Let it end anywhere in the buffer.
        (rows.starts_within(self.buffer.len.div_ceil(self.stride)), mask)
    }
}
