//! The fuzzer. It compares random calls of every kind with their oracles, with the plans of several GPU
//! models. It shrinks a failing case, and reports its seed.
//!
//! `cargo xtask fuzz` runs other seeds, by setting `CLUSTER_TOPK_SEEDS=FIRST..END`.

use super::device::Device;
use super::eligible::{run_anywhere, run_case};
use super::harness::{Tests, quietly};
use super::jobs;
use super::kernels::divided_if_any;
use super::sparse;
use cluster_topk::Gpu;
use cluster_topk::cudarc::driver::DeviceRepr;
use cluster_topk::gpu::Counters;
use cluster_topk_abi::params::FastPathParams;
use cluster_topk_abi::plan::ServingBlockSize::{T256, T512, T1024};
use cluster_topk_abi::plan::{Family, PrefillBlockSize, ServingMode};
use cluster_topk_tests::generators::{
    Case, Shape, case, known_rows, log_uniform, pick, rng, with_mapped_indices,
};
use cluster_topk_tests::harness::run;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Bound, Form, Number, Order, Part, Written};
use cluster_topk_tests::runner::gpu::{GpuRunner, is_rehearsal};
use half::{bf16, f16};
use rand::RngExt;
use rand_chacha::ChaCha12Rng;
use std::ops::Range;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("fuzz::cases", |device| fuzz(device, Recipe::of, 0..3000)).rehearsed().lengthy();
    tests.add("fuzz::indexer", |device| fuzz(device, Recipe::of_indexer, 0..300)).rehearsed().lengthy();
    tests.add("fuzz::ascending", |device| fuzz(device, Recipe::of_ascending, 0..1000)).rehearsed().lengthy();
    tests.add("fuzz::fast", |device| fuzz(device, Recipe::of_fast_path, 0..1500)).rehearsed().lengthy();
    tests.add("fuzz::prefill", |device| fuzz(device, Recipe::of_prefill, 0..2000)).rehearsed();
    tests.add("fuzz::network", |device| fuzz(device, Recipe::of_network, 0..3000)).rehearsed();
    let test = || fuzz(Device::get().unwrap(), Recipe::of_network, 0..300);
    tests.add_on_emulated("fuzz::network_on_H200", &[("EMULATED_GPU", "H200")], test).long();
    tests.add("small::a_failure_is_short", |_| {
        let failure = quietly(|| panic!("seed 7: {:?}, k 3", [[5; 1000]; 2])).unwrap_err();
        let list = format!("[{}… 1000 in all]", "5, ".repeat(16));
        assert!(failure.ends_with(&format!("seed 7: [{list}, {list}], k 3")), "{failure}");
    });
    // All its segments are empty, and its offset is the largest that the generator has for a page table.
    tests.add("small::a_seed_with_pages_and_no_keys", |device| fuzz(device, Recipe::of, 419_007..419_008));
    tests.add("sanitized::fuzz", |device| fuzz(device, Recipe::of, 0..150)).rehearsed();
    for (first, (name, _)) in (0..).step_by(28).zip(emulated_driver::GPUS) {
        let test = move || fuzz(Device::get().unwrap(), Recipe::of, first..first + 28);
        tests
            .add_on_emulated(&format!("fuzz::on_{name}"), &[("EMULATED_GPU", name)], test)
            .long_if(name != "L4");
    }
    // Few of those cases are draws.
    for (first, name) in (0..).step_by(100).zip(["H200", "L4"]) {
        let of_draw = |seed| Recipe { job: Job::Draw, ..Recipe::of_any_job(seed, &mut rng(seed)) };
        let test = move || fuzz(Device::get().unwrap(), of_draw, first..first + 24);
        tests.add_on_emulated(&format!("fuzz::only_draws_on_{name}"), &[("EMULATED_GPU", name)], test).long();
    }
    // With and without clusters, each with much and with little shared memory. `cargo xtask fuzz` gives each
    // the same seeds.
    for (first, name) in (0..).step_by(100).zip(["H200", "A100", "RTX-5090", "L4"]) {
        let test = move || fuzz(Device::get().unwrap(), Recipe::of_indexer, first..first + 4);
        tests.add_on_emulated(&format!("fuzz::indexer_on_{name}"), &[("EMULATED_GPU", name)], test).long();
    }
    for (first, name) in (1..).step_by(100).zip(["H200", "A100", "GB10", "L4"]) {
        let test = move || fuzz(Device::get().unwrap(), Recipe::of_ascending, first..first + 6);
        tests
            .add_on_emulated(&format!("fuzz::ascending_on_{name}"), &[("EMULATED_GPU", name)], test)
            .long_if(name != "GB10");
    }
    for (first, name) in (0..).step_by(100).zip(["H200", "A100", "RTX-5090", "L4"]) {
        let test = move || fuzz(Device::get().unwrap(), Recipe::of_fast_path, first..first + 12);
        tests.add_on_emulated(&format!("fuzz::fast_on_{name}"), &[("EMULATED_GPU", name)], test).long();
        let test = move || fuzz(Device::get().unwrap(), Recipe::of_prefill, first..first + 40);
        tests.add_on_emulated(&format!("fuzz::prefill_on_{name}"), &[("EMULATED_GPU", name)], test).long();
    }
}

