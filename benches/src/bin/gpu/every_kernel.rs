//! Times the launches that the planner chooses between: the measurements that the cost model is fitted to.

use super::input::Input;
use super::measure;
use super::progress::Progress;
use super::setting::Setting;
use cluster_topk::Gpu;
use cluster_topk::cudarc::driver::{DeviceRepr, ValidAsZeroBits};
use cluster_topk_abi::plan::Variant;
use cluster_topk_benches::bench_key::BenchKey;
use cluster_topk_benches::fit::Case;
use std::error::Error;

/// Checks and times each launch once, but for the hopeless ones.
pub(crate) fn measure<K: BenchKey + DeviceRepr + ValidAsZeroBits>(
    gpu: &Gpu,
    input: &mut Input<K>,
    unforced: Setting,
    progress: &mut Progress,
) -> Result<(), Box<dyn Error>> {
    let hopeless =
        Case::of_call(input.shape, unforced.contract, unforced.options, unforced.lengths).hopeless();
    for variant in input.every_variant(gpu, unforced)? {
        if hopeless.contains(&variant) {
            println!("# hopeless {variant}");
            continue;
        }
        println!("# choice {variant}");
        measure::launch(gpu, input, Setting { variant: Some(variant), ..unforced }, None, progress);
    }
    Ok(())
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
    progress: &mut Progress,
) -> Result<(), Box<dyn Error>> {
    let is_timed =
        |one: &Variant| (which == Variants::All || one.family.is_serving()) && !one.uses_auxiliary_launches;
    for variant in input.variants(gpu, unforced)?.into_iter().filter(is_timed) {
        measure::launch(gpu, input, Setting { variant: Some(variant), ..unforced }, None, progress);
    }
    Ok(())
}
