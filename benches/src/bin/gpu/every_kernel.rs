//! Times all launches that the planner chooses between. The cost model is fitted to these timings.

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

/// Checks and times every launch that supports the call, except the [hopeless](Case::hopeless) ones.
pub(crate) fn measure<K: BenchKey + DeviceRepr + ValidAsZeroBits>(
    gpu: &Gpu,
    input: &mut Input<K>,
    unforced: Setting,
    progress: &mut Progress,
) -> Result<(), Box<dyn Error>> {
    let hopeless =
        Case::for_call(input.shape, unforced.contract, unforced.options, unforced.lengths).hopeless();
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

/// A subset of the launches that the planner lists for a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Variants {
    /// The launches of the serving kernel.
    Serving,
    /// The launches of every kernel that applies the call's options itself.
    All,
}

/// Checks and times the launches that `which` selects.
pub(crate) fn variants<K: BenchKey + DeviceRepr + ValidAsZeroBits>(
    gpu: &Gpu,
    input: &mut Input<K>,
    unforced: Setting,
    which: Variants,
    progress: &mut Progress,
) -> Result<(), Box<dyn Error>> {
    let is_timed =
        |one: &Variant| (which == Variants::All || one.family.is_serving()) && !one.uses_auxiliary_launches;
    // The tuner's list would be empty for a call that the column kernel takes.
    for variant in input.every_variant(gpu, unforced)?.into_iter().filter(is_timed) {
        measure::launch(gpu, input, Setting { variant: Some(variant), ..unforced }, None, progress);
    }
    Ok(())
}
