//! Tests which device code the library passes to the driver: a cubin, or PTX as the fallback.

use super::device::Device;
use super::harness::{Skip, Tests};
use cluster_topk::cudarc::driver::CudaContext;
use cluster_topk::env::BestAvailable;
use cluster_topk::env::ForceCluster;
use cluster_topk::gpu::ClusterCaps;
use cluster_topk::plan::{EnginePlan, Fallback, KernelCode};
use cluster_topk::prelude::*;
use cluster_topk::{Error, Gpu};
use cluster_topk_abi::plan::Family;
use cluster_topk_tests::runner::gpu::expect_gpu_plan;
use emulated_driver::GPUS;
use std::assert_matches;
use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

const LOADS: (&str, &str) = ("EMULATED_LOADS_CUBINS", "1");
const FORCED: (&str, &str) = ("CUDA_FORCE_PTX_JIT", "1");
/// How the emulated driver records PTX for GPUs without clusters, and for those with.
const AMPERE: &str = "PTX for sm_80";
const HOPPER: &str = "PTX for sm_90 that waits";
/// The kernel of [`select`].
const KERNEL: &str = "network_32";

pub(crate) fn add(tests: &mut Tests) {
    for (name, gpu) in GPUS {
        let test = move || offered_to(gpu.capability);
        tests.add_on_emulated(&format!("images::of_{name}"), &[("EMULATED_GPU", name), LOADS], test);
    }
    for name in ["A100", "H200"] {
        let settings = [
            ("EMULATED_GPU", name),
            LOADS,
            ("EMULATED_DRIVER_VERSION", "12000"),
            ("EMULATED_JIT_FAILS", ".version"),
        ];
        tests.add_on_emulated(
            &format!("images::every_kernel_of_{name}_has_a_cubin"),
            &settings,
            every_kernel_has_a_cubin,
        );
    }
    add_fallbacks(tests);
    add_errors(tests);
    tests
        .add_skippable("images::a_gpu_runs_its_cubins", |device| {
            let gpu = device.runner.gpu();
            let is_forced = env::var_os(FORCED.0).is_some();
            let capability = gpu.compute_capability();
            if is_forced || ![(8, 0), (8, 6), (8, 9), (9, 0)].contains(&(capability.major, capability.minor))
            {
                return Err(Skip("this machine gets PTX, unless the build has further cubins".into()));
            }
            assert_matches!(select(gpu).0, Ok(KernelCode::Cubin { .. }), "{}", gpu.kernel_code());
            Ok(())
        })
        .needs_a_gpu("the emulated driver runs no machine code");
    tests.add("small::a_group_by_the_fallback", a_group_by_the_fallback);
}

fn add_fallbacks(tests: &mut Tests) {
    let mut add = |name: &str, settings: &[_], fallback, images: &'static [&str]| {
        tests.add_on_emulated(&format!("images::ptx_{name}"), settings, move || falls_back(fallback, images));
    };
    let (capability, driver) =
        (|value| ("EMULATED_CAPABILITY", value), |value| ("EMULATED_DRIVER_VERSION", value));
    add("for_a_tegra", &[LOADS, capability("87")], Fallback::NoCubin, &[AMPERE, AMPERE]);
    add("for_a_future_gpu", &[LOADS, capability("130")], Fallback::NoCubin, &[HOPPER, HOPPER]);
    add("for_cuda_11", &[LOADS, capability("80"), driver("11080")], Fallback::OldDriver, &[AMPERE, AMPERE]);
    // Only the wheels of a release have the cubins that such a driver cannot load.
    let has_cubins = option_env!("CLUSTER_TOPK_CUBINS").is_some();
    let of_blackwell = if has_cubins { Fallback::OldDriver } else { Fallback::NoCubin };
    let before_580 = [LOADS, capability("100"), driver("12090")];
    add("for_blackwell_with_cuda_12", &before_580, of_blackwell, &[HOPPER, HOPPER]);
    add("if_forced", &[LOADS, FORCED], Fallback::Forced, &[HOPPER, HOPPER]);
    add(
        "if_forced_by_the_older_name",
        &[LOADS, ("CUDA_FORCE_JIT", "1")],
        Fallback::Forced,
        &[HOPPER, HOPPER],
    );
    add("if_forced_with_cuda_12_5", &[LOADS, FORCED, driver("12050")], Fallback::Forced, &[HOPPER, HOPPER]);
    add(
        "if_forced_on_ampere_with_cuda_12_4",
        &[FORCED, capability("86"), driver("12040")],
        Fallback::Forced,
        &[AMPERE, AMPERE],
    );
    add("if_all_cubins_are_refused", &[], Fallback::Refused, &["cubin for sm_90", HOPPER, HOPPER]);
    let one = [LOADS, ("EMULATED_CUBIN_FAILS", KERNEL)];
    add("if_one_cubin_is_refused", &one, Fallback::Refused, &["cubin for sm_90", "cubin for sm_90", HOPPER]);
}

