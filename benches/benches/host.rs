//! Measures the host-side cost of a GPU call: layout arithmetic, the search for a cluster shape, planning,
//! and a prepared call up to its launch.
//!
//! ```text
//! cargo bench --package cluster-topk-benches --bench host
//! ```
//!
//! It runs on the emulated CUDA driver, which runs a kernel only when the program waits for it, and this
//! program never waits. The emulated driver's own overhead differs from a real driver's, so compare these
//! times only with each other. `gpu-bench --first-calls` measures on a GPU.

use cluster_topk::Gpu;
use cluster_topk::env::BackendOverride;
use cluster_topk::prelude::*;
use cluster_topk::tuning::Table;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::layout::{TileGeometry, smem_block_tile_layout};
use cluster_topk_abi::plan::{DeviceLimits, Problem, plan_cluster_radix};
use cluster_topk_abi::policy::ClusterPolicy;
use criterion::Criterion;
use emulated_driver::place;
use std::env;
use std::error::Error;
use std::hint::black_box;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Set for the process that measures.
const MARK: &str = "CLUSTER_TOPK_EMULATED_DRIVER";

fn main() -> Result<(), Box<dyn Error>> {
    if env::var_os(MARK).is_none() {
        return Err(with_emulated_driver()?.exec().into());
    }
    // Launches are kept until the end, about 600 bytes each: short samples keep them few.
    let mut criterion = Criterion::default()
        .warm_up_time(Duration::from_millis(50))
        .measurement_time(Duration::from_millis(300))
        .without_plots()
        .configure_from_args();
    arithmetic(&mut criterion);
    calls(&mut criterion)?;
    criterion.final_summary();
    Ok(())
}

/// This program again, with the emulated driver where programs look for CUDA's.
fn with_emulated_driver() -> Result<Command, Box<dyn Error>> {
    let program = env::current_exe()?;
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("driver-of-benches");
    place(&folder)?;
    let mut command = Command::new(program);
    command.args(env::args_os().skip(1)).env("LD_LIBRARY_PATH", folder).env(MARK, "1");
    Ok(command)
}

fn arithmetic(criterion: &mut Criterion) {
    let policy = ClusterPolicy::DEFAULT;
    criterion.bench_function("layout", |bencher| {
        bencher.iter(|| {
            let geometry = TileGeometry::of(black_box(&policy), KeyWidth::W32, 0);
            smem_block_tile_layout(black_box(227 << 10), geometry).resident_capacity(16)
        });
    });
    let limits = DeviceLimits::H200;
    let problem = Problem::for_plain_rows(KeyWidth::W32, 64, 131_072, 2048);
    criterion.bench_function("search for a cluster", |bencher| {
        bencher.iter(|| {
            plan_cluster_radix(&policy, black_box(&problem), &limits, |shape| {
                limits.sm_count / shape.cluster_width
            })
        });
    });
}

fn calls(criterion: &mut Criterion) -> Result<(), Box<dyn Error>> {
    const SEGMENTS: usize = 4;
    const LENGTH: usize = 20_000;
    let gpu = Gpu::new(0)?;
    let stream = gpu.stream().clone();
    let keys = stream.alloc_zeros::<f32>(SEGMENTS * LENGTH)?;
    let (mut best, mut places) =
        (stream.alloc_zeros::<f32>(SEGMENTS * 8)?, stream.alloc_zeros::<u32>(SEGMENTS * 8)?);
    let weakest = |gpu: &Gpu| Env::gpu(gpu.clone()).require((NotGuaranteed, Unspecified, Unsorted));
    let request = max_keys_and_indices(Segments::rows(&keys, SEGMENTS, 1000), 8, &mut best, &mut places);
    let mut table = Table::new();
    table.insert(&request.tune_within(&weakest(&gpu), Duration::ZERO)?);
    for (name, gpu, backend, length) in [
        ("baseline", &gpu, BackendOverride::ForceBaseline, 1000),
        ("cluster", &gpu, BackendOverride::ForceCluster, LENGTH),
        ("untuned", &gpu, BackendOverride::Automatic, 1000),
        ("tuned", &gpu.clone().with_tuning(&table), BackendOverride::Automatic, 1000),
    ] {
        let env = weakest(gpu).backend(backend);
        let rows = Segments::rows(&keys, SEGMENTS, length);
        max_keys_and_indices(rows, 8, &mut best, &mut places).prepare(&env)?;
        criterion.bench_function(&format!("plan, {name}"), |bencher| {
            bencher.iter(|| max_keys_and_indices(rows, black_box(8), &mut best, &mut places).plan(&env));
        });
        criterion.bench_function(&format!("prepared call, {name}"), |bencher| {
            bencher.iter(|| max_keys_and_indices(rows, black_box(8), &mut best, &mut places).run(&env));
        });
    }
    // Dropping them would wait for the kernels: minutes.
    std::mem::forget((gpu, stream, keys, best, places));
    Ok(())
}
