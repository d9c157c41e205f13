//! Tests `run-gpu.sh --release` on the emulated driver. It uses the real benchmark, and fake scripts instead
//! of the GPU tests and the baseline libraries.
#![cfg(target_os = "linux")]

mod faults;
mod seconds;

use cluster_topk_benches::fit::{Case, Kind};
use cluster_topk_benches::report::figures::Figures;
use cluster_topk_benches::results::Run;
use std::assert_matches;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

fn write_script(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// Creates a folder like the one that `cargo xtask gather` builds, with the given `(name, text)` shell
/// scripts.
fn gathered(name: &str, scripts: &[(&str, &str)]) -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let _ = fs::remove_dir_all(&folder);
    emulated_driver::place(&folder.join("driver")).unwrap();
    fs::hard_link(env!("CARGO_BIN_EXE_gpu"), folder.join("gpu-bench")).unwrap();
    fs::write(folder.join("commit.txt"), "1234567\n").unwrap();
    fs::write(folder.join("modules.txt"), "0123  a.zst\n4567  sm_80/a.zst\n89ab  sm_90/a.zst\n").unwrap();
    let own = [
        ("run-gpu.sh", include_str!("../../../xtask/src/gather/run-gpu.sh").to_owned()),
        ("release.sh", include_str!("../../../xtask/src/gather/release.sh").to_owned()),
    ];
    for (name, text) in scripts.iter().map(|(name, text)| (*name, format!("#!/bin/sh\n{text}\n"))).chain(own)
    {
        write_script(&folder.join(name), &text);
    }
    folder
}

/// Runs `run-gpu.sh` in `folder`, and returns whether it succeeded, together with its summary.
fn release(folder: &Path, name: &str, arguments: &str) -> (bool, String) {
    release_with("", folder, name, arguments)
}

/// Like [`release`], but the emulated driver injects `faults`, in the format of `EMULATED_FAULTS`.
fn release_with(faults: &str, folder: &Path, name: &str, arguments: &str) -> (bool, String) {
    let mut command = Command::new("bash");
    command.env("EMULATED_FAULTS", faults);
    command.current_dir(folder).args(["run-gpu.sh", &format!("--{name}")]).args(arguments.split(' '));
    let path = format!("{}:{}", folder.join("bin").display(), std::env::var("PATH").unwrap());
    let output = command.env("LD_LIBRARY_PATH", folder.join("driver")).env("PATH", path).output().unwrap();
    let summary = fs::read_to_string(folder.join(format!("out/{name}.txt")));
    (output.status.success(), summary.unwrap_or_else(|_| panic!("{output:?}")))
}

#[test]
fn the_parts_survive_each_other_and_give_tables() {
    let sglang = "echo '# version: SGLang 0'; echo '# lengths mixed'; echo sglang-index-nondet+pages+fill,f32,1,4096,512,normal,0.01";
    let tests =
        "case $* in *--list*) echo 'slow::a: test';; *) echo 'test slow::a ...'; exec sleep 1000;; esac";
    // As `peers/rows.hpp` reports it. Many such lines must not hide why a program has ended.
    let hangs = "for i in $(seq 20); do echo \"# skipped row $i: wrong: segment 0\"; done; echo '# skipped: 3 further rows'";
    let folder = gathered(
        "release",
        &[("gpu-tests", tests), ("peers/broken", "exit 3"), ("peers/hangs", hangs), ("peers/sglang", sglang)],
    );
    let run = |parts| {
        let seconds = "--seconds warm=0,tests=3,indexer=300,options=300";
        release(
            &folder,
            "release",
            &format!("--results out --only {parts} {seconds} -- --host-clock f32,1,4096,512"),
        )
    };
    // On its own, or the tests would hang for the seconds that it leaves.
    assert!(run("indexer").0);
    let (has_passed, summary) = run("tests,options,fit");
    assert!(!has_passed);
    for line in [
        "tests: OUT OF TIME",
        "unfinished: slow.log: test slow::a",
        "indexer: passed",
        "# cut short: broken: exit status: 3",
        "# cut short: hangs: 3 further rows",
        "wrong: segment 0",
        "options: passed",
        "fit: passed",
    ] {
        assert!(summary.contains(line), "{line}:\n{summary}");
    }
    assert_eq!(fs::read_dir(folder.join("out")).unwrap().count(), 2);

    let unpacked = |name: &str| {
        let output = Command::new("tar")
            .current_dir(&folder)
            .args(["-xOzf", "out/release.tar.gz", &format!("./{name}")])
            .output();
        (name.to_owned(), Run::parse(&String::from_utf8(output.unwrap().stdout).unwrap()).unwrap())
    };
    assert!(!unpacked("fit.csv").1.rows.is_empty());
    let runs = [unpacked("indexer.csv"), unpacked("options.csv")];
    for name in ["ours-index-nondet+fill+by-index", "ours-index-nondet+pages+fill+by-index"] {
        assert!(runs[0].1.rows.iter().any(|row| row.name == name), "{name}");
    }
    let figures = Figures::new(&runs).unwrap();
    let table = |name| figures.table(name).unwrap();
    let command = runs[0].1.command.as_deref().unwrap();
    assert!(command.starts_with("`./run-gpu.sh --release --only indexer -- "), "{command}");
    for (name, words) in [
        ("runs", "commit 1234567 | [indexer]"),
        ("runs", "Versions: SGLang 0."),
        ("standing", "| paged indexer, ascending † | SGLang |"),
        ("standing", "| 1/1 | 1 × 4,096, 512, mixed |"),
        ("slowdowns", ", 10 options |"),
    ] {
        assert!(table(name).contains(words), "{words}:\n{}", table(name));
    }
}