fn add_errors(tests: &mut Tests) {
    let old = ("EMULATED_DRIVER_VERSION", "12040");
    tests.add_on_emulated("images::no_ptx_for_a_faulty_compiler_if_forced", &[old, LOADS, FORCED], || {
        no_engine(Fallback::Forced, &[], "unset that variable, or install driver 555 or newer");
    });
    tests.add_on_emulated("images::no_ptx_for_a_faulty_compiler_if_all_cubins_are_refused", &[old], || {
        no_engine(Fallback::Refused, &["cubin for sm_90"], "refused the cubin: install driver 555 or newer");
    });
    let one = [old, LOADS, ("EMULATED_CUBIN_FAILS", KERNEL)];
    tests.add_on_emulated("images::no_ptx_for_a_faulty_compiler_if_one_cubin_is_refused", &one, no_call);
}

/// The images that the driver has been offered since this was made.
struct Images {
    file: PathBuf,
    _folder: tempfile::TempDir,
}

impl Images {
    fn recorded() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("images");
        // SAFETY: the test has a process of its own, in which no other thread reads the environment now.
        unsafe { env::set_var("EMULATED_IMAGES", &file) };
        Self { file, _folder: folder }
    }

    #[track_caller]
    fn are(&self, expected: &[&str]) {
        assert_eq!(Vec::from_iter(fs::read_to_string(&self.file).unwrap_or_default().lines()), expected);
    }
}

/// Loads the kernel of a call, and runs it unless it is machine code. Gives what the plan then says of the
/// code, and what the output holds.
fn select(gpu: &Gpu) -> (Result<KernelCode, Error>, Vec<u32>) {
    let (stream, env) = (gpu.stream(), Env::gpu(gpu.clone().with_variant(Family::Network)));
    let keys = stream.clone_htod(&[3u32, 9, 4]).unwrap();
    let mut best = stream.clone_htod(&[77u32]).unwrap();
    let request = max_keys(&keys, 1, &mut best);
    let is_loaded = request.prepare(&env).is_ok();
    let plan = request.plan(&env).unwrap();
    let code = expect_gpu_plan(&plan).code;
    assert_eq!(expect_gpu_plan(&plan).kernel, KERNEL);
    assert!(plan.to_string().contains(&format!("\ncode      {code}\n")), "{plan}");
    let ran = if is_loaded && matches!(code, KernelCode::Cubin { .. }) { Ok(()) } else { request.run(&env) };
    (ran.map(|()| code), stream.clone_dtoh(&best).unwrap())
}

fn offered_to(capability: u32) {
    let arch = match capability {
        80 | 86 | 89 => "sm_80",
        90 => "sm_90",
        // Only the wheels of a release have these.
        _ if option_env!("CLUSTER_TOPK_CUBINS").is_none() => {
            return falls_back(Fallback::NoCubin, &[HOPPER, HOPPER]);
        }
        100 => "sm_100",
        _ => "sm_120",
    };
    let images = Images::recorded();
    let gpu = Gpu::new(0).unwrap();
    assert_eq!(gpu.kernel_code(), KernelCode::Cubin { arch });
    assert_eq!(select(&gpu).0, Ok(KernelCode::Cubin { arch }));
    // A dependent launch takes the same kernel.
    assert_eq!(select(&gpu.with_dependent_launches()).0, Ok(KernelCode::Cubin { arch }));
    // The empty kernel, and that of the call.
    images.are(&[format!("cubin for {arch}").as_str(); 2]);
}

