//! `sparsify`: keeps the best keys of each row in their positions, or flags those positions.

use super::{KeyRanking, KeySource, MaskedRows, aliased_rows};
use crate::argument::{Argument, NamedArguments, Object};
use crate::array::{Array, Device, Dims};
use crate::buffer::{BorrowableMemory, Buffer};
use crate::dtype::{self, with_type};
use crate::error::{catch_panic, to_py_err};
use crate::framework::Framework;
use crate::inputs::{CallInputs, DtypeRule, MaskedKeys, RowTable, append_dim, element_count, lower_with_max};
use crate::output::{OutputLayout, OutputTarget, PreparedOutput, common_pitch};
use crate::topk::keys::{LargeKPolicy, checked_dim_and_k};
use crate::topk::rows::outer_length_inner;
use cluster_topk::args::LoweredArg;
use cluster_topk::partial_checks::check_shape_limits;
use cluster_topk::segments::IntoSegments;
use cluster_topk::sparsity::{self, Sparsifying};
use cluster_topk::{Key, KeyType, Segments};
use pyo3::prelude::*;
use pyo3::types::PyDict;

/// Up to this length, the CPU reads and writes rows along an inner dimension without transposing them. Longer
/// rows are made contiguous, because only then can the engine use a threshold instead of a list of items for
/// a large `k`.
const MAX_AXIS_LEN: usize = 255;

/// Returns the sparse array, or a boolean array if the argument `flags` is true.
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

        // Without `dim`, the whole array is treated as one row.
        let is_flattened = dim.is_none() || shape.is_empty();
        let key_count = element_count(&shape);
        let keys_shape = if is_flattened { Dims::from([key_count]) } else { shape.clone() };
        let (dim, k) = checked_dim_and_k(
            &keys_shape,
            dim.unwrap_or(0),
            arguments.get("k")?.to_integer()?,
            LargeKPolicy::Reject,
        )?;
        let mut batch_shape = keys_shape.clone();
        let length = batch_shape.remove(dim);
        check_shape_limits(element_count(&batch_shape), length).map_err(to_py_err)?;

        let inputs = &mut CallInputs::new(&framework);
        let masked_keys = MaskedKeys { shape: &keys_shape, dim, options: None };
        let mask =
            arguments.optional("mask", |mask| inputs.import_mask((mask, None), &batch_shape, masked_keys))?;
        let ks =
            arguments.optional("ks", |ks| inputs.import_with_shape(ks, &batch_shape, DtypeRule::INTEGERS))?;

        // The engine writes flags as bytes, through a uint8 view of the boolean result.
        let output_dtype = if writes_flags { KeyType::U8 } else { dtype };
        let mut out = arguments.optional("out", Ok)?;
        // With `preserve_format`, the result for a non-contiguous `x` is allocated with a layout like that of
        // `x`.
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
            .map(|Argument { name, value }| framework.import_output(name, value, &shape, &[output_dtype]))
            .transpose()?;
        let run = |source, out, pitch| {
            let call = SparsifyCall { source, ranking, k, ks, mask, writes_flags, out, pitch };
            with_type!(dtype, K => {
                run_job!(
                    &batch_shape,
                    &framework,
                    // SAFETY: all arrays are on the engine's device, and stay alive until `sparsify` returns.
                    // The output overlaps no input, except for the keys in an in-place call. `K` is the keys'
                    // dtype.
                    M => unsafe { call.to_job::<K, M>() },
                    with_workspace under ranking.contract
                )
            })
        };

        let supports_axis = !is_flattened && x.device == Device::Cpu && (2..=MAX_AXIS_LEN).contains(&length);

        // Without per-row arguments, the order of the rows does not matter. Processing them in memory order
        // avoids copying the keys and the result.
        if needs_format
            && !is_flattened
            && ks.is_none()
            && mask.is_none()
            && let Some(out) = &out
            && let Some((keys, buffer)) = dense_buffer(&x).zip(dense_buffer(out))
            && x.strides == out.strides
            && let Some(inner) = x.merged_stride(dim..dim + 1).filter(|&inner| inner > 0)
            && (inner == 1 || supports_axis)
            && let Some(outer) = key_count.checked_div(length * inner)
        {
            run(SparsifySource::Axis(keys, [outer, length, inner]), buffer, length)?;
            return Ok(flags.map_or_else(|| out.object.clone(), |flags| flags.value));
        }

        let axis_shape @ [_, _, inner] = outer_length_inner(&keys_shape, dim);
        if supports_axis
            && inner > 1
            && let Some(keys) = x.contiguous_buffer
        {
            let target = out.map_or(OutputTarget::New, OutputTarget::Provided);
            let layout = OutputLayout { shape: &shape, moved_dim: None, pitch: None, superset: None };
            let output = PreparedOutput::prepare(inputs, target, (layout, output_dtype), None, keys)?;
            run(SparsifySource::Axis(keys, axis_shape), output.buffer, length)?;
            let result = output.finish(&framework)?;
            return Ok(flags.map_or(result, |flags| flags.value));
        }

        // Otherwise, the engine works along the last dimension, so any other `dim` is moved to the end.
        let is_moved = dim < batch_shape.len();
        if !writes_flags
            && !is_moved
            && let Some(out) = &out
            && (!is_flattened || out.contiguous_buffer.is_some())
            && let Some((buffer, pitch)) =
                aliased_rows(&x, out).filter(|&(buffer, _)| !inputs.overlaps(buffer))
        {
            run(
                SparsifySource::Rows(KeySource::InPlace([key_count / length.max(1), length])),
                buffer,
                if is_flattened { key_count } else { pitch },
            )?;
            return Ok(out.object.clone());
        }
        let keys = if is_flattened {
            MaskedRows::contiguous(inputs.keep_contiguous(x)?, 1, length)
        } else {
            MaskedRows::import(inputs, if is_moved { framework.move_dim_last(&x, dim)? } else { x }, None)?
        };
        let target = out.map(OutputTarget::Provided);
        let moved_shape = append_dim(&batch_shape, length);
        let pitch = common_pitch(&[&target], &[], inputs, keys.buffer).filter(|_| !is_flattened && !is_moved);
        let layout = OutputLayout {
            shape: &shape,
            moved_dim: is_moved.then_some((dim, &moved_shape[..])),
            pitch,
            superset: None,
        };
        let output = PreparedOutput::prepare(
            inputs,
            target.unwrap_or(OutputTarget::New),
            (layout, output_dtype),
            None,
            keys.buffer,
        )?;
        run(SparsifySource::Rows(KeySource::OutOfPlace(keys)), output.buffer, pitch.unwrap_or(length))?;
        let result = output.finish(&framework)?;
        Ok(flags.map_or(result, |flags| flags.value))
    })
}

