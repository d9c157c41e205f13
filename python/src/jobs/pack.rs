//! `topk_packed`.

use super::{KeyRanking, MaskedRows};
use crate::argument::{NamedArguments, Object};
use crate::array::Device;
use crate::buffer::{BorrowableMemory, Buffer};
use crate::dtype::with_type;
use crate::error::{catch_panic, to_py_err_with_rows};
use crate::framework::Framework;
use crate::inputs::{CallInputs, DtypeRule, MaskedKeys, RowTable, lower_with_max};
use crate::messages::RowLabels;
use crate::topk::keys::{LargeKPolicy, checked_dim_and_k};
use crate::topk::ragged::RaggedRows;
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
    catch_panic(|| {
        let (framework, x) = Framework::from_first_array(adapter, "x", x, &KeyType::ALL)?;
        let arguments = NamedArguments(arguments);
        let ranking = KeyRanking::from_arguments(&arguments)?;
        let has_global_indices = arguments.get("global_indices")?.to_bool()?;
        let ordering = arguments.get("order")?.parse_choice(&OutputOrdering::ALL, OutputOrdering::word)?;
        let inputs = &mut CallInputs::new(&framework);
        let ragged = RaggedRows::new(
            inputs,
            &x,
            arguments.get("offsets")?,
            None,
            arguments.optional("max_length", Ok)?,
        )?;
        let (_, k) = checked_dim_and_k(&x.shape, 0, arguments.get("k")?.to_integer()?, LargeKPolicy::Pad)?;
        let ks = arguments
            .optional("ks", |ks| inputs.import_with_shape(ks, &[ragged.row_count()], DtypeRule::INTEGERS))?;
        let masked = MaskedKeys { shape: &x.shape, dim: 0, options: Some(&arguments.0) };
        let mask = arguments
            .optional("mask", |mask| inputs.import_mask((mask, None), &[ragged.row_count()], masked))?;
        // The CPU refuses a row that leaves its mask.
        let covered = mask.filter(|_| framework.device != Device::Cpu).map(RowTable::max_masked_keys);
        let ragged = covered.map_or(ragged, |keys| ragged.clamp_length(keys));
        let keys = MaskedRows::import(inputs, x, None)?;
        let size = arguments.optional("size", |size| size.to_usize())?;
        let room = size.unwrap_or(keys.length.min(k.saturating_mul(ragged.row_count())));
        let items = |dtype, padding: i8| {
            let padding = size.map(|_| padding.into_bound_py_any(framework.py())).transpose()?;
            framework.allocate(&[room], dtype, padding.as_ref())
        };
        let offsets = framework.allocate(&[ragged.row_count() + 1], KeyType::I64, None)?;
        let results = [items(keys.buffer.dtype, 0)?, items(KeyType::I64, -1)?, offsets];
        let outputs = results.each_ref().map(|held| held.buffer);
        let call = PackCall { keys, ragged, ranking, k, ks, mask, has_global_indices, outputs };
        let contract = framework
            .reproducible_contract(Contract { ordering, ..ranking.contract }, OutputOrdering::StableSorted)?;
        let outcome = with_type!(keys.buffer.dtype, K => {
            // SAFETY: the arrays live until this function returns, in the memory of the engine, and the
            // results are new.
            try_run_job!(&framework, M => unsafe { call.to_job::<K, M>() }, with_workspace under contract)
        });
        outcome.map_err(|error| to_py_err_with_rows(&error, RowLabels::from_shape(&[ragged.row_count()])))?;
        Ok(results.map(|held| held.array.object))
    })
}

struct PackCall {
    keys: MaskedRows,
    ragged: RaggedRows,
    ranking: KeyRanking,
    k: usize,
    ks: Option<Buffer>,
    mask: Option<RowTable>,
    has_global_indices: bool,
    outputs: [Buffer; 3],
}

impl PackCall {
    /// # Safety
    ///
    /// The buffers lie in `M`, and are as [`BorrowableMemory`] requires for inputs and outputs. The keys and the
    /// values are `K`s.
    unsafe fn to_job<'a, K: Key, M: BorrowableMemory>(&self) -> Packing<'a, 'a, K, M> {
        let KeyRanking { direction, nans, by_magnitude, .. } = self.ranking;
        // SAFETY: the caller's promise, here and below.
        let segments =
            unsafe { self.ragged.as_segments::<K, M>(self.keys.buffer) }.element_stride(self.keys.stride);
        // SAFETY: as above.
        let selection =
            cluster_topk::select(direction, segments, unsafe { lower_with_max::<M>(self.ks, self.k) });
        // SAFETY: as above.
        let [indices, offsets] = [1, 2].map(|nth| unsafe { M::borrow_output(self.outputs[nth]) });
        // SAFETY: as above.
        let call = selection.packed(unsafe { M::borrow_output(self.outputs[0]) }, indices, offsets);
        let call = if by_magnitude { call.by_magnitude() } else { call }.nan_order(nans);
        // SAFETY: as above.
        let call = if let Some(mask) = self.mask { call.mask(unsafe { mask.as_mask() }) } else { call };
        if self.has_global_indices { call.global_indices() } else { call }
    }
}
