//! What is built on the selection: sampling, filtering, log-probabilities, routing, merging, and sparse and
//! packed rows. The files in `_functions` describe the arguments.

/// Runs `$call`, in which `$M` is the memory of the framework's arrays, without the GIL. A call
/// `with_workspace` gets one on a GPU, and may run `under` a contract.
///
/// `$call` is evaluated more than once, but only one of its values exists at a time. It may borrow `$state`.
/// The result has the library's error.
macro_rules! try_run_job {
    ($framework:expr, $([$state:ident = $begun:expr])? $M:ident => $call:expr $(, $with_workspace:ident $(under $contract:expr)?)?) => {{
        use crate::engine::{Engine, is_capturing, with_context_restored};
        use cluster_topk::{Env, gpu::DeviceMemory, memory::HostMemory};
        match Engine::for_call($framework)? {
            Engine::Cpu(cpu) => {
                type $M = HostMemory;
                let env = Env::new(cpu.clone())$($(.require_contract($contract).map_err(crate::error::to_py_err)?)?)?;
                $framework.py().detach(|| {
                    $(let mut $state = $begun;)?
                    $call.run(&env)
                })
            }
            Engine::Gpu(gpu) => {
                type $M = DeviceMemory;
                let env = Env::gpu(cluster_topk::Gpu::clone(&gpu))$($(.require_contract($contract).map_err(crate::error::to_py_err)?)?)?;
                try_run_job!(
                    @workspace $framework,
                    {
                        $(let mut $state = $begun;)?
                        $call.workspace_bytes(&env)
                    },
                    held,
                    buffer
                    $(, $with_workspace)?
                );
                $framework.py().detach(|| {
                    $(let mut $state = $begun;)?
                    with_context_restored(|| match try_run_job!(@given $call, buffer $(, $with_workspace)?) {
                        // SAFETY: the engine is never dropped. The framework and the user keep the arrays of
                        // a graph, as for the framework's kernels.
                        call if is_capturing(&gpu) => unsafe { call.capture(&env) },
                        call => call.run(&env),
                    })
                })
            }
        }
    }};
    (@workspace $framework:expr, $bytes:expr, $held:ident, $buffer:ident) => {};
    (@workspace $framework:expr, $bytes:expr, $held:ident, $buffer:ident, with_workspace) => {
        let bytes = $bytes.map_err(crate::error::to_py_err)?;
        let $held = $framework.allocate(&[bytes], cluster_topk::KeyType::U8, None)?;
        let $buffer = $held.buffer;
    };
    (@given $call:expr, $buffer:ident) => { $call };
    (@given $call:expr, $buffer:ident, with_workspace) => {
        // SAFETY: a new array. The framework uses and frees its arrays in the order of its current stream,
        // which is the engine's.
        $call.workspace(unsafe { <DeviceMemory as crate::buffer::BorrowableMemory>::borrow_output($buffer) })
    };
}

/// `try_run_job!` with the error as an exception. `$rows` is the shape of the rows, for its message.
macro_rules! run_job {
    ($rows:expr, $($call:tt)*) => {
        try_run_job!($($call)*)
            .map_err(|error| crate::error::to_py_err_with_rows(&error, crate::messages::RowLabels::from_shape($rows)))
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

/// The shape of an array without its last dimension, and that dimension, if the library takes such rows.
fn split_last_dim(array: &Array<'_>) -> PyResult<(Dims, usize)> {
    let name = array.name;
    let missing = || PyValueError::new_err(format!("{name} has no dimensions: it must have at least one"));
    let (&length, rows) = array.shape.split_last().ok_or_else(missing)?;
    check_shape_limits(element_count(rows), length).map_err(to_py_err)?;
    Ok((rows.into(), length))
}

/// The ids of the columns of these `rows`, which have that `length`, and the distance between those of two rows.
fn import_ids<'py>(
    inputs: &mut CallInputs<'_, 'py>,
    given: &Argument<'py>,
    rows: &[usize],
    length: usize,
) -> PyResult<(Buffer, usize)> {
    let ids = inputs.import_array_or_list(given, DtypeRule::INT64)?;
    ids.check_shape(&append_dim(if ids.shape.len() < 2 { &[] } else { rows }, length))?;
    // A row that is broadcast is read, converted and checked only once.
    let is_broadcast = ids.merged_stride(0..ids.shape.len() - 1) == Some(0);
    let ids = if is_broadcast { inputs.framework.first_row(&ids)? } else { ids };
    let is_shared = ids.shape.len() < 2;
    let ids = if ids.dtype == KeyType::U32 { inputs.framework.to_signed_ids(&ids)? } else { ids };
    Ok((inputs.convert_for_engine(ids, DtypeRule::INT64)?, if is_shared { 0 } else { length }))
}

/// Which keys are the best.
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

/// The memory and the pitch of both arrays, which have one shape, if they are the same rows.
fn aliased_rows(keys: &Array<'_>, out: &Array<'_>) -> Option<(Buffer, usize)> {
    let (buffer, pitch) = (out.buffer?, out.row_pitch()?);
    (keys.buffer?.address == buffer.address && keys.row_pitch()? == pitch).then_some((buffer, pitch))
}

/// The keys of a call that writes rows of their length.
#[derive(Clone, Copy)]
enum KeySource {
    OutOfPlace(MaskedRows),
    /// The output, which has so many rows of such a length.
    InPlace([usize; 2]),
}

#[derive(Clone, Copy)]
struct MaskedRows {
    buffer: Buffer,
    row_count: usize,
    length: usize,
    pitch: usize,
    stride: usize,
    /// The key with which each row begins, if they have no common pitch.
    starts: Option<Buffer>,
    mask: Option<RowTable>,
}

impl MaskedRows {
    /// Describes `count` unmasked rows that follow each other without gaps.
    const fn contiguous(keys: Buffer, count: usize, length: usize) -> Self {
        Self { buffer: keys, row_count: count, length, pitch: length, stride: 1, starts: None, mask: None }
    }

    /// The rows along the last dimension, which `x` has, and their mask.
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

    /// The rows of a view, its memory and their starts, if it takes these to read it in place.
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
        // The fast path of a GPU takes only starts of 32 bits.
        let dtype = if i32::try_from(view.buffer.len).is_ok() { KeyType::I32 } else { KeyType::I64 };
        let starts = inputs.keep_contiguous(inputs.framework.row_starts(&dimensions, dtype)?)?;
        Ok(Some((rows, view.buffer, starts)))
    }

    /// # Safety
    ///
    /// The buffers are as [`BorrowableMemory::read`] requires, and the keys are `K`s.
    unsafe fn as_segments_and_mask<'a, K: Key, M: BorrowableMemory>(
        self,
    ) -> (Segments<'a, K, M, usize>, Option<Mask<'a, M>>) {
        // SAFETY: the caller's promise.
        let keys = unsafe { M::borrow_input::<K>(self.buffer) };
        // SAFETY: as above.
        let mask = self.mask.map(|mask| unsafe { mask.as_mask() });
        let rows =
            Segments::rows(keys, self.row_count, self.length).pitch(self.pitch).element_stride(self.stride);
        let Some(starts) = self.starts else { return (rows, mask) };
        let rows = with_type!(starts.dtype, T in [I32 i32, I64 i64] => {
            // SAFETY: as above; the buffer has chosen the type.
            rows.starts(unsafe { M::borrow_input::<T>(starts) })
        });
        (rows.starts_within(self.buffer.len.div_ceil(self.stride)), mask)
    }
}
