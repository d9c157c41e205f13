//! A trial of the call that the server integrations make for a sparse-attention indexer: a selection from
//! rows with lengths, whose indices are mapped through a page table.

use super::backend::{BackendResult, describe_kernels, elements_from_bytes, run_without_gil, with_backend};
use crate::argument::{Argument, Object};
use crate::array::Device;
use crate::counters::engine_with_counters;
use crate::dtype::{self, with_type};
use crate::engine::default_stream_gpu;
use crate::error::{catch_panic, to_py_err};
use cluster_topk::args::DeferredSequence;
use cluster_topk::cudarc::driver::DeviceRepr;
use cluster_topk::half::bf16;
use cluster_topk::plan::EnginePlan;
use cluster_topk::requirement::{Contract, OutputOrdering};
use cluster_topk::{Gpu, Key, KeyType, PageTable, Segments, max_indices};
use cluster_topk_abi::plan::Variant;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;

/// The text in a GPU plan's `why` if the plan uses the variant that [`Gpu::with_variant`] has forced. Any
/// other text means that the planner has chosen instead.
const FORCED_VARIANT_REASON: &str = "the least time by measurement";
/// The initial value of the outputs, which differs from every index and from the padding.
const UNWRITTEN: i32 = -2;

/// The fields of the Python class `IndexerCase` in `_commands/servers.py`, except for its `dtype`.
#[derive(FromPyObject)]
struct IndexerCase {
    /// The number of keys that `keys` holds for each row, which is at least the row's length.
    width: usize,
    k: usize,
    keys: PyBackedBytes,
    lengths: Vec<i32>,
    starts: Option<Vec<i32>>,
    page_size: usize,
    page_table: Vec<Vec<i32>>,
    page_rows: Option<Vec<i32>>,
    /// Whether each row's items are ordered by their index. Otherwise they may be in any order.
    is_ascending: bool,
}

/// The description of the kernels, and the indices from the first call followed by those from the second.
type IndexerTrialResult = (String, Vec<i32>);

/// Makes the indexer's call for `case`, an [`IndexerCase`] with a `dtype`. The call is made twice without
/// synchronising, so that on a GPU the second launch can overlap the first. Returns `None` if `variant` is
/// given but does not support the case.
#[pyfunction]
pub(crate) fn trial_of_indexer(
    case: &Object<'_>,
    ordinal: Option<usize>,
    variant: Option<&str>,
) -> PyResult<Option<IndexerTrialResult>> {
    catch_panic(|| {
        let py = case.py();
        let dtype = Argument::new("dtype", case.getattr("dtype")?);
        let dtype = dtype.parse_choice(&[KeyType::F32, KeyType::BF16], dtype::name)?;
        let variant = variant.map(parse_variant).transpose()?;
        let case = case.extract::<IndexerCase>()?;
        let gpu = ordinal.map(|ordinal| server_engine(py, ordinal, variant)).transpose()?;
        let is_forced = variant.is_some();
        run_without_gil(
            py,
            gpu,
            |gpu| with_type!(dtype, K in [F32 f32, BF16 bf16] => case.run::<K>(gpu, is_forced)),
        )
    })
}

fn parse_variant(name: &str) -> PyResult<Variant> {
    let unknown = || PyValueError::new_err(format!("no variant is called '{name}'"));
    Variant::from_name(name).ok_or_else(unknown)
}

/// Returns an engine that is set up as in an inference server: it uses programmatic dependent launch, and
/// [counters](crate::counters) that need no clearing. If `variant` is given, the engine uses it for every
/// call that the variant supports.
fn server_engine(py: Python<'_>, ordinal: usize, variant: Option<Variant>) -> PyResult<Gpu> {
    let gpu = default_stream_gpu(py, ordinal)?.with_dependent_launches();
    let default_stream = 0;
    let gpu = engine_with_counters(&gpu, Device::Gpu(ordinal), default_stream).map_err(to_py_err)?;
    Ok(variant.into_iter().fold(gpu, Gpu::with_variant))
}

impl IndexerCase {
    fn run<K: Key + DeviceRepr>(
        &self,
        gpu: Option<Gpu>,
        is_forced: bool,
    ) -> BackendResult<Option<IndexerTrialResult>> {
        let rows = self.lengths.len();
        let pages_per_row = self.page_table.first().map_or(0, Vec::len);
        let max_length = self.width.min(pages_per_row * self.page_size);
        let ordering =
            if self.is_ascending { OutputOrdering::SortedByIndex } else { OutputOrdering::Unsorted };
        with_backend!(gpu, backend => {
            let env = backend.env().require_contract(Contract { ordering, ..Contract::DEFAULT })?;
            let keys = backend.upload(&elements_from_bytes::<K>(&self.keys))?;
            let lengths = backend.upload(&self.lengths)?;
            let starts = self.starts.as_deref().map(|starts| backend.upload(starts)).transpose()?;
            let entries = backend.upload(&self.page_table.concat())?;
            let page_rows = self.page_rows.as_deref().map(|map| backend.upload(map)).transpose()?;
            let mut first_out = backend.upload(&vec![UNWRITTEN; rows * self.k])?;
            let mut second_out = backend.upload(&vec![UNWRITTEN; rows * self.k])?;

            let [first, second] = [&mut first_out, &mut second_out].map(|out| {
                let lengths = DeferredSequence::new(&lengths).bounds(0..=max_length);
                let mut segments = Segments::rows(&keys, rows, lengths).pitch(self.width);
                if let Some(starts) = &starts {
                    segments = segments.starts(starts);
                }
                let mut table = PageTable::rows(&entries, pages_per_row);
                if let Some(map) = &page_rows {
                    table = table.row_map(map);
                }
                let request = max_indices(segments, self.k, out);
                request.paged(table, self.page_size).fill_with(-1)
            });
            // Upload both workspaces before the first launch, so that no copy separates the two launches.
            let zeros = vec![0u8; first.workspace_bytes(&env)?.max(1)];
            let mut first_workspace = backend.upload(&zeros)?;
            let mut second_workspace = backend.upload(&zeros)?;
            let first = first.workspace(&mut first_workspace);
            let plan = first.plan(&env)?;
            if is_forced && matches!(&plan.engine, EnginePlan::Gpu(plan) if plan.why != FORCED_VARIANT_REASON) {
                return Ok(None);
            }
            first.run(&env)?;
            second.workspace(&mut second_workspace).run(&env)?;
            Ok(Some((describe_kernels(&plan), [backend.download(first_out)?, backend.download(second_out)?].concat())))
        })
    }
}
