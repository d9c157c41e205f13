//! Tests the GPU benchmark on the emulated CUDA driver. This covers everything except the timing itself.
#![cfg(unix)]

use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::plan::{DeviceLimits, Planner, Problem};
use cluster_topk_abi::selector::BackendOverride::Automatic;
use cluster_topk_benches::fit::Case;
use cluster_topk_benches::results;
use emulated_driver::place;
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// What the benchmark prints with `--check` on a GPU with 8 SMs.
fn benchmark(arguments: &[&str]) -> String {
    benchmark_on(("EMULATED_MULTIPROCESSORS", "8"), &[&["--check"], arguments].concat())
}

/// What it prints if that variable sets up the emulated driver.
fn benchmark_on((variable, value): (&str, &str), arguments: &[&str]) -> String {
    static FOLDER: LazyLock<PathBuf> = LazyLock::new(|| {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("driver-of-benches");
        place(&folder).unwrap();
        folder
    });
    let mut command = Command::new(env!("CARGO_BIN_EXE_gpu"));
    command.env("LD_LIBRARY_PATH", &*FOLDER).env(variable, value);
    let output = command.args(arguments).output().unwrap();
    let text = String::from_utf8_lossy_owned(output.stdout);
    assert!(output.status.success(), "{text}\n{}", String::from_utf8_lossy(&output.stderr));
    text
}

/// The words of each line of the stage clock: the kernel, the stage, its cycles, and so on.
fn stages(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines()
        .filter_map(|line| line.strip_prefix("# stage "))
        .map(|line| line.split_whitespace().collect())
}

#[test]
fn the_gpu_benchmark_checks_its_results() {
    let text = benchmark(&["--contract", "nondet", "--contract", "smaller-stable", "f32,3,500,7"]);
    for name in ["nondet", "smaller-stable"] {
        assert!(text.contains(&format!("# checked ours-pairs-{name} f32,3,500,7")), "{text}");
    }
    let text = benchmark(&["--lengths", "mixed", "--outputs", "index", "bf16,12,300,7"]);
    assert!(text.contains("# checked ours-index-nondet bf16,12,300,7"), "{text}");
    let text = benchmark(&["--inner", "3", "f16,6,50,7"]);
    assert!(text.contains("# checked ours-pairs-nondet-i3 f16,6,50,7"), "{text}");
}

#[test]
fn every_job_is_checked() {
    let text = benchmark(&Vec::from_iter(
        "--job sample --job route --job route-softmax --job merge --job accumulate bf16,3,256,8".split(' '),
    ));
    for job in ["sample", "route", "route-softmax", "merge", "accumulate"] {
        assert!(text.contains(&format!("# checked ours-{job} bf16,3,256,8")), "{text}");
    }
}

#[test]
fn the_jobs_of_logits_are_checked_on_peaked_ones() {
    let arguments = "--job sample --job sample-unfiltered --job sample-joint --job filter \
        --job sample-scored --job sample-ids --job sample-ks --job log-softmax-topk --distribution peaked \
         f32,2,300,8 f32,2,300,300";
    let text = benchmark(&Vec::from_iter(arguments.split(' ')));
    for job in [
        "sample",
        "sample-unfiltered",
        "sample-joint",
        "filter",
        "sample-scored",
        "sample-ids",
        "sample-ks",
        "log-softmax-topk",
    ] {
        for k in [8, 300] {
            assert!(text.contains(&format!("# checked ours-{job} f32,2,300,{k}\n")), "{text}");
        }
    }
}

/// With more keys than rows, and with fewer.
#[test]
fn prefills_are_checked_with_causal_and_packed_lengths() {
    let arguments = "--lengths causal --lengths packed --outputs index --options fill+by-index+starts \
                     --options pages+fill+by-index+starts+row-map f32,9,600,20 f32,40,32,4";
    let text = benchmark(&Vec::from_iter(arguments.split(' ')));
    assert_eq!(text.matches("# checked").count(), 8, "{text}");
}

#[test]
fn packed_lengths_need_starts() {
    let output = Command::new(env!("CARGO_BIN_EXE_gpu")).args(["--lengths", "packed"]).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("needs the option `starts`"), "{output:?}");
}

#[test]
fn all_variants_are_those_of_the_serving_kernel_and_others() {
    let checked = |which: &str| {
        let arguments = format!("{which} --lengths causal --outputs index --options fill+starts f32,2,200,9");
        let text = benchmark(&Vec::from_iter(arguments.split(' ')));
        BTreeSet::from_iter(text.lines().filter(|line| line.starts_with("# checked")).map(String::from))
    };
    let (serving, all) = (checked("--serving-variants"), checked("--all-variants"));
    assert!(serving.len() > 1 && all.is_superset(&serving), "{serving:?}\n{all:?}");
    assert!(all.difference(&serving).any(|line| line.contains("-warp+")), "{all:?}");
}

