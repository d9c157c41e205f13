//! Times every launch that the planner chooses between: the measurements that the cost model is fitted to.

use super::input::Input;
use super::setting::Setting;
use super::skipped::Skipped;
use super::{compare, measure};
use cluster_topk::Error::{TooManySegments, Unsupported};
use cluster_topk::Gpu;
use cluster_topk::cudarc::driver::{DeviceRepr, ValidAsZeroBits};
use cluster_topk::gpu::ClusterCaps;
use cluster_topk::plan::{EnginePlan, Plan};
use cluster_topk_abi::plan::ServingVariant::{AfterLength, FewerBuckets, Filters, General, WholeRange};
use cluster_topk_abi::plan::{CLUSTER_WIDTHS, Family, ServingVariant};
use cluster_topk_abi::selector::Backend;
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

/// Families, caps and widths of clusters, which together lead to all launches. Several may lead to the same one.
fn restrictions(k: usize) -> Vec<(Family, ClusterCaps, Option<u32>)> {
    let none = ClusterCaps::NONE;
    let two_blocks = ClusterCaps { max_resident_chunks: Some(STAGES_OF_TWO_BLOCKS), ..none };
    let mut all = Vec::new();
    for &family in Family::ALL {
        all.push((family, none, None));
        let caps: &[_] = match family {
            // It competes only where candidates cannot be gathered.
            Family::ClusterRadix if k <= none.read_once_max_k as usize => &[],
            Family::ClusterRadix => &[none, two_blocks],
            _ if family.words().backend == Backend::Cluster => &[none],
            _ => &[],
        };
        all.extend(caps.iter().flat_map(|&caps| CLUSTER_WIDTHS.map(|width| (family, caps, Some(width)))));
    }
    all
}

/// Checks and times each launch once, and returns their rows.
pub(crate) fn measure<K: BenchKey + DeviceRepr + ValidAsZeroBits>(
    gpu: &Gpu,
    input: &mut Input<K>,
    unforced: Setting,
    skipped: &mut Skipped,
) -> Result<Vec<Row>, Box<dyn Error>> {
    let (mut measured, mut rows) = (Vec::new(), Vec::new());
    for (family, caps, width) in restrictions(input.shape.k) {
        let gpu = gpu.clone().with_cluster_caps(caps)?.with_forced_family(family);
        let gpu = width.into_iter().fold(gpu, Gpu::with_forced_width);
        let plan = match input.plan(&gpu, unforced) {
            // The segments are too short for this width, or the device has no such clusters.
            Err(error)
                if width.is_some()
                    && matches!(error.downcast_ref(), Some(Unsupported { .. } | TooManySegments { .. })) =>
            {
                continue;
            }
            plan => plan?,
        };
        let Some(choice) = choice_of(family, &plan).filter(|choice| !measured.contains(choice)) else {
            continue;
        };
        measured.push(choice);
        println!("# choice {choice}");
        let named = Setting { choice: Some(choice), ..unforced };
        let time = measure::planned(&gpu, input, (named, &plan), None);
        if let Some(time) = skipped.unless_done(input.case(named), time)? {
            let Shape { dtype, segments, length, k } = input.shape;
            rows.push(Row {
                name: named.to_string(),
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

/// Checks and times each launch of the serving kernel, and then the variants of the fastest.
pub(crate) fn serving_variants<K: BenchKey + DeviceRepr + ValidAsZeroBits>(
    gpu: &Gpu,
    input: &mut Input<K>,
    unforced: Setting,
    skipped: &mut Skipped,
) -> Result<(), Box<dyn Error>> {
    let mut time = |family: Family, width: Option<u32>, variant| -> Result<Option<f64>, Box<dyn Error>> {
        let gpu = gpu.clone().with_forced_family(family).with_serving_variant(variant);
        let gpu = width.into_iter().fold(gpu, Gpu::with_forced_width);
        let plan = input.plan(&gpu, unforced).ok();
        let Some((choice, plan)) = plan.and_then(|plan| Some((choice_of(family, &plan)?, plan))) else {
            return Ok(None);
        };
        let named = Setting { choice: Some(choice), variant: Some(variant), ..unforced };
        let time = measure::planned(&gpu, input, (named, &plan), None);
        skipped.unless_done(input.case(named), time)
    };
    let blocks = [Family::ServingSmall, Family::Serving, Family::ServingLarge].map(|family| (family, None));
    let clusters = [Family::ServingClusterSmall, Family::ServingCluster, Family::ServingClusterLarge]
        .map(|family| [2, 4, 8, 16].map(|width| (family, Some(width))));
    let mut times = Vec::new();
    for (family, width) in blocks.into_iter().chain(clusters.concat()) {
        times.extend(time(family, width, ServingVariant::Usual)?.map(|time| (time, family, width)));
    }
    if let Some((_, family, width)) = times.into_iter().min_by(|one, other| one.0.total_cmp(&other.0)) {
        for variant in [AfterLength, General, FewerBuckets, WholeRange, Filters] {
            time(family, width, variant)?;
        }
    }
    Ok(())
}

/// The file of `--fit`. Without rows it stays as it is.
pub(crate) struct FitFile {
    path: PathBuf,
    file: Option<File>,
}

impl FitFile {
    pub(crate) const fn new(path: PathBuf) -> Self {
        Self { path, file: None }
    }

    /// Appends all launches of a call in one write, so that a run that is ended at any moment leaves whole calls.
    pub(crate) fn add(&mut self, rows: &[Row]) -> Result<(), Box<dyn Error>> {
        let mut text = Vec::new();
        results::write(rows, &mut text)?;
        let text = String::from_utf8(text)?;
        let Some((head, lines)) = text.split_once('\n') else { return Ok(()) };
        if let Some(file) = &mut self.file {
            return Ok(file.write_all(lines.as_bytes())?);
        }
        let first = format!("# {}: gpu-bench --fit\n{head}\n{lines}", compare::machine());
        Ok(self.file.insert(File::create(&self.path)?).write_all(first.as_bytes())?)
    }
}

/// The launch of a plan, if the forced family serves the call.
fn choice_of(family: Family, plan: &Plan) -> Option<Choice> {
    let EnginePlan::Gpu(plan) = &plan.engine else { return None };
    let cluster = plan.cluster.as_ref();
    let stages = cluster.filter(|_| family == Family::ClusterRadix).map(|cluster| cluster.resident_chunks);
    // Options that a family does not serve take further launches, which the fit knows nothing of.
    let is_alone = plan.further_kernels.iter().all(|kernel| kernel.starts_with("serving"));
    (plan.why == "forced" && is_alone).then_some(Choice {
        family,
        width: cluster.map(|_| plan.cluster_width),
        stages,
    })
}