fn fuzz(device: &Device, recipe_of: fn(u64) -> Recipe, usual: Range<u64>) {
    let given = std::env::var("CLUSTER_TOPK_SEEDS").ok().map(|seeds| {
        let (first, end) = seeds.split_once("..").expect("FIRST..END");
        first.parse().expect("a seed")..end.parse().expect("a seed")
    });
    // Each case finds them as the last has left them.
    let counters = &Counters::new(device.runner.gpu()).unwrap();
    for seed in given.unwrap_or(usual) {
        let mut recipe = recipe_of(seed);
        let Err(mut failure) = quietly(|| recipe.run(device, counters)) else { continue };
        // After a fault of a kernel every call fails.
        while device.stream().synchronize().is_ok() {
            let fails = |simpler: Recipe| Some((quietly(|| simpler.run(device, counters)).err()?, simpler));
            let Some(simpler) = recipe.simpler().find_map(fails) else { break };
            (failure, recipe) = simpler;
        }
        panic!("seed {seed} fails; shrunk to {recipe:?}\n{failure}");
    }
}

/// The keys that an indexer's rows have together. Their buffer may be larger.
const MOST_KEYS: usize = 1 << 20;

#[derive(Clone, Copy, Debug)]
enum Job {
    /// Keys and indices, with options.
    Options,
    /// The same as a server asks for them, from scores.
    Indexer,
    /// The same with mixed lengths, and keys that mislead.
    HardIndexer,
    /// Either of the two, in any form that the fast path takes.
    FastIndexer,
    /// What the prefill kernel serves, by that kernel.
    Prefill,
    /// What the sorting network serves, by that kernel.
    Network,
    /// Any outputs and any form of the arguments.
    Arguments,
    Draw,
    Route,
    Merge,
    /// Sparse rows, and packed ones.
    Sparse,
}

/// All that decides a case.
#[derive(Clone, Debug)]
struct Recipe {
    seed: u64,
    job: Job,
    key: &'static str,
    shape: Shape,
    without: Vec<Part>,
    multiprocessors: u32,
    has_clusters: bool,
    forced: Option<Family>,
    mode: ServingMode,
    /// Whether a forced family divides the rows by their lengths, if it can.
    divides: bool,
    has_counters: bool,
    by_magnitude: bool,
    /// Whether the call asks for `SortedByIndex`, whatever order its seed gives.
    is_ascending: bool,
}

/// A power of two of at most `most`, or its neighbour: kernels and methods change there. Now and then any
/// number.
fn threshold(rng: &mut ChaCha12Rng, most: usize) -> usize {
    let power = 1 << rng.random_range(0..=most.ilog2());
    let any = log_uniform(rng, most);
    pick(rng, &[power - 1, power, power + 1, any])
}

