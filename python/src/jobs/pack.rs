//! `topk_packed`.

use super::{MaskedRows, Order};
use crate::argument::{Arguments, Object};
use crate::array::Device;
use crate::buffer::{Addressed, Buffer};
use crate::dtype::with_type;
use crate::error::{raised_for, without_panic};
use crate::framework::Framework;
use crate::inputs::{Elements, Inputs, Masked, Table, bounded};
use crate::topk::keys::{LargeK, checked};
use crate::topk::ragged::Ragged;
use crate::wording::RowNames;
use cluster_topk::packing::Packing;
use cluster_topk::requirement::{Contract, OutputOrdering};
use cluster_topk::{Key, KeyType};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::PyDict;

/// Returns the values, the indices and the offsets. Without a `size` the first two have room for as many
/// items as there can be.
#[pyfunction]
pub(crate) fn topk_packed<'py>(
    adapter: &Object<'py>,
    x: &Object<'py>,
    arguments: Bound<'py, PyDict>,
) -> PyResult<[Object<'py>; 3]> {
    without_panic(|| {
        let (framework, x) = Framework::of(adapter, "x", x, &KeyType::ALL)?;
        let arguments = Arguments(arguments);
        let order = Order::of(&arguments)?;
        let are_global = arguments.get("global_indices")?.flag()?;
        let ordering = arguments.get("order")?.choice(&OutputOrdering::ALL, OutputOrdering::word)?;
        let inputs = &mut Inputs::new(&framework);
        let ragged =
            Ragged::new(inputs, &x, arguments.get("offsets")?, None, arguments.optional("max_length", Ok)?)?;
        let (_, k) = checked(&x.shape, 0, arguments.get("k")?.integer()?, LargeK::Padded)?;
        let ks = arguments.optional("ks", |ks| inputs.of_shape(ks, &[ragged.count()], Elements::INTEGERS))?;
        let masked = Masked { shape: &x.shape, dim: 0, options: Some(&arguments.0) };
        let mask = arguments.optional("mask", |mask| inputs.mask((mask, None), &[ragged.count()], masked))?;
        // The CPU refuses a row that leaves its mask.
        let covered = mask.filter(|_| framework.device != Device::Cpu).map(Table::masked_keys);
        let ragged = covered.map_or(ragged, |keys| ragged.cut_to(keys));
        let keys = MaskedRows::of(inputs, x, None)?;
        let size = arguments.optional("size", |size| size.count())?;
        let room = size.unwrap_or(keys.length.min(k.saturating_mul(ragged.count())));
        let items = |dtype, padding: i8| {
            let padding = size.map(|_| padding.into_bound_py_any(framework.py())).transpose()?;
            framework.allocate(&[room], dtype, padding.as_ref())
        };
        let offsets = framework.allocate(&[ragged.count() + 1], KeyType::I64, None)?;
        let results = [items(keys.keys.dtype, 0)?, items(KeyType::I64, -1)?, offsets];
        let outputs = results.each_ref().map(|held| held.buffer);
        let call = Call { keys, ragged, order, k, ks, mask, are_global, outputs };
        let contract =
            framework.repeating(Contract { ordering, ..order.contract }, OutputOrdering::StableSorted)?;
        let outcome = with_type!(keys.keys.dtype, K => {
            // SAFETY: the arrays live until this function returns, in the memory of the engine, and the
            // results are new.
            attempt!(&framework, M => unsafe { call.packing::<K, M>() }, with_workspace under contract)
        });
        outcome.map_err(|error| raised_for(&error, RowNames::of(&[ragged.count()])))?;
        Ok(results.map(|held| held.array.object))
    })
}

struct Call {
    keys: MaskedRows,
    ragged: Ragged,
    order: Order,
    k: usize,
    ks: Option<Buffer>,
    mask: Option<Table>,
    are_global: bool,
    outputs: [Buffer; 3],
}

impl Call {
    /// # Safety
    ///
    /// The buffers lie in `M`, and are as [`Addressed`] requires for inputs and outputs. The keys and the
    /// values are `K`s.
    unsafe fn packing<'a, K: Key, M: Addressed>(&self) -> Packing<'a, 'a, K, M> {
        let Order { direction, nans, by_magnitude, .. } = self.order;
        // SAFETY: the caller's promise, here and below.
        let segments =
            unsafe { self.ragged.segments::<K, M>(self.keys.keys) }.element_stride(self.keys.stride);
        // SAFETY: as above.
        let selection = cluster_topk::select(direction, segments, unsafe { bounded::<M>(self.ks, self.k) });
        // SAFETY: as above.
        let [indices, offsets] = [1, 2].map(|nth| unsafe { M::written(self.outputs[nth]) });
        // SAFETY: as above.
        let call = selection.packed(unsafe { M::written(self.outputs[0]) }, indices, offsets);
        let call = if by_magnitude { call.by_magnitude() } else { call }.nan_order(nans);
        // SAFETY: as above.
        let call = if let Some(mask) = self.mask { call.mask(unsafe { mask.mask() }) } else { call };
        if self.are_global { call.global_indices() } else { call }
    }
}