/// The unforced call runs on the column kernel, whose time must not be recorded under a variant's name.
#[test]
fn variants_are_forced_for_calls_of_the_column_kernel() {
    for (arguments, unforced_launches) in [("--all-variants", 1), ("--fit /dev/null --fit-only plain", 0)] {
        // The column kernel needs 60 such rows per SM.
        let arguments = Vec::from_iter(arguments.split(' ').chain(["--check", "f64,60,20,2"]));
        let text = benchmark_on(("EMULATED_MULTIPROCESSORS", "1"), &arguments);
        assert_eq!(text.matches("columns_64_k2").count(), unforced_launches, "{text}");
        assert!(text.contains("# checked ours-pairs-nondet-warp f64,60,20,2"), "{text}");
    }
}

/// `--warm` plans the calls and loads their kernels, and runs none.
#[test]
fn the_column_set_has_inner_sizes_and_a_mask() {
    let text = benchmark_on(("EMULATED_GPU", "H200"), &["--set", "columns", "--warm", "1/1"]);
    assert_eq!(text.matches("# loaded").count(), 10, "{text}");
    for call in ["-i8192 f32,1458176,32,8", " f64,1048576,32,3", "+mask f32,765565,23,1"] {
        assert!(text.contains(&format!("# loaded ours-pairs-nondet{call}\n")), "{text}");
    }
    let output = Command::new(env!("CARGO_BIN_EXE_gpu")).args(["--set=columns", "--fit=/dev/null"]).output();
    assert!(String::from_utf8_lossy(&output.unwrap().stderr).contains("cannot be combined"));
}

/// Rows shorter than `k` are filled, and uniform bits hold NaNs.
#[test]
fn every_option_is_checked_alone_and_with_the_others() {
    let arguments = "--options each --lengths mixed --distribution uniform-bits f16,5,150,12";
    let text = benchmark(&Vec::from_iter(arguments.split(' ')));
    assert_eq!(text.matches("# checked").count(), 12, "{text}");
    let arguments = "--options all --options first+last+mask --outputs index --contract larger-stable \
                     --distribution few-distinct f32,2,200,9";
    let text = benchmark(&Vec::from_iter(arguments.split(' ')));
    for options in ["all", "mask+first+last"] {
        assert!(text.contains(&format!("# checked ours-index-larger-stable+{options} ")), "{text}");
    }
}

/// Kernels with the clock give the right result, too. On the emulated driver a cycle is an instruction.
#[test]
fn the_stage_clock_counts_the_stages_of_each_block() {
    // The cycles of a stage, and how often blocks come to it in a call.
    let stage = |text: &str, name: &str| -> (u32, f64) {
        let words = stages(text).find(|words| words[1] == name);
        let words = words.unwrap_or_else(|| panic!("no stage {name}:\n{text}"));
        (words[2].parse().unwrap(), words[4].parse().unwrap())
    };
    let of = |shape| {
        let text = benchmark(&["--stage-clock", "--backend", "grid", "--read-once-max-k", "0", shape]);
        assert!(text.contains(&format!("-clocked {shape}")), "{text}");
        text
    };
    let (short, long) = (of("f32,1,100000,10"), of("f32,1,400000,10"));
    // All blocks filter, and one selects.
    assert_eq!(["start", "filter", "select"].map(|name| stage(&long, name).1), [8.0, 8.0, 1.0], "{long}");
    // Only the filter reads all keys.
    assert!(stage(&long, "filter").0 > 2 * stage(&short, "filter").0, "{short}\n{long}");
    assert_eq!(stage(&long, "start").0, stage(&short, "start").0, "{short}\n{long}");
}

/// If a call may select any of the ties, all threads of a block list a few. So the first thread takes no
/// longer than it does for normal keys. Only a bound from a sample takes longer to refine, since it must
/// tell equal keys apart by their indices.
#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn equal_keys_do_not_delay_the_first_thread() {
    let runs = |variant, shape| {
        ["all-equal", "normal"]
            .map(|keys| benchmark(&["--stage-clock", "--variant", variant, "--distribution", keys, shape]))
    };
    let slowdown = |[equal, normal]: &[String; 2], left_out: &[&str]| {
        // The wait at a barrier of several blocks depends on the schedule.
        let counts = |words: &Vec<&str>| words[1] != "barrier" && !left_out.contains(&words[1]);
        let cycles =
            |text| -> f64 { stages(text).filter(counts).map(|words| words[2].parse::<f64>().unwrap()).sum() };
        cycles(equal) / cycles(normal)
    };
    let in_a_block = slowdown(&runs("block", "f32,256,4096,64"), &[]);
    assert!(in_a_block < 1.15, "{in_a_block:.2}");

    // The GPU tests count the plateaus of the serving kernel.
    let sampled = runs("sampled-cluster-w2", "i32,4,32768,2048");
    assert!(stages(&sampled[0]).any(|words| words[0] == "sampled_cluster_32"), "{}", sampled[0]);
    let (without_refining, whole) = (slowdown(&sampled, &["refine"]), slowdown(&sampled, &[]));
    assert!(without_refining < 1.15 && whole < 1.6, "{without_refining:.2}, {whole:.2}");
}