impl Recipe {
    fn of(seed: u64) -> Self {
        let rng = &mut rng(seed << 1 | 1 << 63);
        let any = Self::of_any_job(seed, rng);
        if seed.is_multiple_of(3) { any.with_long_rows(rng) } else { any }
    }

    /// The call of a server, with rows of up to 1 Mi keys. One in five has other options.
    fn of_indexer(seed: u64) -> Self {
        let rng = &mut rng(seed << 1 | 1 << 63 | 1);
        let row = 1 << pick(rng, &[12, 14, 15, 15, 16, 16, 17, 17, 18, 19, 20]);
        let row = row - pick(rng, &[0, 0, 0, 1, 8]) * rng.random_range(0..row / 16);
        // Each GPU's first seed is the longest call.
        let is_longest = seed.is_multiple_of(100);
        let row = if is_longest { MOST_KEYS } else { row };
        let job = if is_longest || rng.random_bool(0.8) { Job::HardIndexer } else { Job::Options };
        let keys = if let Job::Options = job { MOST_KEYS / 2 } else { 4 * MOST_KEYS };
        let segments = pick(rng, &[1, 1, 2, 3, 8, 20, 70, 300]).min(keys / row).max(1);
        let (any, serving) = (threshold(rng, 4096).max(1), Family::ALL.iter().filter(|one| one.is_serving()));
        Self {
            job,
            key: pick(rng, &["f32", "f32", "f32", "bf16", "bf16", "f16"]),
            shape: Shape { segments, row, k: pick(rng, &[512, 1024, 2048, 2048, any, any]) },
            multiprocessors: pick(rng, &[2, 8, 20, u32::MAX, u32::MAX]),
            forced: rng.random_bool(0.4).then(|| *pick(rng, &Vec::from_iter(serving))),
            mode: if rng.random_bool(0.2) { ServingMode::UnreliableSample } else { ServingMode::Default },
            ..Self::of_any_job(seed, rng)
        }
    }

    /// A call for the ascending form of the serving kernel. One in ten has the sizes of a server's.
    fn of_ascending(seed: u64) -> Self {
        let any = Self { is_ascending: true, ..Self::of_indexer(seed) };
        if seed.is_multiple_of(10) {
            return any;
        }
        let rng = &mut rng(seed << 1 | 3 << 62);
        let row = pick(rng, &[2048, 4096, 8192, 16_384, 20_000, 32_768, 40_000, 65_536, 140_000]);
        let segments = pick(rng, &[1, 1, 2, 3, 9]).min(1 + 70_000 / row);
        let serving = Vec::from_iter(Family::ALL.iter().copied().filter(|family| family.is_serving()));
        Self {
            job: pick(rng, &[Job::HardIndexer, Job::HardIndexer, Job::Indexer, Job::Options]),
            shape: Shape { segments, row, ..any.shape },
            multiprocessors: pick(rng, &[2, 4, 8, 20]),
            forced: rng.random_bool(0.8).then(|| pick(rng, &serving)),
            ..any
        }
    }

    /// A call for the fast path of the serving kernel. Most have a row that the registers do not hold.
    fn of_fast_path(seed: u64) -> Self {
        let rng = &mut rng(seed << 1 | 3 << 62 | 1);
        let any = Self::of_any_job(seed, rng);
        let size = pick(rng, &[T256, T256, T256, T256, T512, T512, T1024]);
        let in_registers = pick(rng, &[1, 1, 2, 2, 3, 5]) * FastPathParams::KEYS_PER_THREAD * size.threads();
        let beyond = 8 * log_uniform(rng, 1000);
        let row = in_registers as usize + if rng.random_bool(0.15) { 0 } else { beyond };
        let row = if rng.random_bool(0.15) { row / 8 } else { row };
        let (small, large) = (threshold(rng, 512).max(1), threshold(rng, 4096).clamp(1, 4096));
        Self {
            job: Job::FastIndexer,
            key: pick(rng, &["f32", "f32", "bf16", "f16"]),
            shape: Shape {
                segments: pick(rng, &[1, 1, 2, 3, 6]).min(1 + 30_000 / row),
                row: row + pick(rng, &[0, 0, 0, 1, 3, 6]),
                k: pick(rng, &[small, large, 512, 2048]),
            },
            multiprocessors: pick(rng, &[1, 2, 2, 4]),
            has_clusters: true,
            forced: Some(pick(
                rng,
                &[Family::Serving(size), Family::Serving(size), Family::ServingCluster(size)],
            )),
            by_magnitude: false,
            is_ascending: rng.random_bool(0.3),
            ..any
        }
    }

