//! `sparsify`.

use super::{KeyRanking, KeySource, MaskedRows, aliased_rows};
use crate::argument::{Argument, NamedArguments, Object};
use crate::array::{Array, Dims};
use crate::buffer::{BorrowableMemory, Buffer};
use crate::dtype::{self, with_type};
use crate::error::{catch_panic, to_py_err};
use crate::framework::Framework;
use crate::inputs::{CallInputs, DtypeRule, MaskedKeys, RowTable, append_dim, element_count, lower_with_max};
use crate::output::{OutputLayout, OutputTarget, PreparedOutput, common_pitch};
use crate::topk::keys::{LargeKPolicy, checked_dim_and_k};
use cluster_topk::partial_checks::check_shape_limits;
use cluster_topk::sparsity::{self, Sparsifying};
use cluster_topk::{Key, KeyType};
use pyo3::prelude::*;
use pyo3::types::PyDict;

/// Returns the sparse array, or the flags.
#[pyfunction]
pub(crate) fn sparsify<'py>(
    adapter: &Object<'py>,
    x: &Object<'py>,
    arguments: Bound<'py, PyDict>,
) -> PyResult<Object<'py>> {
    catch_panic(|| {
        let (framework, x) = Framework::from_first_array(adapter, "x", x, &KeyType::ALL)?;
        let arguments = NamedArguments(arguments);
        let ranking = KeyRanking::from_arguments(&arguments)?;
        let writes_flags = arguments.get("flags")?.to_bool()?;
        let dim = arguments.optional("dim", |dim| dim.to_integer())?;
        let shape = x.shape.clone();
        let dtype = x.dtype;

        // Without a dimension the whole array is one row.
        let is_whole = dim.is_none() || shape.is_empty();
        let all = element_count(&shape);
        let of_keys = if is_whole { Dims::from([all]) } else { shape.clone() };
        let (dim, k) = checked_dim_and_k(
            &of_keys,
            dim.unwrap_or(0),
            arguments.get("k")?.to_integer()?,
            LargeKPolicy::Reject,
        )?;
        let mut rows = of_keys.clone();
        let length = rows.remove(dim);
        check_shape_limits(element_count(&rows), length).map_err(to_py_err)?;

        let inputs = &mut CallInputs::new(&framework);
        let masked = MaskedKeys { shape: &of_keys, dim, options: None };
        let mask = arguments.optional("mask", |mask| inputs.import_mask((mask, None), &rows, masked))?;
        let ks = arguments.optional("ks", |ks| inputs.import_with_shape(ks, &rows, DtypeRule::INTEGERS))?;

        // The engine writes flags as bytes, into the memory of the booleans that are returned.
        let written = if writes_flags { KeyType::U8 } else { dtype };
        let mut out = arguments.optional("out", Ok)?;
        let needs_format =
            out.is_none() && x.contiguous_buffer.is_none() && arguments.get("preserve_format")?.to_bool()?;
        if needs_format {
            let name = if writes_flags { "bool" } else { dtype::name(dtype) };
            out = Some(Argument::new("out", framework.allocate_like(&x, name)?));
        }
        let mut flags = None;
        if writes_flags {
            let booleans = flags.insert(framework.boolean_output(out, &shape)?);
            out = Some(Argument::new("out", framework.view_bools_as_bytes(booleans)?));
        }
        let out = out
            .map(|Argument { name, value }| framework.import_output(name, value, &shape, &[written]))
            .transpose()?;
        let run = |source, out, pitch| {
            let call = SparsifyCall { source, ranking, k, ks, mask, writes_flags, out, pitch };
            with_type!(dtype, K => {
                run_job!(
                    &rows,
                    &framework,
                    // SAFETY: the arrays live until this function returns, in the memory of the engine. The
                    // output overlaps no input, unless it is the keys themselves.
                    M => unsafe { call.to_job::<K, M>() },
                    with_workspace under ranking.contract
                )
            })
        };

        // Without an argument for each row, the order of the rows does not matter. Taking them in memory
        // order avoids copying the keys and the result.
        if needs_format
            && !is_whole
            && ks.is_none()
            && mask.is_none()
            && let Some(out) = &out
            && let Some((keys, buffer)) = dense_rows(&x, dim).zip(dense_rows(out, dim))
            && x.strides == out.strides
        {
            run(KeySource::OutOfPlace(MaskedRows::contiguous(keys, all / length, length)), buffer, length)?;
            return Ok(flags.map_or_else(|| out.object.clone(), |flags| flags.value));
        }

        // The engine works along the last dimension. Any other is moved there.
        let is_moved = dim < rows.len();
        if !writes_flags
            && !is_moved
            && let Some(out) = &out
            && (!is_whole || out.contiguous_buffer.is_some())
            && let Some((buffer, pitch)) =
                aliased_rows(&x, out).filter(|&(buffer, _)| !inputs.overlaps(buffer))
        {
            run(
                KeySource::InPlace([all / length.max(1), length]),
                buffer,
                if is_whole { all } else { pitch },
            )?;
            return Ok(out.object.clone());
        }
        let keys = if is_whole {
            MaskedRows::contiguous(inputs.keep_contiguous(x)?, 1, length)
        } else {
            MaskedRows::import(inputs, if is_moved { framework.move_dim_last(&x, dim)? } else { x }, None)?
        };
        let target = out.map(OutputTarget::Provided);
        let moved = append_dim(&rows, length);
        let pitch = common_pitch(&[&target], &[], inputs, keys.buffer).filter(|_| !is_whole && !is_moved);
        let layout = OutputLayout {
            shape: &shape,
            moved_dim: is_moved.then_some((dim, &moved[..])),
            pitch,
            superset: None,
        };
        let outcome = PreparedOutput::prepare(
            inputs,
            target.unwrap_or(OutputTarget::New),
            (layout, written),
            None,
            keys.buffer,
        )?;
        run(KeySource::OutOfPlace(keys), outcome.buffer, pitch.unwrap_or(length))?;
        let result = outcome.finish(&framework)?;
        Ok(flags.map_or(result, |flags| flags.value))
    })
}

