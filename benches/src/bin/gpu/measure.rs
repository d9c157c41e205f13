//! Checks and times one launch, and prints its result row.

use super::Setting;
use super::input::Input;
use super::progress::Progress;
use super::stage_clock::StageClock;
use cluster_topk::Gpu;
use cluster_topk::cudarc::driver::sys::CUevent_flags;
use cluster_topk::cudarc::driver::{CudaGraph, CudaStream, DeviceRepr, DriverError, ValidAsZeroBits};
use cluster_topk::env::BackendOverride;
use cluster_topk::plan::{EnginePlan, Plan};
use cluster_topk::prelude::*;
use cluster_topk_benches::bench_key::BenchKey;
use cluster_topk_benches::distribution::Distribution;
use cluster_topk_benches::shape::Shape;
use std::error::Error;
use std::iter;
use std::time::Instant;

/// Prints the host time per call, measured by enqueueing many calls without waiting for them.
pub(crate) fn host_cost(gpu: &Gpu) -> Result<(), Box<dyn Error>> {
    const CALLS: usize = 1000;
    let stream = gpu.stream();
    let keys = stream.clone_htod(&vec![0f32; 256])?;
    let (mut out, mut indices) = (stream.alloc_zeros::<f32>(4)?, stream.alloc_zeros::<u32>(4)?);
    stream.synchronize()?;
    for (name, backend) in [
        ("ours-host-cost", BackendOverride::Automatic),
        ("ours-host-cost-cluster", BackendOverride::ForceCluster),
    ] {
        let env = Env::gpu(gpu.clone()).require((NotGuaranteed, Unspecified, Unsorted)).backend(backend);
        if let Err(error) = max_keys_and_indices(&keys, 4, &mut out, &mut indices).prepare(&env) {
            println!("# skipped {name}: {error}");
            continue;
        }
        let mut times: Vec<f64> = Vec::new();
        for _ in 0..9 {
            let started = Instant::now();
            for _ in 0..CALLS {
                max_keys_and_indices(&keys, 4, &mut out, &mut indices).run(&env)?;
            }
            times.push(started.elapsed().as_secs_f64() * 1e6 / CALLS as f64);
            stream.synchronize()?;
        }
        row(name, "f32", [1, 256, 4], Distribution::AllEqual, median(times));
    }
    Ok(())
}

/// Prints a result row, in the same format as the programs in `peers/`.
pub(crate) fn row(
    name: &str,
    dtype: &str,
    [segments, length, k]: [usize; 3],
    distribution: Distribution,
    microseconds: f64,
) {
    println!("{name},{dtype},{segments},{length},{k},{},{microseconds:.2}", distribution.name());
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Checks and times the variant that `setting` forces, or else the planner's choice. Prints its plan and its
/// row.
pub(crate) fn launch<K: BenchKey + DeviceRepr + ValidAsZeroBits>(
    gpu: &Gpu,
    input: &mut Input<K>,
    setting: Setting,
    clock: Option<&mut StageClock>,
    progress: &mut Progress,
) {
    let gpu = &setting.variant.into_iter().fold(gpu.clone(), Gpu::with_variant);
    progress.launch(&setting.case(input.shape, input.distribution), |progress| {
        let plan = input.plan(gpu, setting)?;
        if !progress.may_run(&kernels_of(&plan)) {
            return Ok(());
        }
        input.prepare(gpu, setting)?;
        if setting.loads_only {
            println!("# loaded {setting} {}", input.shape);
        } else {
            progress.orders.start_clock();
            plan.to_string().lines().for_each(|line| println!("# {line}"));
            planned(gpu, input, setting, clock)?;
        }
        Ok(())
    });
}

/// All that a call launches, since any of them may be the one that fails.
fn kernels_of(plan: &Plan) -> String {
    let EnginePlan::Gpu(plan) = &plan.engine else { return String::new() };
    let sort = plan.order.iter().map(|order| order.kernel);
    let all = iter::once(plan.kernel).chain(sort).chain(plan.further_kernels.iter().copied());
    Vec::from_iter(all).join("+")
}

/// Checks and times the call that was [planned](Input::plan) last, and prints its row.
fn planned<K: BenchKey + DeviceRepr + ValidAsZeroBits>(
    gpu: &Gpu,
    input: &mut Input<K>,
    setting: Setting,
    clock: Option<&mut StageClock>,
) -> Result<(), Box<dyn Error>> {
    let (stream, shape) = (gpu.stream(), input.shape);
    // SAFETY: the graph is dropped before this function returns.
    let (graph, calls) = unsafe { input.checked_graph(gpu, setting) }?;
    let started = Instant::now();
    graph.launch()?;
    stream.synchronize()?;
    let first_launch = started.elapsed().as_secs_f64() * 1e6 / calls as f64;
    if let Some(clock) = clock {
        clock.print(&graph, calls)?;
    }
    if setting.checks_only {
        println!("# checked {setting} {shape}");
        return Ok(());
    }
    let repeats = if setting.is_brief { Repeats::BRIEF } else { Repeats::DEFAULT };
    let time = if setting.by_host_clock { first_launch } else { time_of(&graph, stream, calls, repeats)? };
    let Shape { dtype, segments, length, k } = shape;
    row(&setting.to_string(), dtype.name(), [segments, length, k], input.distribution, time);
    Ok(())
}

/// How often a graph is timed: at least `min` times, and then until the total reaches `enough_microseconds`
/// or there are `max` timings.
#[derive(Clone, Copy)]
pub(crate) struct Repeats {
    min: usize,
    max: usize,
    enough_microseconds: f64,
}

impl Repeats {
    /// The normal limits. `peers/timing.cuh` and `peers/torch_topk.py` use the same ones.
    pub(crate) const DEFAULT: Self = Self { min: 5, max: 30, enough_microseconds: 15e3 };
    const BRIEF: Self = Self { min: 1, max: 9, enough_microseconds: 1e3 };
}

/// Returns the median time of a launch of `graph` divided by its number of `calls`, in microseconds.
pub(crate) fn time_of(
    graph: &CudaGraph,
    stream: &CudaStream,
    calls: usize,
    Repeats { min, max, enough_microseconds }: Repeats,
) -> Result<f64, DriverError> {
    let (calls, mut times) = (calls as f64, Vec::new());
    let took_long_enough = |times: &[f64]| times.iter().sum::<f64>() * calls >= enough_microseconds;
    while times.len() < min || (times.len() < max && !took_long_enough(&times)) {
        let timing = Some(CUevent_flags::CU_EVENT_DEFAULT);
        let start = stream.record_event(timing)?;
        graph.launch()?;
        let end = stream.record_event(timing)?;
        stream.synchronize()?;
        times.push(f64::from(start.elapsed_ms(&end)?) * 1e3 / calls);
    }
    Ok(median(times))
}
