//! Times every launch that the planner chooses between: the measurements that the cost model is fitted to.

use super::input::Input;
use super::setting::Setting;
use super::skipped::Skipped;
use super::{compare, measure};
use cluster_topk::Gpu;
use cluster_topk::cudarc::driver::{DeviceRepr, ValidAsZeroBits};
use cluster_topk_abi::plan::Variant;
use cluster_topk_benches::bench_key::BenchKey;
use cluster_topk_benches::results::{self, Row};
use cluster_topk_benches::shape::Shape;
use std::error::Error;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

/// Checks and times the launch that a setting names.
fn time<K: BenchKey + DeviceRepr + ValidAsZeroBits>(
    gpu: &Gpu,
    input: &mut Input<K>,
    setting: Setting,
    skipped: &mut Skipped,
) -> Result<Option<f64>, Box<dyn Error>> {
    let gpu = setting.variant.into_iter().fold(gpu.clone(), Gpu::with_variant);
    let time =
        input.plan(&gpu, setting).and_then(|plan| measure::planned(&gpu, input, (setting, &plan), None));
    skipped.unless_done(input.case(setting), time)
}

/// Checks and times each launch once, and returns their rows.
pub(crate) fn measure<K: BenchKey + DeviceRepr + ValidAsZeroBits>(
    gpu: &Gpu,
    input: &mut Input<K>,
    unforced: Setting,
    skipped: &mut Skipped,
) -> Result<Vec<Row>, Box<dyn Error>> {
    let mut rows = Vec::new();
    for variant in input.every_variant(gpu, unforced)? {
        println!("# choice {variant}");
        let named = Setting { variant: Some(variant), ..unforced };
        if let Some(time) = time(gpu, input, named, skipped)? {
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

/// Some of the launches that the planner lists for a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Variants {
    /// Those of the serving kernel.
    Serving,
    /// Those of any kernel that applies the call's options itself.
    All,
}

/// Checks and times each of these launches.
pub(crate) fn variants<K: BenchKey + DeviceRepr + ValidAsZeroBits>(
    gpu: &Gpu,
    input: &mut Input<K>,
    unforced: Setting,
    which: Variants,
    skipped: &mut Skipped,
) -> Result<(), Box<dyn Error>> {
    let is_timed =
        |one: &Variant| (which == Variants::All || one.family.is_serving()) && !one.options_in_other_launches;
    for variant in input.variants(gpu, unforced)?.into_iter().filter(is_timed) {
        time(gpu, input, Setting { variant: Some(variant), ..unforced }, skipped)?;
    }
    Ok(())
}

/// The file of `--fit`. Without rows it stays as it is.
pub(crate) struct FitFile {
    path: PathBuf,
    /// That of its calls, if they are random.
    seed: Option<u64>,
    file: Option<File>,
}

impl FitFile {
    pub(crate) const fn new(path: PathBuf, seed: Option<u64>) -> Self {
        Self { path, seed, file: None }
    }

    /// Appends all launches of a call in one write, so that a run that is ended at any moment leaves whole
    /// calls.
    pub(crate) fn add(&mut self, rows: &[Row]) -> Result<(), Box<dyn Error>> {
        let mut text = Vec::new();
        results::write(rows, &mut text)?;
        let text = String::from_utf8(text)?;
        let Some((head, lines)) = text.split_once('\n') else { return Ok(()) };
        if let Some(file) = &mut self.file {
            return Ok(file.write_all(lines.as_bytes())?);
        }
        let seed = self.seed.map_or(String::new(), |seed| format!("# seed: {seed}\n"));
        let first = format!("{}\n{seed}{head}\n{lines}", compare::origin());
        Ok(self.file.insert(File::create(&self.path)?).write_all(first.as_bytes())?)
    }
}