#[test]
fn the_tests_leave_their_verdicts_and_the_modules_that_they_reach() {
    let tests = "case $* in
        *--list*) printf '%s::a: test\\n' hangs limits one;;
        *--exact*) echo 'cluster-topk: loading b_t1 of b: the cubin for sm_90';;
        *limits::) printf 'cluster-topk: loading %s of %s: the cubin for sm_90\\n' a a b_t1 b
            echo 'cluster-topk: loading d of d: PTX that the driver compiles, since it has refused the cubin'
            printf 'failures:\\n    limits::a\\ntest result: FAILED\\n'; exit 1;;
        *) echo 'test hangs::a ... cluster-topk: loading c of c: the cubin for sm_90'; exec sleep 1000;;
    esac";
    let folder = gathered(
        "passed",
        &[("gpu-tests", tests), ("bin/nvidia-smi", "echo 'A GPU, 1.2'"), ("bin/nproc", "echo 2")],
    );
    assert!(!release(&folder, "release", "--results out --only tests --seconds warm=0,tests=4").0);
    let left = |name| fs::read_to_string(folder.join("work/release").join(name)).unwrap();
    assert_eq!(left("tested.txt"), "# A GPU, driver 1.2, commit 1234567\n0123  a.zst\n89ab  sm_90/a.zst\n");
    assert_eq!(
        left("verdicts.txt"),
        "open hangs c\nended limits a b\nopen one \nfailed limits::a b\nfailed part\n"
    );
}

/// Reads the results file of one part of the run.
fn measured(folder: &Path, part: &str) -> Run {
    Run::parse(&fs::read_to_string(folder.join(format!("work/release/{part}.csv"))).unwrap()).unwrap()
}

#[test]
fn the_variants_come_first_and_need_no_peers() {
    let folder = gathered("release-first", &[("peers/silent", "")]);
    let parts = "--only indexer,variants --seconds warm=0,variants=300";
    let (has_passed, summary) =
        release(&folder, "release", &format!("--results out {parts} -- --host-clock f32,1,64,4"));
    let order = Vec::from_iter(summary.lines().filter_map(|line| Some(line.split_once(": passed")?.0)));
    assert!(has_passed && order == ["variants", "indexer"], "{summary}");
    assert!(!summary.contains("ratios") && !summary.contains("cut short"), "{summary}");
    let run = measured(&folder, "variants");
    assert!(!run.has_peers() && run.rows.iter().any(|row| row.name.contains("-serving-t512")), "{run:?}");
}

