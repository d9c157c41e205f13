//! `topk_packed`: selects from ragged rows, and stores the items of all rows consecutively, without padding.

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

/// Implements `cluster_topk.topk_packed`. Returns the values, the indices, and the offsets: row `i` has the
/// items from `offsets[i]` up to `offsets[i + 1]`. The values and indices have `size` elements if that is
/// given, and otherwise enough for the largest possible number of items.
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
        let masked_keys = MaskedKeys { shape: &x.shape, dim: 0, options: Some(&arguments.0) };
        let mask = arguments
            .optional("mask", |mask| inputs.import_mask((mask, None), &[ragged.row_count()], masked_keys))?;
        // The CPU engine rejects a row that is longer than its mask. A kernel cannot, so on a GPU such a row
        // is truncated.
        let mask_length = mask.filter(|_| framework.device != Device::Cpu).map(RowTable::max_masked_keys);
        let ragged = mask_length.map_or(ragged, |limit| ragged.clamp_length(limit));
        // Import the one-dimensional `x` as a single row. `ragged` splits it into the call's rows.
        let keys = MaskedRows::import(inputs, x, None)?;
        let size = arguments.optional("size", |size| size.to_usize())?;
        let capacity = size.unwrap_or(keys.length.min(k.saturating_mul(ragged.row_count())));
        // With an explicit `size`, fill the outputs in advance, so that the elements after the last item are
        // defined.
        let allocate_items = |dtype, padding: i8| {
            let padding = size.map(|_| padding.into_bound_py_any(framework.py())).transpose()?;
            framework.allocate(&[capacity], dtype, padding.as_ref())
        };
        let offsets = framework.allocate(&[ragged.row_count() + 1], KeyType::I64, None)?;
        let results = [allocate_items(keys.buffer.dtype, 0)?, allocate_items(KeyType::I64, -1)?, offsets];
        let outputs = results.each_ref().map(|result| result.buffer);
        let call = PackCall { keys, ragged, ranking, k, ks, mask, has_global_indices, outputs };
        let contract = framework
            .reproducible_contract(Contract { ordering, ..ranking.contract }, OutputOrdering::StableSorted)?;
        let status = with_type!(keys.buffer.dtype, K => {
            // SAFETY: all arrays are on the engine's device, and stay alive until `topk_packed` returns. The
            // outputs are new, and `K` is the keys' dtype.
            try_run_job!(&framework, M => unsafe { call.to_job::<K, M>() }, with_workspace under contract)
        });
        status.map_err(|error| to_py_err_with_rows(&error, RowLabels::from_shape(&[ragged.row_count()])))?;
        Ok(results.map(|result| result.array.object))
    })
}

/// The buffers and options of one `topk_packed` call.
struct PackCall {
    keys: MaskedRows,
    ragged: RaggedRows,
    ranking: KeyRanking,
    k: usize,
    ks: Option<Buffer>,
    mask: Option<RowTable>,
    has_global_indices: bool,
    /// The outputs for the values, the indices and the offsets.
    outputs: [Buffer; 3],
}

impl PackCall {
    /// Builds the library's job.
    ///
    /// # Safety
    ///
    /// The inputs must meet the conditions of [`BorrowableMemory::borrow_input`] for `M`, and the outputs
    /// those of [`BorrowableMemory::borrow_output`]. The keys and the output values must be of type `K`, and
    /// the other two outputs int64.
    unsafe fn to_job<'a, K: Key, M: BorrowableMemory>(&self) -> Packing<'a, 'a, K, M> {
        let KeyRanking { direction, nans, by_magnitude, .. } = self.ranking;
        // SAFETY: the caller guarantees that the keys and their offsets stay readable in `M`, and that the
        // keys are of type `K`.
        let segments =
            unsafe { self.ragged.as_segments::<K, M>(self.keys.buffer) }.element_stride(self.keys.stride);
        // SAFETY: the caller guarantees that `ks` stays readable in `M`.
        let k = unsafe { lower_with_max::<M>(self.ks, self.k) };
        let [values, indices, offsets] = self.outputs;
        // SAFETY: the caller guarantees exclusive access to the values, whose type is `K`.
        let values = unsafe { M::borrow_output(values) };
        // SAFETY: the caller guarantees exclusive access to both outputs, which were allocated as int64.
        let [indices, offsets] = [indices, offsets].map(|buffer| unsafe { M::borrow_output(buffer) });
        let call = cluster_topk::select(direction, segments, k).packed(values, indices, offsets);
        let call = if by_magnitude { call.by_magnitude() } else { call }.nan_order(nans);
        // SAFETY: the caller guarantees that the mask stays readable in `M`.
        let call = if let Some(mask) = self.mask { call.mask(unsafe { mask.as_mask() }) } else { call };
        if self.has_global_indices { call.global_indices() } else { call }
    }
}
