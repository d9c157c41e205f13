//! Tests rows whose lengths are derived from `ends` and `next_n`, on both engines and in every kernel that
//! reads lengths.

use super::harness::Tests;
use super::kernels::{divided, forcing};
use cluster_topk::cudarc::driver::DeviceRepr;
use cluster_topk::plan::EnginePlan;
use cluster_topk::prelude::*;
use cluster_topk::requirement::{Contract, OutputOrdering};
use cluster_topk::{ArgumentName, BufferName, Error, Gpu, Key};
use cluster_topk_abi::plan::ServingBlockSize::{T256, T512};
use cluster_topk_abi::plan::{Family, PrefillBlockSize};
use cluster_topk_tests::generators::rng;
use rand::RngExt;
use std::assert_matches;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("small::derived_lengths", |device| in_each_kernel(device.runner.gpu()));
    tests.add("small::wrong_derived_lengths", |device| wrong_numbers(device.runner.gpu()));
}

fn in_each_kernel(gpu: &Gpu) {
    let few = gpu.clone().with_max_multiprocessors(2).unwrap();
    let dividing = few.clone().with_variant(divided(Family::Serving(T512)));
    for (next_n, has_starts, are_ends) in
        [(3, false, false), (1, true, true), (2, true, true), (4, true, false)]
    {
        let form = Form { next_n, has_starts, are_ends };
        for (gpu, family, shape, kernel) in [
            (gpu, Family::Warp, [7, 200, 9], "warp_options"),
            (gpu, Family::Serving(T256), [7, 2000, 100], "serving_32"),
            (gpu, Family::ServingCluster(T256), [3, 12_000, 100], "serving_cluster"),
            (gpu, Family::Prefill(PrefillBlockSize::T64), [7, 2000, 100], "prefill_32"),
            (gpu, Family::SampledCooperative, [2, 20_000, 30], "sampled_cooperative"),
            // Rows that a block streams, and that several blocks divide by their lengths.
            (&few, Family::Serving(T512), [4, 40_000, 30], "serving_32"),
            (&dividing, Family::Serving(T512), [4, 40_000, 30], "serving_divided"),
        ] {
            let Some(gpu) = forcing(gpu, family) else { continue };
            let used = form.check(&gpu, shape, |key| key as f32);
            assert!(used.starts_with(kernel), "{used}");
        }
        // No kernel for these keys serves options itself.
        form.check(gpu, [7, 200, 9], u64::from);
    }
}

#[derive(Clone, Copy, Debug)]
struct Form {
    next_n: usize,
    has_starts: bool,
    are_ends: bool,
}