#[test]
fn the_fit_has_calls_with_lengths_and_options_which_pass_for_no_plain_ones() {
    let folder = gathered("release-fit", &[]);
    let arguments = "--results out --only fit-options --seconds warm=0,fit-options=300 -- --host-clock f32,1,64,4 f32,2,64,4";
    let (has_passed, summary) = release(&folder, "release", arguments);
    assert!(has_passed, "{summary}");
    let rows = measured(&folder, "fit-options").rows;
    let is_usual = |name: &str| name.split('+').next().unwrap().ends_with("-serving-t256");
    let serving = rows.iter().filter(|row| is_usual(&row.name));
    let calls = BTreeSet::from_iter(serving.map(|row| format!("{} {}", row.name, row.lengths)));
    let expected = [
        "ours-index-nondet-serving-t256 full-on-device",
        "ours-index-nondet-serving-t256+pages+fill full-on-device",
        "ours-index-nondet-serving-t256+pages+fill mixed",
        "ours-pairs-nondet-serving-t256+by-index full",
        "ours-pairs-nondet-serving-t256+kth full",
        "ours-pairs-nondet-serving-t256+mask full",
        "ours-pairs-nondet-sorted-serving-t256 full",
    ];
    assert_eq!(Vec::from_iter(calls), expected);
    let kinds = Vec::from_iter(Case::from_rows(&rows).iter().map(|case| (case.kind(), case.lengths.name())));
    let with_lengths =
        [(Kind::Indexer, "full-on-device"), (Kind::Lengths, "full-on-device"), (Kind::Indexer, "mixed")];
    // A run that is cut short has every kind.
    let of_a_shape = [&with_lengths[..], &[(Kind::Options, "full"); 3], &[(Kind::Sorted, "full")]].concat();
    assert_eq!(kinds, of_a_shape.repeat(2));
    // It serves lengths, but leaves options to other launches.
    let blocks = rows.iter().filter(|row| row.name.starts_with("ours-index-nondet-block-more-threads"));
    let names = BTreeSet::from_iter(blocks.map(|row| row.name.trim_start_matches("ours-index-nondet-")));
    assert_eq!(Vec::from_iter(names), ["block-more-threads", "block-more-threads-around+pages+fill"]);
}

#[test]
fn each_run_of_random_calls_adds_other_ones_and_names_its_commit() {
    let folder = gathered("release-random", &[]);
    let arguments = "--results out --only fit-random --seconds warm=0,fit-random=300 -- --host-clock --most-keys 128 --calls 1";
    for _ in 0..2 {
        let (has_passed, summary) = release(&folder, "release", arguments);
        assert!(has_passed, "{summary}");
    }
    let files = fs::read_dir(folder.join("work/release")).unwrap().map(|entry| entry.unwrap().file_name());
    let parts =
        Vec::from_iter(files.filter_map(|name| Some(name.to_str()?.strip_suffix(".csv")?.to_owned())));
    let seed = |part: &String| {
        let text = fs::read_to_string(folder.join(format!("work/release/{part}.csv"))).unwrap();
        text.lines().find(|line| line.starts_with("# seed: ")).unwrap().to_owned()
    };
    assert_eq!(BTreeSet::from_iter(parts.iter().map(seed)).len(), 2, "{parts:?}");
    for run in parts.iter().map(|part| measured(&folder, part)) {
        assert!(
            !Case::from_rows(&run.rows).is_empty() && run.commit.as_deref() == Some("1234567"),
            "{run:?}"
        );
    }
}

#[test]
fn the_benchmarks_of_python_leave_the_files_that_the_manual_shows() {
    let python = r#"head='# machine: a GPU\n# commit:\ncolumns\n'
        case $* in
        *pip*) mkdir work/site;;
        *anywhere.py*) printf "${head}random\n" >"$3"; echo a summary;;
        *formulas.py?--device?cuda) printf "${head}a fused call\n";;
        *torch.py) printf "${head}plain, $PYTHONPATH\n"; echo a warning >&2;;
        *--new-shapes) printf "${head}a new shape\n";;
        *--training) printf "${head}a step\n"; exit 3;;
        *) printf "$head";;
    esac"#;
    let parts = "--results out --only anywhere,formulas,torch,torch-programs,torch-training --seconds warm=0";
    let (has_passed, summary) = release(&gathered("release-python", &[]), "release", parts);
    assert!(has_passed && summary.contains("torch: SKIPPED"), "{summary}");

    let folder = gathered("release-python", &[("bin/python3", python), ("python-tests/run.sh", "")]);
    let (has_passed, summary) = release(&folder, "release", parts);
    assert!(!has_passed && summary.contains("torch-programs: FAILED"), "{summary}");
    let rows = |name: &str| {
        let text = fs::read_to_string(folder.join("work/release/python").join(name)).ok()?;
        Some(text.strip_prefix("# machine: a GPU\n# commit: 1234567\ncolumns\n").expect(&text).to_owned())
    };
    assert_eq!(rows("h200-anywhere.csv").unwrap(), "random\n");
    assert_eq!(rows("h200-formulas.csv").unwrap(), "a fused call\n");
    assert!(rows("h200.csv").unwrap().ends_with("/work/site\n"));
    assert_eq!(rows("h200-new-shapes.csv").unwrap(), "a new shape\n");
    assert!(summary.contains("status 3 behind the row a step"), "{summary}");
    assert_eq!(rows("h200-training.csv").unwrap(), "a step\n# cut short: the script ended with status 3\n");
    assert_eq!(rows("h200-programs.csv"), None);
}

