//! The call that the adapters make for a server's indexer.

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

/// The reason that a plan gives if the variant that was named serves the call.
const PINNED_VARIANT_REASON: &str = "the least time by measurement";
/// What a slot holds until it is written. No index and no fill equals it.
const UNWRITTEN: i32 = -2;

/// `IndexerCase` of `_commands/servers.py`.
#[derive(FromPyObject)]
struct IndexerCase {
    width: usize,
    k: usize,
    keys: PyBackedBytes,
    lengths: Vec<i32>,
    starts: Option<Vec<i32>>,
    page_size: usize,
    page_table: Vec<Vec<i32>>,
    page_rows: Option<Vec<i32>>,
    is_ascending: bool,
}

/// The kernels or the method, and the indices of each launch.
type IndexerTrialResult = (String, Vec<i32>);

/// Makes the call twice in a row, so that on a GPU the second launch may begin while the first runs. Returns
/// `None` if the `variant` that is named does not serve the case.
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
        let is_named = variant.is_some();
        run_without_gil(
            py,
            gpu,
            |gpu| with_type!(dtype, K in [F32 f32, BF16 bf16] => case.run::<K>(gpu, is_named)),
        )
    })
}

fn parse_variant(name: &str) -> PyResult<Variant> {
    let unknown = || PyValueError::new_err(format!("no variant is called '{name}'"));
    Variant::from_name(name).ok_or_else(unknown)
}

/// An engine with dependent launches, and with the counters that divided launches pass on to each other.
fn server_engine(py: Python<'_>, ordinal: usize, variant: Option<Variant>) -> PyResult<Gpu> {
    let gpu = default_stream_gpu(py, ordinal)?.with_dependent_launches();
    let gpu = engine_with_counters(&gpu, Device::Gpu(ordinal), 0).map_err(to_py_err)?;
    Ok(variant.into_iter().fold(gpu, Gpu::with_variant))
}

impl IndexerCase {
    fn run<K: Key + DeviceRepr>(
        &self,
        gpu: Option<Gpu>,
        is_named: bool,
    ) -> BackendResult<Option<IndexerTrialResult>> {
        let rows = self.lengths.len();
        let pages_of_row = self.page_table.first().map_or(0, Vec::len);
        let bound = self.width.min(pages_of_row * self.page_size);
        let ordering =
            if self.is_ascending { OutputOrdering::SortedByIndex } else { OutputOrdering::Unsorted };
        with_backend!(gpu, machine => {
            let env = machine.env().require_contract(Contract { ordering, ..Contract::DEFAULT })?;
            let keys = machine.upload(&elements_from_bytes::<K>(&self.keys))?;
            let lengths = machine.upload(&self.lengths)?;
            let starts = self.starts.as_deref().map(|starts| machine.upload(starts)).transpose()?;
            let entries = machine.upload(&self.page_table.concat())?;
            let page_rows = self.page_rows.as_deref().map(|map| machine.upload(map)).transpose()?;
            let mut first_out = machine.upload(&vec![UNWRITTEN; rows * self.k])?;
            let mut second_out = machine.upload(&vec![UNWRITTEN; rows * self.k])?;

            let [first, second] = [&mut first_out, &mut second_out].map(|out| {
                let lengths = DeferredSequence::new(&lengths).bounds(0..=bound);
                let mut segments = Segments::rows(&keys, rows, lengths).pitch(self.width);
                if let Some(starts) = &starts {
                    segments = segments.starts(starts);
                }
                let mut table = PageTable::rows(&entries, pages_of_row);
                if let Some(map) = &page_rows {
                    table = table.row_map(map);
                }
                let request = max_indices(segments, self.k, out);
                request.paged(table, self.page_size).fill_with(-1)
            });
            // Both exist before the first launch, so that no copy lies between the two.
            let no_bytes = vec![0u8; first.workspace_bytes(&env)?.max(1)];
            let mut first_workspace = machine.upload(&no_bytes)?;
            let mut second_workspace = machine.upload(&no_bytes)?;
            let first = first.workspace(&mut first_workspace);
            let plan = first.plan(&env)?;
            if is_named && matches!(&plan.engine, EnginePlan::Gpu(plan) if plan.why != PINNED_VARIANT_REASON) {
                return Ok(None);
            }
            first.run(&env)?;
            second.workspace(&mut second_workspace).run(&env)?;
            Ok(Some((describe_kernels(&plan), [machine.download(first_out)?, machine.download(second_out)?].concat())))
        })
    }
}
