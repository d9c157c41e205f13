//! Times every launch that the planner chooses between: the measurements that the cost model is fitted to.

use super::input::Input;
use super::setting::{Backend, Setting};
use super::{compare, measure};
use cluster_topk::Error::{TooManySegments, Unsupported};
use cluster_topk::Gpu;
use cluster_topk::cudarc::driver::{DeviceRepr, ValidAsZeroBits};
use cluster_topk::gpu::ClusterCaps;
use cluster_topk::plan::{EnginePlan, Plan, WidthReason};
use cluster_topk_abi::plan::CLUSTER_WIDTHS;
use cluster_topk_benches::bench_key::BenchKey;
use cluster_topk_benches::fit::Choice;
use cluster_topk_benches::results::{self, Row};
use cluster_topk_benches::shape::Shape;
use std::error::Error;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

/// The most stages with which two blocks fit a multiprocessor of an H200.
const STAGES_OF_TWO_BLOCKS: u32 = 5;

/// What is forced besides the backend.
#[derive(Clone, Copy)]
enum Forced {
    Nothing,
    Prefilter,
    /// The width of clusters.
    Width(u32),
}

/// Backends, caps and what else is forced, which together lead to all launches. Several may lead to the same one.
fn restrictions() -> Vec<(Backend, ClusterCaps, Forced)> {
    let (none, staging) = (ClusterCaps::NONE, ClusterCaps { read_once_max_k: 0, ..ClusterCaps::NONE });
    let two_blocks = ClusterCaps { max_resident_chunks: Some(STAGES_OF_TWO_BLOCKS), ..staging };
    let mut all = vec![
        (Backend::Grid, none, Forced::Nothing),
        (Backend::Grid, none, Forced::Prefilter),
        (Backend::Grid, staging, Forced::Nothing),
        (Backend::Cluster, none, Forced::Nothing),
    ];
    for caps in [none, staging, two_blocks] {
        all.extend(CLUSTER_WIDTHS.map(|width| (Backend::Cluster, caps, Forced::Width(width))));
    }
    all
}

/// Checks and times each launch once, and returns their rows.
pub(crate) fn measure<K: BenchKey + DeviceRepr + ValidAsZeroBits>(
    gpu: &Gpu,
    input: &mut Input<K>,
    unforced: Setting,
) -> Result<Vec<Row>, Box<dyn Error>> {
    let (mut measured, mut rows) = (Vec::new(), Vec::new());
    for (backend, caps, forced) in restrictions() {
        let setting = Setting { backend, caps, ..unforced };
        let gpu = gpu.clone().with_cluster_caps(caps)?;
        let gpu = match forced {
            Forced::Nothing => gpu,
            Forced::Prefilter => gpu.with_forced_prefilter(),
            Forced::Width(width) => gpu.with_forced_width(width),
        };
        let plan = match input.plan(&gpu, setting) {
            // The segments are too short for this width, or the device has no such clusters.
            Err(error)
                if matches!(forced, Forced::Width(_))
                    && matches!(error.downcast_ref(), Some(Unsupported { .. } | TooManySegments { .. })) =>
            {
                continue;
            }
            plan => plan?,
        };
        let Some(choice) = choice_of(&plan).filter(|choice| !measured.contains(choice)) else { continue };
        measured.push(choice);
        println!("# choice {choice}");
        if let Some(time) = measure::planned(&gpu, input, (setting, &plan), None)? {
            let Shape { dtype, segments, length, k } = input.shape;
            rows.push(Row {
                name: format!("{unforced}-{choice}"),
                dtype: dtype.name().into(),
                segments,
                length,
                k,
                distribution: input.distribution.name().into(),
                lengths: unforced.lengths.name().into(),
                microseconds: (100.0 * time).round() / 100.0,
            });
        }
    }
    Ok(rows)
}

/// The file of `--fit`, and the rows so far.
pub(crate) struct FitFile {
    path: PathBuf,
    machine: String,
    rows: Vec<Row>,
}

impl FitFile {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self { path, machine: compare::machine(), rows: Vec::new() }
    }

    /// Adds the rows of a shape, and writes the file again, so that a run that ends early keeps its rows. Without rows the file stays as it is.
    pub(crate) fn add(&mut self, rows: Vec<Row>) -> Result<(), Box<dyn Error>> {
        if rows.is_empty() {
            return Ok(());
        }
        self.rows.extend(rows);
        let mut file = File::create(&self.path)?;
        writeln!(file, "# {}: gpu-bench --fit", self.machine)?;
        Ok(results::write(&self.rows, file)?)
    }
}

/// The launch of a plan, unless that is the baseline's.
fn choice_of(plan: &Plan) -> Option<Choice> {
    let EnginePlan::Gpu(plan) = &plan.engine else { return None };
    if let Some(grid) = &plan.grid {
        return Some(grid.method.into());
    }
    let (cluster, width) = (plan.cluster.as_ref()?, plan.cluster_width);
    Some(match cluster.width_reason {
        WidthReason::Registers => Choice::Tile,
        WidthReason::ReadsOnce => Choice::Filter { width },
        _ => Choice::Cluster { width, stages: cluster.resident_chunks },
    })
}