#[test]
fn a_part_that_is_cut_keeps_its_rows() {
    let row = "echo a-pairs-nondet,f32,1,64,4,normal,1.0; sleep 2";
    let folder = gathered("release-cut", &[("peers/a", &format!("{row}; {row}; kill -KILL $PPID"))]);
    let arguments = "--results out --only peers --seconds warm=0,peers=300 -- --host-clock f32,1,64,4";
    assert!(!release(&folder, "release", arguments).0);
    let run = measured(&folder, "peers");
    assert!(run.is_cut_short && run.has_peers(), "{run:?}");

    fs::remove_file(folder.join("gpu-bench")).unwrap();
    write_script(&folder.join("gpu-bench"), "#!/bin/sh\ncp work/release/peers.csv $2; exec sleep 1000\n");
    let (_, summary) = release(&folder, "release", "--results out --only fit --seconds warm=0,fit=3");
    assert!(summary.contains("fit: OUT OF TIME"), "{summary}");
    assert_eq!(measured(&folder, "fit").rows, run.rows);
}

#[test]
fn jobs_are_compared_with_the_same_job_of_a_peer() {
    let peer = "echo \"$*\" >>arguments; echo flashinfer-route,f32,1,256,8,normal,7.0";
    let folder = gathered("release-jobs", &[("peers/flashinfer-route", peer)]);
    let arguments = "--results out --only jobs --seconds warm=0,jobs=300 -- --host-clock f32,1,256,8";
    let (has_passed, summary) = release(&folder, "release", arguments);
    assert!(has_passed && summary.contains("1 ratios:"), "{summary}");
    let asked = fs::read_to_string(folder.join("arguments")).unwrap();
    let of_logits = ["sample", "sample-unfiltered", "sample-joint", "filter"]
        .map(|job| format!("--job {job} f32,1,256,8"))
        .join(" ");
    let of_router = "--job route f32,1,256,8 --job route-softmax f32,1,256,8";
    assert_eq!(
        asked,
        format!("{of_logits} {of_router} --distribution normal\n{of_logits} --distribution peaked\n")
    );
    let runs = [("jobs.csv".to_owned(), measured(&folder, "jobs"))];
    let table = Figures::new(&runs).unwrap().table("jobs").unwrap();
    let with_peer = Vec::from_iter(table.lines().filter(|line| line.ends_with("| 7.0 |")));
    assert_matches!(with_peer[..], [line] if line.contains(", route |"), "{table}");
    assert_eq!(table.lines().filter(|line| line.starts_with('|')).count(), 2 + 6, "{table}");
}

#[test]
fn the_prefills_come_with_packed_rows_and_all_launches() {
    let rows = |lengths| {
        let row = "sglang-index-nondet+pages+fill+starts+row-map,f32,4,128,4,normal,1.0";
        format!("echo '# lengths {lengths}'; echo {row}")
    };
    let peer = format!("{}; {}", rows("causal"), rows("packed"));
    let folder = gathered("release-prefill", &[("peers/sglang", &peer)]);
    let arguments = "--results out --only prefill --seconds warm=0,prefill=300 -- --host-clock f32,4,128,4";
    let (has_passed, summary) = release(&folder, "release", arguments);
    assert!(has_passed, "{summary}");
    let variants = measured(&folder, "prefill-variants").rows;
    let forced = "ours-index-nondet-serving-t512+pages+fill+by-index+starts+row-map";
    assert!(variants.iter().any(|row| row.name == forced && row.lengths == "causal"), "{variants:?}");

    let runs =
        ["prefill", "prefill-packed"].map(|part| (format!("h200-{part}.csv"), measured(&folder, part)));
    let table = Figures::new(&runs).unwrap().table("standing").unwrap();
    for (call, lengths) in [("paged", "causal"), ("packed", "packed")] {
        let (start, end) =
            (format!("| {call} prefill, ascending | SGLang |"), format!("| 1/1 | 4 × 128, 4, {lengths} |"));
        assert!(table.lines().any(|line| line.starts_with(&start) && line.ends_with(&end)), "{table}");
    }
}

