//! Runs the shipped PTX under adverse conditions on the emulated driver: with each of its barriers removed in
//! turn, and on keys that change while a kernel runs.

use super::device::Device;
use super::eligible::run_case;
use super::harness::{Tests, quietly};
use super::{
    column_kernel, columns, every_kernel, grid_options, jobs, kernels, mutated, network, partition, sharded,
    sparse,
};
use cluster_topk::Gpu;
use cluster_topk::cudarc::driver::{CudaSlice, DevicePtr};
use cluster_topk_abi::plan::{Family, ServingBlockSize};
use cluster_topk_tests::generators::{Distribution, keys, rng, some};
use cluster_topk_tests::key::TestKey;
use half::bf16;
use std::collections::BTreeMap;
use std::ops::Range;
use std::{env, fs};

const CHANGING: &str = "CLUSTER_TOPK_KEYS_CHANGE";
/// For each [mutated](mutated) kernel: how many of its barriers, fences and scopes cannot be missed, of how
/// many that the calls reach.
const MUTATIONS: &str = include_str!("../../mutations.txt");

/// Whether a kernel is to be tested. `CLUSTER_TOPK_KERNELS` may list how the names of those begin.
fn is_chosen(kernel: &str) -> bool {
    let chosen = env::var("CLUSTER_TOPK_KERNELS").unwrap_or_default();
    chosen.is_empty() || chosen.split_whitespace().any(|begin| kernel.starts_with(begin))
}

/// The kernels that lose their barriers.
fn mutated_kernels() -> Vec<&'static str> {
    mutated::instances(MUTATIONS).into_iter().filter(|kernel| is_chosen(kernel)).collect()
}

pub(crate) fn add(tests: &mut Tests) {
    let file = concat!(env!("CARGO_TARGET_TMPDIR"), "/mutations.csv");
    let mutated = mutated_kernels().join("\n");
    let settings = [("EMULATED_MUTATIONS", file), ("EMULATED_MUTATED", &*mutated.leak())];
    tests.add_on_emulated("hostile::barriers_are_needed", &settings, || barriers(file)).long();
    tests.add_on_emulated("hostile::keys_change", &[(CHANGING, "1")], keys_change).long();
    tests.add_on_emulated("hostile::keys_change_in_each_family", &[(CHANGING, "1")], || {
        select::<f32>(Device::get().unwrap().runner.gpu(), 0..1);
    });
    tests.add_on_emulated("hostile::keys_change_in_columns", &[(CHANGING, "1")], || {
        column_kernel::random_cases(Device::get().unwrap().runner.gpu(), 0..4);
    });
    tests
        .add_on_emulated("hostile::logits_change_in_whole_rows", &[(CHANGING, "1")], || {
            jobs::reach_every_step(Device::get().unwrap().runner.gpu());
        })
        .long();
    tests
        .add_on_emulated("hostile::logits_change_in_short_rows", &[(CHANGING, "1")], || {
            jobs::reach_every_team(Device::get().unwrap().runner.gpu());
        })
        .long();
    tests
        .add_on_emulated("hostile::logits_change_under_ids_and_a_log_softmax", &[(CHANGING, "1")], || {
            let gpu = Device::get().unwrap().runner.gpu();
            jobs::reach_every_kernel_with_ids(gpu);
            jobs::log_softmax_of_long_rows(gpu);
        })
        .long();
}

fn select<K: TestKey>(gpu: &Gpu, seeds: Range<u64>) {
    for call in kernels::calls::<K>(gpu).into_iter().filter(|call| is_chosen(call.entry)) {
        seeds.clone().for_each(|seed| _ = run_case(&call.gpu, &call.case::<K>(seed)));
    }
}

/// The router, the draw, the filter and a merge.
fn jobs(gpu: &Gpu, seed: u64) {
    let shapes = [(2, 300, 50), (1, 4200, 4096), (2, 4097, 4097)];
    let all: [&dyn Fn(); 4] = [
        &|| jobs::draw(gpu, seed, shapes[seed as usize / 2 % 3]),
        &|| jobs::filter(gpu, seed, (1, 4200, [50, 4200][seed as usize / 3 % 2])),
        &|| jobs::route(gpu, seed),
        &|| jobs::merge_parts(gpu, seed, 300, 140),
    ];
    for job in all {
        let result = quietly(job);
        gpu.stream().synchronize().expect("no kernel faults");
        assert!(are_changing() || result.is_ok(), "{result:?}");
    }
}