    /// A call for the prefill kernel. Few are of the longest rows, which take long to emulate.
    fn of_prefill(seed: u64) -> Self {
        let rng = &mut rng(seed << 1 | 7 << 61);
        let any = Self::of_any_job(seed, rng);
        let longest = if rng.random_bool(0.05) { 1 << 16 } else { 1 << 13 };
        let choices = [threshold(rng, longest), rng.random_range(1..=longest)];
        let row = pick(rng, &choices).clamp(1, 1 << 16);
        let choices = [threshold(rng, row), rng.random_range(0..=row), row / 4, row / 16];
        Self {
            job: Job::Prefill,
            key: pick(rng, &["f32", "f32", "bf16", "f16"]),
            shape: Shape {
                segments: pick(rng, &[1, 2, 3, 9]).min(1 + 8000 / row),
                row,
                k: pick(rng, &choices).clamp(1, 4096),
            },
            forced: Some(Family::Prefill(pick(rng, &PrefillBlockSize::ALL))),
            by_magnitude: false,
            ..any
        }
    }

    /// A call for the sorting network, with up to three blocks.
    fn of_network(seed: u64) -> Self {
        let rng = &mut rng(seed << 1 | 5 << 61);
        let any = Self::of_any_job(seed, rng);
        let choices = [threshold(rng, 256), rng.random_range(1..=256)];
        let row = pick(rng, &choices).clamp(1, 256);
        let choices = [threshold(rng, row), rng.random_range(1..=row), row, row + 1];
        let segments = 1 + log_uniform(rng, 5000 / row.next_power_of_two());
        Self {
            job: Job::Network,
            key: pick(rng, &["f32", "f32", "f32", "u32", "i32", "bf16", "f16", "u16", "i8"]),
            shape: Shape { segments, row, k: pick(rng, &choices).max(1) },
            forced: Some(Family::Network),
            ..any
        }
    }

    /// Rows that no block holds, so that kernels sample, attempt again, read again and form clusters.
    fn with_long_rows(self, rng: &mut ChaCha12Rng) -> Self {
        let row = pick(rng, &[16_385, 20_000, 32_768, 32_768, 40_000, 65_536, 131_072]);
        let row = row + pick(rng, &[0, 0, 1, 8]) * rng.random_range(0..1000);
        let serving = Family::ALL.iter().filter(|family| family.is_serving());
        let for_long_rows = Family::ALL.iter().skip_while(|&&family| family != Family::SampledCluster);
        let families: Vec<Family> =
            if rng.random_bool(0.6) { serving.copied().collect() } else { for_long_rows.copied().collect() };
        let (k, segments) = (threshold(rng, 4096).max(1), pick(rng, &[1, 1, 2, 3]).min(1 + 70_000 / row));
        Self {
            job: pick(rng, &[Job::Options, Job::Options, Job::Options, Job::Indexer, Job::Arguments]),
            shape: Shape { segments, row, k },
            multiprocessors: pick(rng, &[2, 4, 4, 8, 20]),
            forced: rng.random_bool(0.8).then(|| pick(rng, &families)),
            mode: pick(
                rng,
                &[
                    ServingMode::Default,
                    ServingMode::ForceStreaming,
                    ServingMode::UnreliableSample,
                    ServingMode::UnreliableSample,
                ],
            ),
            ..self
        }
    }