/// `--warm` loads the kernels of the launches that would be timed, and runs none.
#[test]
fn a_hopeless_launch_is_not_timed() {
    let arguments = "--fit /dev/null --fit-only plain --warm 1/1 u8,11000000,2,1";
    let text = benchmark_on(("EMULATED_GPU", "H200"), &Vec::from_iter(arguments.split(' ')));
    let is_loaded = |launch| text.contains(&format!("# loaded ours-pairs-nondet-{launch} "));
    assert!(text.contains("# hopeless cluster-radix-w1\n") && !is_loaded("cluster-radix-w1"), "{text}");
    assert!(is_loaded("network"), "{text}");
}

/// The fit builds a `Problem` from each row, and must find the launches that the library had for the call.
#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn random_calls_have_a_timing_for_each_launch_that_the_fit_lists() {
    // The wide clusters of an H200 would take the emulator minutes.
    let capability = ComputeCapability::new(8, 0);
    let smem_per_block_optin_bytes = capability.limits().unwrap().smem_per_block_optin_bytes;
    let limits = DeviceLimits { smem_per_block_optin_bytes, sm_count: 108, ..DeviceLimits::H200 };
    let a100 = Planner { capability, limits, ..Planner::H200 };

    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join("random-calls.csv");
    let arguments =
        format!("--host-clock --fit {} --every-draw --seed 2708 --calls 5 --most-keys 128", file.display());
    benchmark_on(("EMULATED_GPU", "A100"), &Vec::from_iter(arguments.split(' ')));
    let cases = Case::from_rows(&results::read(File::open(file).unwrap()).unwrap());
    for Case { problem, measured, .. } in &cases {
        let timed = BTreeSet::from_iter(measured.iter().map(|(variant, _)| variant.to_string()));
        let listed = a100.supported_variants(problem, Automatic).map(|choice| choice.variant.to_string());
        assert_eq!(timed, BTreeSet::from_iter(listed), "{problem:?}");
        assert_eq!(a100.choose(problem, Automatic, u64::MAX).unwrap().variant, measured[0].0, "{problem:?}");
    }
    let count = |has: fn(&Problem) -> bool| cases.iter().filter(|case| has(&case.problem)).count();
    let with_lengths = count(|problem| problem.has_device_lengths);
    assert!(with_lengths > 0 && cases.len() == 5 + with_lengths / 2, "{cases:?}");
    assert!(count(|problem| problem.is_by_magnitude) > 0 && count(|problem| problem.excludes_keys) > 0);
    assert!(cases.iter().flat_map(|case| &case.measured).any(|(variant, _)| variant.uses_auxiliary_launches));
}

#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn every_launch_is_checked_once_for_the_fit() {
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join("not-written.csv");
    let text = benchmark(&["--fit", file.to_str().unwrap(), "--fit-only=plain", "bf16,1,17000,10"]);
    let mut launches: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("# choice ")).collect();
    let all = "cluster-radix-w1 cluster-radix-w2 cluster-radix-w4 prefill-t128 prefill-t256 prefill-t32 prefill-t64 \
               sampled-cluster-w1 sampled-cluster-w2 sampled-cluster-w4 sampled-cluster-w8 \
               sampled-cooperative sampled-cooperative-partition \
               serving-cluster-t1024-w2 serving-cluster-t1024-w4 serving-cluster-t1024-w8 \
               serving-cluster-t256-w2 serving-cluster-t256-w4 serving-cluster-t256-w8 \
               serving-cluster-t512-w2 serving-cluster-t512-w4 serving-cluster-t512-w8 \
               serving-t1024 serving-t256 serving-t512 serving-t512-divided";
    launches.sort_unstable();
    assert_eq!(launches.join(" "), all);
    assert_eq!(text.matches("# checked").count(), launches.len());
    assert!(!file.exists(), "nothing was timed");

    // Blocks with all their shared memory and with half of it, whichever the cost model prefers.
    let text = benchmark(&["--fit", file.to_str().unwrap(), "--fit-only=plain", "u64,9,16400,5000"]);
    for launch in ["cluster-radix-w1", "cluster-radix-w1-half"] {
        assert!(text.contains(&format!("# choice {launch}\n")), "{text}");
    }
}