/// `BLESS=1` writes the counts to [`MUTATIONS`].
fn barriers(file: &str) {
    fs::write(file, "").unwrap();
    let (device, mutated) = (Device::get().unwrap(), mutated_kernels());
    let gpu = device.runner.gpu();
    for call in kernels::calls::<f32>(gpu) {
        if mutated.contains(&call.entry) {
            (0..12).for_each(|seed| _ = run_case(&call.gpu, &call.case::<f32>(seed)));
        }
    }
    if mutated.iter().any(|kernel| kernel.starts_with("draw")) {
        jobs::reach_every_step(gpu);
        jobs::reach_every_team(gpu);
        jobs::reach_every_kernel_with_ids(gpu);
        jobs::log_softmax_of_long_rows(gpu);
    }
    if is_chosen("sampled_cooperative_32") {
        partition::much_of_a_row::<f32>(gpu, 2..3);
    }
    if is_chosen("sampled_cooperative_options_32") {
        grid_options::with_items::<f32>(gpu, 0..4);
    }
    if is_chosen("columns_32_k4") {
        column_kernel::random_cases(gpu, 0..1);
        column_kernel::every_list_length::<f32>(&device.runner);
    }
    columns::in_one_launch(gpu);
    // The selections within these jobs would otherwise add to the counts of whichever kernel is planned.
    let gpu = &gpu
        .clone()
        .with_variant(kernels::named("warp"))
        .with_variant(Family::Serving(ServingBlockSize::T256));
    (0..12).for_each(|seed| jobs(gpu, seed));
    jobs::merge_several_spans(gpu);
    sparse::of_two_tiles(gpu);
    sparse::under_a_long_mask(gpu);
    network::lowest_bits(device);
    columns::of_shape(gpu, 0, [2, 1030, 131]);
    every_kernel::kth_of_a_long_segment(device);
    sharded::keys_and_indices::<f32>(&[900, 1200], 1, 640);
    let (rows, mut kernels) = (super::work::records(file), BTreeMap::<_, BTreeMap<_, bool>>::new());
    for row in &rows {
        let [kernel, line, _, noticed] = Vec::from_iter(row)[..] else { panic!("{row:?}") };
        *kernels.entry(kernel).or_default().entry(line).or_default() |= noticed == "true";
    }
    let unreached = Vec::from_iter(mutated.iter().filter(|&kernel| !kernels.contains_key(kernel)));
    assert!(unreached.is_empty(), "add calls that reach the barriers of {unreached:?}");
    let count = |(kernel, lines): (&&str, &BTreeMap<_, bool>)| {
        format!("{kernel} {} of {}\n", lines.values().filter(|&&noticed| noticed).count(), lines.len())
    };
    let unchanged = MUTATIONS.lines().filter(|line| !is_chosen(line)).map(|line| format!("{line}\n"));
    let mut lines = Vec::from_iter(kernels.iter().map(count).chain(unchanged));
    lines.sort();
    let found = lines.concat();
    if env::var_os("BLESS").is_some() {
        return fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/mutations.txt"), &found).unwrap();
    }
    assert!(found == MUTATIONS, "{file} has the lines of the PTX:\n{found}");
}

/// No answer is right then. But each kernel must end, stay within its buffers, and write only to the output
/// rows. The first seed of `f32` has a short test of its own.
fn keys_change() {
    let gpu = Device::get().unwrap().runner.gpu();
    if is_chosen("sampled_cooperative_32") {
        partition::much_of_a_row::<f32>(gpu, 0..9);
        partition::much_of_a_row::<bf16>(gpu, 22..25);
    }
    if is_chosen("sampled_cooperative_options_32") {
        grid_options::with_items::<f32>(gpu, 0..7);
    }
    select::<f32>(gpu, 1..some(24));
    select::<bf16>(gpu, 6..6 + some(12));
    select::<u8>(gpu, 9..9 + some(8));
    select::<f64>(gpu, 11..11 + some(8));
    (0..some(48)).for_each(|seed| jobs(gpu, seed));
    columns::in_one_launch(gpu);
}

/// Returns whether this process runs a test in which the keys change. Such a test cannot compare results with
/// the oracle.
pub(crate) fn are_changing() -> bool {
    env::var_os(CHANGING).is_some()
}

/// Returns `buffer`. If [`are_changing`] is true, its [keys change](change_keys) from now on.
pub(crate) fn changing<K>(buffer: CudaSlice<K>) -> CudaSlice<K> {
    if are_changing() {
        change_keys(&buffer, size_of::<K>());
    }
    buffer
}

/// Makes the keys in `buffer`, which have `width` bytes each, change from now on. There are three other
/// versions: all keys replaced, one key in ten replaced, and copies of the first key.
pub(crate) fn change_keys<T>(buffer: &CudaSlice<T>, width: usize) {
    // SAFETY: keys are plain numbers.
    let bytes = unsafe { buffer.transmute::<u8>(buffer.num_bytes()) }.unwrap();
    let own = buffer.stream().clone_dtoh(&bytes).unwrap();
    let rng = &mut rng(own.iter().map(|&byte| u64::from(byte)).sum());
    let distribution = Distribution::random(rng);
    let other: Vec<u8> =
        bytemuck::cast_slice(&keys::<u64>(rng, distribution, own.len() / 8 + 1))[..own.len()].to_vec();
    let mixed = (0..own.len()).map(|at| if at / width % 10 == 3 { other[at] } else { own[at] }).collect();
    let tied = own[..width].repeat(own.len() / width);
    change(buffer, &[other, mixed, tied]);
}

/// Makes the emulated driver switch `buffer` between its current contents and each of `others` while kernels
/// read it.
pub(crate) fn change<K>(buffer: &CudaSlice<K>, others: &[Vec<u8>]) {
    let stream = buffer.stream();
    let others = Vec::from_iter(others.iter().map(|bytes| stream.clone_htod(bytes).unwrap()));
    let addresses = Vec::from_iter(others.iter().map(|other| other.device_ptr(stream).0));
    // SAFETY: the driver is loaded already.
    let driver = unsafe { libloading::Library::new("libcuda.so") }.unwrap();
    // SAFETY: the emulated driver defines it so.
    let change =
        unsafe { driver.get::<unsafe extern "C" fn(u64, *const u64, usize) -> u32>(b"emulatedChange") }
            .unwrap();
    // SAFETY: there are so many addresses.
    assert_eq!(unsafe { change(buffer.device_ptr(stream).0, addresses.as_ptr(), addresses.len()) }, 0);
}