/// Returns the memory of `array` if it has no gaps.
fn dense_buffer(array: &Array<'_>) -> Option<Buffer> {
    array.buffer.filter(|buffer| buffer.len == element_count(&array.shape))
}

/// Where a `sparsify` call reads its keys.
#[derive(Clone, Copy)]
enum SparsifySource {
    Rows(KeySource),
    /// The rows run along the middle dimension of a contiguous array of this shape, in both the keys and the
    /// output. On a GPU, the last dimension must have size 1.
    Axis(Buffer, [usize; 3]),
}

/// The buffers and options of one `sparsify` call.
struct SparsifyCall {
    source: SparsifySource,
    ranking: KeyRanking,
    k: usize,
    ks: Option<Buffer>,
    mask: Option<RowTable>,
    writes_flags: bool,
    out: Buffer,
    /// The distance in elements between the rows of `out`.
    pitch: usize,
}

impl SparsifyCall {
    /// Builds the library's job.
    ///
    /// # Safety
    ///
    /// The inputs must meet the conditions of [`BorrowableMemory::borrow_input`] for `M`, and `out` those of
    /// [`BorrowableMemory::borrow_output`]. The keys must be of type `K`. The output must hold bytes if
    /// `writes_flags` is set, and otherwise `K`s.
    unsafe fn to_job<'a, K: Key, M: BorrowableMemory>(&self) -> Sparsifying<'a, 'a, K, M> {
        let KeyRanking { direction, nans, by_magnitude, .. } = self.ranking;
        // SAFETY: the caller guarantees that `ks` stays readable in `M`.
        let k = unsafe { lower_with_max::<M>(self.ks, self.k) };
        let call = match self.source {
            SparsifySource::Rows(KeySource::OutOfPlace(rows)) => {
                // SAFETY: the caller guarantees that the keys stay readable in `M`, and are of type `K`.
                let (keys, _) = unsafe { rows.as_segments_and_mask::<K, M>() };
                // SAFETY: the caller guarantees the conditions for the output.
                unsafe { self.to_out_of_place_job(keys, k) }
            }
            SparsifySource::Axis(keys, shape) => {
                // SAFETY: the caller guarantees that the keys stay readable in `M`, and are of type `K`.
                let keys = Segments::axis(unsafe { M::borrow_input::<K>(keys) }, shape);
                // SAFETY: the caller guarantees the conditions for the output.
                unsafe { self.to_out_of_place_job(keys, k) }.allow_host_axis()
            }
            SparsifySource::Rows(KeySource::InPlace(shape)) => {
                // SAFETY: the caller guarantees exclusive access to the output, which holds the keys.
                sparsity::sparsify_in_place(direction, unsafe { M::borrow_output::<K>(self.out) }, shape, k)
            }
        };
        // SAFETY: the caller guarantees that the mask stays readable in `M`.
        let call = if let Some(mask) = self.mask { call.mask(unsafe { mask.as_mask() }) } else { call };
        if by_magnitude { call.by_magnitude() } else { call }.nan_order(nans).output_pitch(self.pitch)
    }

    /// Builds the job that reads `keys`, without its options.
    ///
    /// # Safety
    ///
    /// The output must meet the conditions of [`to_job`](Self::to_job).
    unsafe fn to_out_of_place_job<'a, K: Key, M: BorrowableMemory>(
        &self,
        keys: impl IntoSegments<'a, Key = K, Memory = M>,
        k: LoweredArg<'a, M>,
    ) -> Sparsifying<'a, 'a, K, M> {
        if self.writes_flags {
            // SAFETY: the caller guarantees exclusive access to the output, which holds bytes in this case.
            sparsity::flag_best(self.ranking.direction, keys, k, unsafe { M::borrow_output(self.out) })
        } else {
            // SAFETY: the caller guarantees exclusive access to the output, which holds `K`s in this case.
            sparsity::sparsify(self.ranking.direction, keys, k, unsafe { M::borrow_output::<K>(self.out) })
        }
    }
}