/// With the oldest driver that loads cubins, and without a compiler.
fn every_kernel_has_a_cubin() {
    fn of<K: cluster_topk::Key + cluster_topk::cudarc::driver::DeviceRepr + Default>(gpu: &Gpu) {
        gpu.prepare_all::<K>().unwrap();
        if gpu.compute_capability().cluster_capable() {
            let portable = gpu.clone().with_cluster_caps(ClusterCaps::PORTABLE).unwrap();
            let env =
                Env::gpu(portable).require((NotGuaranteed, Unspecified, Unsorted)).backend(ForceCluster);
            let keys = gpu.stream().clone_htod(&vec![K::default(); 20_000]).unwrap();
            let mut best = gpu.stream().alloc_zeros::<u32>(1).unwrap();
            let request = max_indices(&keys, 1, &mut best);
            assert!(expect_gpu_plan(&request.plan(&env).unwrap()).kernel.ends_with("_portable"));
            request.prepare(&env).unwrap();
        }
    }
    let gpu = Gpu::new(0).unwrap();
    of::<u8>(&gpu);
    of::<u16>(&gpu);
    of::<u32>(&gpu);
    of::<u64>(&gpu);
}

fn falls_back(fallback: Fallback, expected: &[&str]) {
    let images = Images::recorded();
    let gpu = Gpu::new(0).unwrap();
    assert_eq!(select(&gpu), (Ok(KernelCode::Ptx(fallback)), vec![9]));
    assert_eq!(select(&gpu.with_dependent_launches()), (Ok(KernelCode::Ptx(fallback)), vec![9]));
    images.are(expected);
}

fn on_the_cpu() {
    let network = Gpu::new(0).map(|gpu| gpu.with_variant(Family::Network));
    let (env, mut best) = (Env::new(BestAvailable::with(network)), [0u32]);
    let request = max_keys(&[3, 9, 4], 1, &mut best);
    let plan = request.plan(&env).unwrap();
    assert_matches!(plan.engine, EnginePlan::Cpu(_), "{plan}");
    assert!(plan.reason.contains("wrongly"), "{plan}");
    request.run(&env).unwrap();
    assert_eq!(best, [9]);
}

fn no_engine(fallback: Fallback, expected: &[&str], remedy: &str) {
    let images = Images::recorded();
    let error = Gpu::new(0).unwrap_err();
    images.are(expected);
    assert_eq!(error, Error::FaultyCompiler { found: 12_040, fallback });
    assert!(error.to_string().contains("CUDA 12.4") && error.to_string().ends_with(remedy), "{error}");
    assert_eq!(Gpu::on(CudaContext::new(0).unwrap().new_stream().unwrap()).err(), Some(error));
    on_the_cpu();
}

fn no_call() {
    let images = Images::recorded();
    let gpu = Gpu::new(0).unwrap();
    let refused = Error::FaultyCompiler { found: 12_040, fallback: Fallback::Refused };
    assert_eq!(select(&gpu), (Err(refused), vec![77]));
    images.are(&["cubin for sm_90"; 2]);
    on_the_cpu();
}

/// Runs some tests in a process in which the driver compiles their kernels.
fn a_group_by_the_fallback(_: &'static Device) {
    const GROUP: [&str; 3] =
        ["sanitized::the_worked_example", "sanitized::dependent_launches", "routing::few_tokens"];
    let mut tests = Command::new(env::current_exe().unwrap());
    // One of the group captures the stream that another one waits for, so the program must not grant threads.
    tests.args(["--require-gpu", "--test-threads=3", "--exact"]).args(GROUP);
    tests.envs([FORCED, ("CLUSTER_TOPK_LOG_KERNELS", "1")]);
    let output = tests.output().unwrap();
    let [said, log] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success() && said.contains(" 0 failed"), "{said}{log}");
    let loaded = Vec::from_iter(log.lines().filter(|line| line.contains("cluster-topk: loading")));
    let by_fallback = KernelCode::Ptx(Fallback::Forced).to_string();
    assert!(loaded.len() >= 2 && loaded.iter().all(|line| line.ends_with(&by_fallback)), "{log}");
}
