//! Creates the GPU engine for the benchmark, and measures how long its kernels take to load.

use super::measure::row;
use cluster_topk::cudarc::driver::{CudaContext, DeviceRepr, ValidAsZeroBits};
use cluster_topk::env::BackendOverride;
use cluster_topk::prelude::*;
use cluster_topk::{Gpu, Key};
use cluster_topk_benches::distribution::Distribution;
use cluster_topk_benches::shape::Dtype;
use std::error::Error;
use std::time::Instant;

/// Creates an engine on a new stream of device `ordinal`, with event tracking turned off.
pub(crate) fn engine(ordinal: usize) -> Result<Gpu, Box<dyn Error>> {
    // `Gpu::new` reports a missing driver or device as an error, where cudarc would panic.
    let _is_there = Gpu::new(ordinal)?;
    let context = CudaContext::new(ordinal)?;
    // SAFETY: everything runs on one stream, so nothing needs events; a capture could not wait for them.
    unsafe { context.disable_event_tracking() };
    Ok(Gpu::on(context.new_stream()?)?)
}

/// Gives `gpu` persistent counters, as an inference server would.
pub(crate) fn with_counters(gpu: Gpu) -> Result<Gpu, Box<dyn Error>> {
    let counters = cluster_topk::gpu::Counters::new(&gpu)?;
    // SAFETY: the benchmark launches all calls and graphs on the one stream of its engine.
    Ok(unsafe { gpu.with_counters(&counters) }?)
}

/// Prints how long each family of kernels takes to load, for the key width of `only`, or else for every
/// width.
pub(crate) fn first_calls(gpu: &Gpu, only: Option<Dtype>) -> Result<(), Box<dyn Error>> {
    let all = [Dtype::U8, Dtype::F16, Dtype::F32, Dtype::U64];
    for &dtype in only.as_ref().map_or(&all[..], std::slice::from_ref) {
        with_key!(dtype, |K| of_width::<K>(gpu, dtype.name()))?;
    }
    Ok(())
}

fn of_width<K: Key + DeviceRepr + ValidAsZeroBits>(gpu: &Gpu, dtype: &str) -> Result<(), Box<dyn Error>> {
    const LENGTH: usize = 16_384;
    let stream = gpu.stream();
    let keys = stream.alloc_zeros::<K>(1000 * LENGTH)?;
    let mut out = stream.alloc_zeros::<K>(1000 * 4)?;
    let name = |family| format!("ours-load-{family}-{}", 8 * size_of::<K>());
    // The block of one segment has more threads than those of many.
    for (family, backend, segments, length) in [
        ("warp", BackendOverride::ForceBaseline, 1, 1024),
        ("block", BackendOverride::ForceBaseline, 1000, LENGTH),
        ("block-more-threads", BackendOverride::ForceBaseline, 1, LENGTH),
        ("cluster", BackendOverride::ForceCluster, 1, LENGTH),
    ] {
        let env = Env::gpu(gpu.clone()).require((NotGuaranteed, Unspecified, Unsorted)).backend(backend);
        let request = max_keys(Segments::rows(&keys, segments, length), 4, &mut out);
        print(&name(family), dtype, [segments, length, 4], || request.prepare(&env));
    }
    // The selecting kernel is loaded before; what is left is the one that sorts. If the first fails, so does
    // the second, which says why.
    let (k, env) = (3000, Env::gpu(gpu.clone()).backend(BackendOverride::ForceCluster));
    let unsorted = env.clone().require((NotGuaranteed, Unspecified, Unsorted));
    let _ = max_keys(Segments::rows(&keys, 1, LENGTH), k, &mut out).prepare(&unsorted);
    let request = max_keys(Segments::rows(&keys, 1, LENGTH), k, &mut out);
    print(&name("sort"), dtype, [1, LENGTH, k], || request.prepare(&env));
    Ok(())
}

/// Prints how long `load` takes.
fn print(name: &str, dtype: &str, shape: [usize; 3], load: impl FnOnce() -> Result<(), cluster_topk::Error>) {
    let started = Instant::now();
    match load() {
        Ok(()) => row(name, dtype, shape, Distribution::AllEqual, started.elapsed().as_secs_f64() * 1e6),
        Err(error) => println!("# skipped {name}: {error}"),
    }
}
