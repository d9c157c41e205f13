//! `sparsify`.

use super::{MaskedRows, Order, Source, in_place};
use crate::argument::{Argument, Arguments, Object};
use crate::array::{Array, Dims};
use crate::buffer::{Addressed, Buffer};
use crate::dtype::{self, with_type};
use crate::error::{raised, without_panic};
use crate::framework::Framework;
use crate::inputs::{Elements, Inputs, Masked, Table, bounded, element_count, with_last};
use crate::outcome::{Layout, Outcome, Target, common_pitch};
use crate::topk::keys::{LargeK, checked};
use cluster_topk::numbers::within_limits;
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
    without_panic(|| {
        let (framework, x) = Framework::of(adapter, "x", x, &KeyType::ALL)?;
        let arguments = Arguments(arguments);
        let order = Order::of(&arguments)?;
        let are_flags = arguments.get("flags")?.flag()?;
        let dim = arguments.optional("dim", |dim| dim.integer())?;
        let shape = x.shape.clone();
        let dtype = x.dtype;

        // Without a dimension the whole array is one row.
        let is_whole = dim.is_none() || shape.is_empty();
        let all = element_count(&shape);
        let of_keys = if is_whole { Dims::from([all]) } else { shape.clone() };
        let (dim, k) = checked(&of_keys, dim.unwrap_or(0), arguments.get("k")?.integer()?, LargeK::Refused)?;
        let mut rows = of_keys.clone();
        let length = rows.remove(dim);
        within_limits(element_count(&rows), length).map_err(raised)?;

        let inputs = &mut Inputs::new(&framework);
        let masked = Masked { shape: &of_keys, dim, options: None };
        let mask = arguments.optional("mask", |mask| inputs.mask((mask, None), &rows, masked))?;
        let ks = arguments.optional("ks", |ks| inputs.of_shape(ks, &rows, Elements::INTEGERS))?;

        // The engine writes flags as bytes, into the memory of the booleans that are returned.
        let written = if are_flags { KeyType::U8 } else { dtype };
        let mut out = arguments.optional("out", Ok)?;
        let needs_format =
            out.is_none() && x.contiguous.is_none() && arguments.get("preserve_format")?.flag()?;
        if needs_format {
            let name = if are_flags { "bool" } else { dtype::name(dtype) };
            out = Some(Argument::new("out", framework.allocate_like(&x, name)?));
        }
        let mut flags = None;
        if are_flags {
            let booleans = flags.insert(framework.booleans(out, &shape)?);
            out = Some(Argument::new("out", framework.bytes_of_flags(booleans)?));
        }
        let out = out
            .map(|Argument { name, value }| framework.output(name, value, &shape, &[written]))
            .transpose()?;
        let run = |source, out, pitch| {
            let call = Call { source, order, k, ks, mask, are_flags, out, pitch };
            with_type!(dtype, K => {
                run!(
                    &rows,
                    &framework,
                    // SAFETY: the arrays live until this function returns, in the memory of the engine. The
                    // output overlaps no input, unless it is the keys themselves.
                    M => unsafe { call.sparsifying::<K, M>() },
                    with_workspace under order.contract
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
            run(Source::Apart(MaskedRows::contiguous(keys, all / length, length)), buffer, length)?;
            return Ok(flags.map_or_else(|| out.object.clone(), |flags| flags.value));
        }

        // The engine works along the last dimension. Any other is moved there.
        let is_moved = dim < rows.len();
        if !are_flags
            && !is_moved
            && let Some(out) = &out
            && (!is_whole || out.contiguous.is_some())
            && let Some((buffer, pitch)) = in_place(&x, out).filter(|&(buffer, _)| !inputs.overlaps(buffer))
        {
            run(Source::InPlace([all / length.max(1), length]), buffer, if is_whole { all } else { pitch })?;
            return Ok(out.object.clone());
        }
        let keys = if is_whole {
            MaskedRows::contiguous(inputs.contiguous(x)?, 1, length)
        } else {
            MaskedRows::of(inputs, if is_moved { framework.moved_last(&x, dim)? } else { x }, None)?
        };
        let target = out.map(Target::Given);
        let moved = with_last(&rows, length);
        let pitch = common_pitch(&[&target], &[], inputs, keys.keys).filter(|_| !is_whole && !is_moved);
        let layout =
            Layout { shape: &shape, moved: is_moved.then_some((dim, &moved[..])), pitch, among: None };
        let outcome =
            Outcome::prepare(inputs, target.unwrap_or(Target::New), (layout, written), None, keys.keys)?;
        run(Source::Apart(keys), outcome.buffer, pitch.unwrap_or(length))?;
        let result = outcome.finish(&framework)?;
        Ok(flags.map_or(result, |flags| flags.value))
    })
}

/// Returns the memory of `array` if it has no gaps, and if each row along `dim` is contiguous.
fn dense_rows(array: &Array<'_>, dim: usize) -> Option<Buffer> {
    array.buffer.filter(|buffer| buffer.len == element_count(&array.shape) && array.strides[dim] == 1)
}

struct Call {
    source: Source,
    order: Order,
    k: usize,
    ks: Option<Buffer>,
    mask: Option<Table>,
    are_flags: bool,
    out: Buffer,
    pitch: usize,
}

impl Call {
    /// # Safety
    ///
    /// The buffers lie in `M`, and are as [`Addressed`] requires for inputs and outputs. The keys are `K`s,
    /// and the output holds those or flags.
    unsafe fn sparsifying<'a, K: Key, M: Addressed>(&self) -> Sparsifying<'a, 'a, K, M> {
        let Order { direction, nans, by_magnitude, .. } = self.order;
        // SAFETY: the caller's promise, here and below.
        let k = unsafe { bounded::<M>(self.ks, self.k) };
        // SAFETY: as above.
        let keys = |rows: MaskedRows| unsafe { rows.read::<K, M>() }.0;
        // SAFETY: as above.
        let out = || unsafe { M::written::<K>(self.out) };
        let call = match self.source {
            Source::Apart(rows) if self.are_flags => {
                // SAFETY: as above.
                sparsity::flag_best(direction, keys(rows), k, unsafe { M::written(self.out) })
            }
            Source::Apart(rows) => sparsity::sparsify(direction, keys(rows), k, out()),
            Source::InPlace(shape) => sparsity::sparsify_in_place(direction, out(), shape, k),
        };
        // SAFETY: as above.
        let call = if let Some(mask) = self.mask { call.mask(unsafe { mask.mask() }) } else { call };
        if by_magnitude { call.by_magnitude() } else { call }.nan_order(nans).output_pitch(self.pitch)
    }
}