/// Returns the memory of `array` if it has no gaps, and if each row along `dim` is contiguous.
fn dense_rows(array: &Array<'_>, dim: usize) -> Option<Buffer> {
    array.buffer.filter(|buffer| buffer.len == element_count(&array.shape) && array.strides[dim] == 1)
}

struct SparsifyCall {
    source: KeySource,
    ranking: KeyRanking,
    k: usize,
    ks: Option<Buffer>,
    mask: Option<RowTable>,
    writes_flags: bool,
    out: Buffer,
    pitch: usize,
}

impl SparsifyCall {
    /// # Safety
    ///
    /// The buffers lie in `M`, and are as [`BorrowableMemory`] requires for inputs and outputs. The keys are `K`s,
    /// and the output holds those or flags.
    unsafe fn to_job<'a, K: Key, M: BorrowableMemory>(&self) -> Sparsifying<'a, 'a, K, M> {
        let KeyRanking { direction, nans, by_magnitude, .. } = self.ranking;
        // SAFETY: the caller's promise, here and below.
        let k = unsafe { lower_with_max::<M>(self.ks, self.k) };
        // SAFETY: as above.
        let keys = |rows: MaskedRows| unsafe { rows.as_segments_and_mask::<K, M>() }.0;
        // SAFETY: as above.
        let out = || unsafe { M::borrow_output::<K>(self.out) };
        let call = match self.source {
            KeySource::OutOfPlace(rows) if self.writes_flags => {
                // SAFETY: as above.
                sparsity::flag_best(direction, keys(rows), k, unsafe { M::borrow_output(self.out) })
            }
            KeySource::OutOfPlace(rows) => sparsity::sparsify(direction, keys(rows), k, out()),
            KeySource::InPlace(shape) => sparsity::sparsify_in_place(direction, out(), shape, k),
        };
        // SAFETY: as above.
        let call = if let Some(mask) = self.mask { call.mask(unsafe { mask.as_mask() }) } else { call };
        if by_magnitude { call.by_magnitude() } else { call }.nan_order(nans).output_pitch(self.pitch)
    }
}
