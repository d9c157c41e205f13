//! Implements `--tune`, which runs the tuner and saves its results in a tuning table.

use super::arguments::Arguments;
use super::input::Input;
use cluster_topk::Gpu;
use cluster_topk::cudarc::driver::{DeviceRepr, ValidAsZeroBits};
use cluster_topk::tuning::{Outcome, Report, Table};
use cluster_topk_benches::bench_key::BenchKey;
use cluster_topk_benches::distribution::Distribution;
use cluster_topk_benches::shape::Shape;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

/// Tunes every setting on `shape`, and adds the fastest launches to the table in `file`. If the tuner puts
/// several kinds of lengths in one class, such as full and mixed lengths in device memory, the class gets the
/// launch that is fastest over all of them.
pub(crate) fn shape<K: BenchKey + DeviceRepr + ValidAsZeroBits>(
    gpu: &Gpu,
    arguments: &Arguments,
    shape: Shape,
    file: &Path,
) -> Result<(), Box<dyn Error>> {
    let mut reports = Vec::<Report>::new();
    for settings in arguments.lengths.iter().map(|&lengths| arguments.settings(lengths)) {
        let mut input =
            Input::<K>::new(gpu, Distribution::Normal, shape, (settings[0], &arguments.options()))?;
        for setting in settings {
            if setting.loads_only {
                for variant in input.variants(gpu, setting)? {
                    let gpu = gpu.clone().with_variant(variant);
                    input.plan(&gpu, setting)?;
                    input.prepare(&gpu, setting)?;
                }
                continue;
            }
            let report = input.tune(gpu, setting, Duration::from_millis(arguments.tune_milliseconds))?;
            println!("{}\n{report}", setting.case(shape, input.distribution));
            if report.trials().iter().any(|trial| trial.outcome == Outcome::Wrong) {
                return Err(format!("wrong: a launch of {}", setting.case(shape, input.distribution)).into());
            }
            // A later entry of a class replaces an earlier one.
            reports.push(reports.iter().rev().find_map(|earlier| earlier.and(&report)).unwrap_or(report));
        }
    }
    let mut table = Table::new();
    reports.iter().for_each(|report| table.insert(report));
    if !table.is_empty() {
        table.save(file)?;
    }
    Ok(())
}