    fn of_any_job(seed: u64, rng: &mut ChaCha12Rng) -> Self {
        let multiprocessors = pick(rng, &[1, 2, 8, 20, 132, 132]);
        let budget = if rng.random_bool(0.03) { 1 << 16 } else { 1 << 14 };
        let row = if rng.random_bool(0.3) {
            budget / pick(rng, &[1, 2]) + rng.random_range(0..2)
        } else {
            threshold(rng, budget)
        };
        let of_device = multiprocessors as usize * pick(rng, &[1, 2, 4, 8, 32]) + rng.random_range(0..2);
        let segments = pick(rng, &[1, 1, 2, 3, 5, 9, of_device]).min(2 * budget / row.max(64)).max(1);
        let (small, any) = (threshold(rng, row.clamp(1, 4096)), threshold(rng, 8192));
        let k = pick(rng, &[small, small, small, small, any, row.saturating_sub(1), row, row + 1]);
        // A plain call, a single option, or most of them.
        let (share, unserved) = (pick(rng, &[1.0, 0.9, 0.5, 0.0, 0.0]), rng.random_bool(0.8));
        let is_left_out = |&(nth, _): &(usize, Part)| rng.random_bool(share) || unserved && nth < 2;
        let without = Part::ALL.into_iter().enumerate().filter(is_left_out).map(|(_, part)| part).collect();
        Self {
            seed,
            job: match rng.random_range(0..25) {
                0 => Job::Draw,
                1 => Job::Route,
                2 => Job::Merge,
                3..7 => Job::Arguments,
                7..13 => Job::Indexer,
                13 => Job::Sparse,
                _ => Job::Options,
            },
            key: pick(rng, &["f32", "f32", "f32", "u32", "i32", "bf16", "f16", "u16", "i8", "f64"]),
            shape: Shape { segments, row, k },
            without,
            multiprocessors,
            has_clusters: rng.random_bool(0.9),
            mode: ServingMode::Default,
            forced: rng.random_bool(0.3).then(|| pick(rng, Family::ALL)),
            divides: seed % 5 < 3,
            has_counters: seed % 7 < 5,
            by_magnitude: seed % 11 > 8,
            is_ascending: false,
        }
    }

    /// Those with one thing less, the largest steps first.
    fn simpler(&self) -> impl Iterator<Item = Self> + use<> {
        let Shape { segments, row, k } = self.shape;
        let less = |number: usize| {
            (1..usize::BITS)
                .map(move |shift| number >> shift)
                .take_while(|&step| step > 0)
                .take(5)
                .map(move |step| number - step)
        };
        let shapes = less(segments).map(|segments| Shape { segments, row, k });
        let shapes = shapes.chain(less(row).map(|row| Shape { segments, row, k: k.min(row + 1) }));
        let shapes = shapes.chain(less(k).map(|k| Shape { segments, row, k }));
        let parts = Part::ALL.into_iter().filter(|part| !self.without.contains(part));
        let all = shapes
            .map(|shape| Self { shape, ..self.clone() })
            .chain(parts.map(|part| Self { without: [&self.without[..], &[part]].concat(), ..self.clone() }))
            .chain(self.by_magnitude.then(|| Self { by_magnitude: false, ..self.clone() }))
            .chain(self.forced.map(|_| Self { forced: None, ..self.clone() }));
        Vec::from_iter(all).into_iter()
    }