#[test]
fn a_call_of_ours_that_is_left_out_fails_its_part() {
    let folder = gathered("release-refused", &[]);
    let arguments =
        "--results out --only options --seconds warm=0,options=300 -- --backend baseline f32,1,100000,5";
    let (has_passed, summary) = release(&folder, "release", arguments);
    assert!(!has_passed && summary.contains("options: FAILED"), "{summary}");
    assert!(summary.contains("# cut short: ours: "), "{summary}");
}

#[test]
fn processes_share_the_warming_of_the_chosen_parts() {
    let folder = gathered("release-warm", &[("bin/python3", "")]);
    fs::remove_file(folder.join("gpu-bench")).unwrap();
    write_script(&folder.join("gpu-bench"), "#!/bin/sh\necho \"$*\" >>calls\n");
    let (_, summary) = release(&folder, "release", "--results out --only options,fit -- f32,1,9,1");
    assert!(summary.contains("warm: passed"), "{summary}");
    let calls = fs::read_to_string(folder.join("calls")).unwrap();
    let mut warming: Vec<_> = calls.lines().filter(|call| call.contains("--warm")).collect();
    warming.sort_unstable();
    let shares = |options| [1, 2, 3, 4].map(|i| format!("{options} f32,1,9,1 --warm {i}/4"));
    assert_eq!(
        warming,
        ["--fit /dev/null --fit-only plain", "--set variants --options each"].map(shares).concat()
    );
}

#[test]
fn a_share_loads_the_kernels_of_its_shapes_and_no_others() {
    let folder = gathered("release-share", &[]);
    let warm = |share: &str, broken_kernels: &str| {
        let mut command = Command::new(folder.join("gpu-bench"));
        command.current_dir(&folder).args([
            "--peers",
            "peers",
            "--variant=block",
            "--warm",
            share,
            "u64,1,4096,16",
            "f32,1,64,4",
        ]);
        command.env("LD_LIBRARY_PATH", folder.join("driver")).env("EMULATED_JIT_FAILS", broken_kernels);
        let output = command.output().unwrap();
        (output.status.success(), String::from_utf8(output.stdout).unwrap())
    };
    let loaded =
        |shape| (true, format!("# lengths full\n# dist normal\n# loaded ours-pairs-nondet {shape}\n"));
    assert_eq!(warm("1/2", ".entry block_64"), loaded("f32,1,64,4"));
    assert_eq!(warm("2/2", ".entry block_32"), loaded("u64,1,4096,16"));
    assert!(warm("2/2", ".entry block_64").1.contains("# skipped ours-pairs-nondet,u64,1,4096,16"));
    for share in ["0/2", "3/2", "2"] {
        assert_eq!(warm(share, ""), (false, String::new()));
    }
}

#[test]
fn the_test_that_compiles_all_kernels_runs_last_and_once() {
    let tests =
        "case $* in *--list*) echo 'graphs::a: test'; echo 'ties::a: test';; *) echo \"$*\" >>calls;; esac";
    for jobs in ["1", "2"] {
        let folder =
            gathered("release-order", &[("gpu-tests", tests), ("examples/a", "echo example >>calls")]);
        let arguments = ["run-gpu.sh", "--no-sanitizers", "--jobs", jobs];
        let output = Command::new("bash").current_dir(&folder).args(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let calls = fs::read_to_string(folder.join("calls")).unwrap();
        let others = calls.strip_suffix("example\n--require-gpu graphs::prepare_all_\n").expect(&calls);
        assert_eq!(others.lines().count().to_string(), jobs);
        assert!(others.lines().all(|call| call.contains("--skip graphs::prepare_all_")), "{calls}");
    }
}

#[test]
fn the_second_run_has_the_sanitizers_and_says_what_is_missing() {
    let sanitizer =
        "case $* in *canary* | *racecheck*) n=1;; *) n=0;; esac; echo \"========= ERROR SUMMARY: $n errors\"";
    let folder = gathered(
        "release-2",
        &[("bin/compute-sanitizer", sanitizer), ("python-tests/run.sh", "echo 7 passed in 0.1s")],
    );
    let (has_passed, summary) = release(&folder, "release-2", "--results out --seconds warm=0");
    assert!(!has_passed);
    for line in ["sanitizers: FAILED", "FAILED:  racecheck", "candle: SKIPPED", "python: passed", "7 passed"]
    {
        assert!(summary.contains(line), "{line}:\n{summary}");
    }
    for tool in ["memcheck", "initcheck", "synccheck"] {
        assert!(summary.contains(&format!("passed:  {tool} (")), "{tool}:\n{summary}");
    }
}