impl Form {
    /// Compares the indices of `k` of each of the `rows` with those of a sort, and returns the name of the
    /// selecting kernel.
    fn check<K: Key + DeviceRepr>(
        self,
        gpu: &Gpu,
        [rows, pitch, k]: [usize; 3],
        key: fn(u32) -> K,
    ) -> &'static str {
        let (Self { next_n, has_starts, are_ends }, random) = (self, &mut rng(pitch as u64));
        let numbers = Vec::from_iter((0..rows * pitch).map(|_| random.random_range(0..100_000)));
        let starts =
            Vec::from_iter((0..rows).map(|_| if has_starts { random.random_range(0..9) } else { 0 }));
        let most = pitch as i32 - if has_starts && !are_ends { 8 } else { 0 };
        let sizes =
            Vec::from_iter([most, k as i32 + 1, 1, -3].into_iter().cycle().take(rows.div_ceil(next_n)));
        let (mut keys, mut expected) = (Vec::new(), Vec::new());
        for (row, numbers) in numbers.chunks(pitch).enumerate() {
            let (start, size) =
                (starts[row], sizes[row / next_n] + 1 + (row % next_n) as i32 - next_n as i32);
            let end = if are_ends { size } else { start + size };
            // A row that is read too far on either side has other indices.
            let number = |at: i32| {
                if (start..end).contains(&at) && at + 1 < end { numbers[at as usize] } else { 100_000 }
            };
            let mut order = Vec::from_iter(start..end);
            order.sort_by_key(|&at| !number(at));
            order.truncate(k);
            order.sort_unstable();
            expected.extend(order.iter().map(|at| at - start).chain([-1].repeat(k)).take(k).chain([-7]));
            keys.extend((0..pitch as i32).map(|at| key(number(at))));
        }
        macro_rules! request {
            ($keys:expr, $starts:expr, $sizes:expr, $out:expr) => {{
                let all = Segments::rows($keys, rows, DeferredSequence::new($sizes).bounds(0..=pitch));
                let all = if has_starts { all.starts($starts) } else { all }.next_n(next_n);
                max_indices(if are_ends { all.ends($sizes) } else { all }, k, $out)
                    .fill_with(-1)
                    .output_pitch(k + 1)
            }};
        }
        let check = |mut found: Vec<i32>, engine| {
            found.chunks_mut(k + 1).for_each(|row| row[..k].sort_unstable_by_key(|&index| index as u32));
            assert!(found == expected, "{self:?}, {rows} x {pitch}, on {engine}");
        };
        let (contract, stream) =
            (Contract { ordering: OutputOrdering::Unsorted, ..Contract::DEFAULT }, gpu.stream());
        let unwritten = vec![-7; rows * (k + 1)];
        let mut out = unwritten.clone();
        request!(&keys, &starts, &sizes, &mut out).run(&Env::cpu()).unwrap();
        check(out, "the CPU");
        if pitch <= 200 {
            let mut out = unwritten.clone();
            request!(&keys, &starts, &sizes, &mut out)
                .run(&Env::new(cluster_topk::env::BestAvailable::with(Ok(gpu.clone()))))
                .unwrap();
            check(out, "a GPU, from host memory");
        }
        let [starts, sizes, mut out] =
            [starts, sizes, unwritten].map(|each| stream.clone_htod(&each).unwrap());
        let (keys, env) =
            (stream.clone_htod(&keys).unwrap(), Env::gpu(gpu.clone()).require_contract(contract).unwrap());
        let request = request!(&keys, &starts, &sizes, &mut out);
        let mut workspace = stream.alloc_zeros::<u8>(request.workspace_bytes(&env).unwrap().max(1)).unwrap();
        let request = request.workspace(&mut workspace);
        let EnginePlan::Gpu(plan) = request.plan(&env).unwrap().engine else { panic!("it is a GPU") };
        request.run(&env).unwrap();
        check(stream.clone_dtoh(&out).unwrap(), plan.kernel);
        plan.kernel
    }
}

fn wrong_numbers(gpu: &Gpu) {
    let (stream, env) = (gpu.stream(), Env::gpu(gpu.clone()));
    macro_rules! refusals {
        ($env:expr, $keys:expr, $two:expr, $four:expr, $out:expr) => {{
            let rows = Segments::rows($keys, 4, 3);
            let all =
                [rows.next_n(2), rows.ends($four).next_n(0), rows.ends($two), rows.ends($four).starts($two)];
            let [plain, none, few_ends, few_starts] =
                all.map(|rows| max_indices(rows, 1, $out).run($env).unwrap_err());
            assert_matches!(plain, Error::BadParameter { argument: ArgumentName::NextN, .. }, "{plain}");
            assert_matches!(
                none,
                Error::OutOfBounds { argument: ArgumentName::NextN, value: 0, .. },
                "{none}"
            );
            assert_eq!(few_ends, Error::BufferTooShort { buffer: BufferName::Ends, required: 4, given: 2 });
            assert_eq!(
                few_starts,
                Error::BufferTooShort { buffer: BufferName::Starts, required: 4, given: 2 }
            );
        }};
    }
    let (keys, mut out) = ([1.0f32, 2.0, 3.0].repeat(4), [-7; 4]);
    refusals!(&Env::cpu(), &keys, &[1; 2], &[1; 4], &mut out);
    let beyond = Segments::rows(&keys, 4, 3).starts(&[0, 1, 0, 0]).ends(&[3, 4, 3, 3]);
    let refused = max_indices(beyond, 1, &mut out).run(&Env::cpu());
    assert_eq!(refused, Err(Error::WindowOutOfRange { segment: 1, begin: 1, end: 4, limit: 3 }));
    assert_eq!(out, [-7; 4]);

    // A GPU cuts what it cannot refuse.
    let (keys, mut out) = (stream.clone_htod(&keys).unwrap(), stream.clone_htod(&out).unwrap());
    let [starts, ends] = [&[-5, i64::MAX, i64::MIN, 1][..], &[i64::MAX, i64::MIN]]
        .map(|each| stream.clone_htod(each).unwrap());
    refusals!(&env, &keys, &ends, &starts, &mut out);
    let rows = Segments::rows(&keys, 4, 3).starts(&starts).ends(&ends).next_n(2);
    max_indices(rows, 1, &mut out).fill_with(-1).run(&env).unwrap();
    assert_eq!(stream.clone_dtoh(&out).unwrap(), [2, -1, -1, -1]);
}