    fn run(&self, device: &Device, counters: &Counters) {
        let gpu = device
            .runner
            .gpu()
            .clone()
            .with_max_multiprocessors(self.multiprocessors)
            .unwrap()
            .with_variant(self.mode);
        // SAFETY: all cases run on the device's one stream.
        let gpu = if self.has_counters { unsafe { gpu.with_counters(counters) }.unwrap() } else { gpu };
        let gpu = if self.has_clusters { gpu } else { gpu.with_max_compute_capability(8, 0) };
        let gpu = self.forced.into_iter().fold(gpu, Gpu::with_variant);
        let gpu = self
            .forced
            .filter(|_| self.divides)
            .and_then(divided_if_any)
            .into_iter()
            .fold(gpu, Gpu::with_variant);
        let Shape { segments, row, k } = self.shape;
        match (self.job, self.key) {
            // The CPU engine does not stand in for these. `fuzz::on_` has them on the emulated driver.
            (Job::Draw | Job::Route | Job::Merge | Job::Sparse, _) if is_rehearsal() => {}
            (Job::Draw, _) => {
                // Short rows share warps, so they come in greater numbers.
                let (most_rows, length) = (if row <= 300 { 150 } else { 9 }, row.clamp(1, 1 << 15));
                let shape = (segments.min(most_rows), length, k.min(row).min(length));
                jobs::draw(&gpu, self.seed, shape);
                if length <= 8192 {
                    jobs::filter(&gpu, self.seed, shape);
                }
            }
            (Job::Route, _) => jobs::route(&gpu, self.seed),
            (Job::Merge, _) => jobs::merge_parts(&gpu, self.seed, row.min(2000), k.clamp(1, 300)),
            (_, "f32") => self.select::<f32>(gpu),
            (_, "u32") => self.select::<u32>(gpu),
            (_, "i32") => self.select::<i32>(gpu),
            (_, "bf16") => self.select::<bf16>(gpu),
            (_, "f16") => self.select::<f16>(gpu),
            (_, "u16") => self.select::<u16>(gpu),
            (_, "i8") => self.select::<i8>(gpu),
            _ => self.select::<f64>(gpu),
        }
    }

    fn select<K: TestKey + DeviceRepr>(&self, gpu: Gpu) {
        let run_case = |mut case: Case<K>| {
            case.request.options.by_magnitude = self.by_magnitude;
            if self.is_ascending {
                case.request.requirement.order = Some(Order::SortedByIndex);
            }
            run_case(&gpu, &case);
        };
        if let Job::Sparse = self.job {
            sparse::jobs::<K>(&gpu, self.seed, self.shape);
        } else if let Job::Prefill = self.job {
            let kernel = run_anywhere(&gpu, &Case::<K>::of_prefill(self.seed, self.shape));
            assert!(kernel.starts_with("prefill") || self.forced.is_none(), "{kernel} has served");
        } else if let Job::Network = self.job {
            let kernel = run_anywhere(&gpu, &known_rows::<K>(self.seed, self.shape));
            assert!(kernel.starts_with("network") || self.forced.is_none(), "{kernel} has served");
        } else if let Job::Arguments = self.job {
            let mut case = case::<K>(self.seed, self.shape.row);
            // If only the type of the lengths gives the pitch, a GPU refuses rows that begin behind the keys.
            // It cannot see that they are empty.
            if let Form::Rows { count, size, pitch: None } = &case.request.form
                && let Number::Deferred(.., Bound::None) | Number::Sequence(.., Bound::None) = size
            {
                case.keys.resize(case.keys.len().max(count.saturating_sub(1) * size.upper()), K::default());
            }
            run(&GpuRunner::on(gpu.clone()), &with_mapped_indices(case.request, case.keys.len()), &case.keys);
        } else if let Job::Indexer = self.job {
            // Mostly whole vectors.
            let row = self.shape.row.max(1).next_multiple_of(if self.seed.is_multiple_of(7) { 1 } else { 8 });
            run_case(Case::of_indexer(self.seed, Shape { row, ..self.shape }));
        } else if let Job::HardIndexer = self.job {
            run_case(Case::of_hard_indexer(self.seed, self.shape, MOST_KEYS));
        } else if let Job::FastIndexer = self.job {
            let case = if self.seed % 3 == 1 {
                Case::<K>::of_indexer(self.seed, self.shape)
            } else {
                Case::<K>::of_hard_indexer(self.seed, self.shape, MOST_KEYS)
            };
            let mut case =
                if self.seed % 5 < 2 { case.into_prefill(self.shape) } else { case }.with_any_fast_form();
            if self.is_ascending && case.request.written != Written::Keys {
                case.request.requirement.order = Some(Order::SortedByIndex);
            }
            run_anywhere(&gpu, &case);
        } else {
            let mut case = Case::<K>::of_shape(self.seed, self.shape);
            case.request.remove(&self.without);
            run_case(case);
        }
    }
}
