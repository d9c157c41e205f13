//! Tests that a call runs whenever its workspace is large enough for at least one of its possible launches.
//! Whether it runs must not depend on which launch the cost model prefers.

use super::harness::Tests;
use cluster_topk::gpu::{DeviceView, DeviceViewMut};
use cluster_topk::merging::Accumulator;
use cluster_topk::prelude::*;
use cluster_topk::requirement::{Contract, OutputOrdering};
use cluster_topk::sampling::{Draw, sample};
use cluster_topk::sparsity::sparsify_in_place;
use cluster_topk::{Direction, Gpu, Key};
use cluster_topk_tests::runner::gpu::expect_gpu_plan;

pub(crate) fn add(tests: &mut Tests) {
    for gpu in ["A100", "L4", "H200", "H100-MIG-1g"] {
        let settings = [("EMULATED_GPU", gpu), ("EMULATED_RUNS_KERNELS", "0")];
        tests.add_on_emulated(&format!("least_workspace::selections_on_{gpu}"), &settings, selections);
    }
    let settings = [("EMULATED_GPU", "A100"), ("EMULATED_RUNS_KERNELS", "0")];
    tests.add_on_emulated("least_workspace::jobs", &settings, jobs);
    tests.add_on_emulated("least_workspace::one_long_row", &settings[..1], one_long_row);
}

/// The `nth` buffer of a call whose kernels do not run.
fn input<'a, T>(nth: u64, len: usize) -> DeviceView<'a, T> {
    // SAFETY: no kernel runs, so it is not accessed.
    unsafe { DeviceView::from_raw(nth << 44, len) }
}

fn output<'a, T>(nth: u64, len: usize) -> DeviceViewMut<'a, T> {
    // SAFETY: as for an input.
    unsafe { DeviceViewMut::from_raw(nth << 44, len) }
}

fn selections() {
    let whole = Gpu::new(0).unwrap();
    let half = whole.clone().with_max_cooperative_multiprocessors(whole.sm_count() / 2);
    let mut faster_with_more = 0;
    for (nth, rows) in [1, 3, 40, 300].into_iter().enumerate() {
        for length in [3000, 20_000, 500_000, 1 << 23] {
            for k in [10, 3000, 19_000] {
                let (gpu, shape) = ([&whole, &half][nth % 2], [rows, length, k.min(length)]);
                faster_with_more += selections_of::<u8>(gpu, shape)
                    + selections_of::<f32>(gpu, shape)
                    + selections_of::<i64>(gpu, shape);
            }
        }
    }
    assert!(faster_with_more > 0);
}

/// Each variant says what it needs, with and without cooperative launches. The least must do for the planner,
/// and for an engine that prefers the variant which needs the most, as by a tuning entry. Returns how many
/// calls ask for more.
fn selections_of<K: Key>(gpu: &Gpu, shape @ [rows, length, k]: [usize; 3]) -> usize {
    let ascending = Contract { ordering: OutputOrdering::SortedByIndex, ..Contract::DEFAULT };
    let mut faster_with_more = 0;
    for (contract, is_masked, by_magnitude) in [
        (Contract::WEAKEST, false, false),
        (Contract::DEFAULT, false, false),
        (Contract::WEAKEST, true, false),
        (Contract::DEFAULT, false, true),
        (ascending, false, false),
    ] {
        let env = |gpu: &Gpu| Env::gpu(gpu.clone()).require_contract(contract).unwrap();
        let request = || {
            let keys = Segments::rows(input::<K>(1, rows * length), rows, length);
            let request = max_indices(keys, k, output::<u32>(2, rows * k)).always_last(is_masked.into());
            if by_magnitude { request.by_magnitude() } else { request }
        };
        let mut needs = Vec::new();
        for variant in request().all_variants(&env(gpu)).unwrap() {
            for engine in [gpu.clone(), gpu.clone().without_cooperative_launches()] {
                needs
                    .push((request().workspace_bytes(&env(&engine.with_variant(variant))).unwrap(), variant));
            }
        }
        needs.sort_by_key(|&(bytes, _)| bytes);
        let ((least, modest), (_, greedy)) = (needs[0], needs[needs.len() - 1]);
        for engine in [gpu.clone(), gpu.clone().with_variant(greedy)] {
            let request = if least == 0 { request() } else { request().workspace(output(3, least)) };
            let plan = request.plan(&env(&engine)).unwrap();
            assert!(
                expect_gpu_plan(&plan).workspace_bytes <= least as u64,
                "{shape:?}: {modest} needs {least}\n{plan}"
            );
        }
        faster_with_more += usize::from(request().workspace_bytes(&env(gpu)).unwrap() > least);
    }
    faster_with_more
}

/// What a job asks for on one multiprocessor, where no blocks share a row, suffices on all of them.
fn jobs() {
    let gpu = Gpu::new(0).unwrap();
    let (env, alone) = (Env::gpu(gpu.clone()), Env::gpu(gpu.with_max_multiprocessors(1).unwrap()));
    macro_rules! runs {
        ($job:expr) => {
            let bytes = $job.workspace_bytes(&alone).unwrap();
            assert_eq!($job.workspace(output(9, bytes)).run(&env), Ok(()), "{}", stringify!($job));
        };
    }
    for (rows, length, k) in [(1, 500_000, 10), (1, 1 << 24, 10), (3, 1 << 22, 3000), (2, 1 << 22, 50_000)] {
        let keys = || input::<i64>(1, rows * length);
        runs!(sparsify_in_place(Direction::Largest, output::<f64>(1, rows * length), [rows, length], k));
        let (best, ids) = (|| output::<i64>(2, rows * k), || output::<i64>(3, rows * k));
        let mut accumulator = Accumulator::new(Direction::Largest, [rows, k], best(), ids());
        runs!(accumulator.add(Segments::rows(keys(), rows, length)));
        let ragged = || Segments::ragged(keys(), input::<u32>(4, rows + 1)).max_length(length);
        runs!(select(Direction::Largest, ragged(), k).packed(best(), ids(), output(5, rows + 1)));

        // A draw can search the row in place of a selection.
        let logits = Segments::rows(input::<f32>(1, rows * length), rows, length);
        let draw = || {
            sample(
                logits,
                k,
                Draw { seed: DeferredSequence::new(input(4, rows)), position: 0 },
                output(2, rows),
            )
        };
        let (plan, bytes) = (draw().plan(&env).unwrap(), draw().workspace_bytes(&env).unwrap());
        assert_eq!(expect_gpu_plan(&plan).wanted_workspace.unwrap_or(0), bytes as u64, "{plan}");
        assert_eq!(draw().run(&env), Ok(()));
        for bytes in [16, bytes / 2, bytes.saturating_sub(1)] {
            assert_eq!(draw().workspace(output(9, bytes)).run(&env), Ok(()));
        }
    }
}

/// Without clusters, one block reads all of it.
fn one_long_row() {
    let gpu = Gpu::new(0).unwrap();
    let (env, stream) = (Env::gpu(gpu.clone()), gpu.stream());
    let mut keys = Vec::from_iter((0..500_000).map(|i: i64| i.wrapping_mul(0x1e37_79b9_7f4a_7c15)));
    let (on_device, mut best) = (stream.clone_htod(&keys).unwrap(), stream.alloc_zeros::<i64>(10).unwrap());
    max_keys(&on_device, 10, &mut best).run(&env).unwrap();
    keys.sort_unstable_by(|a, b| b.cmp(a));
    assert_eq!(stream.clone_dtoh(&best).unwrap(), keys[..10]);
}
