//! `run-gpu.sh --release` on the emulated driver, with the real benchmark, and scripts in place of the tests and the peers.
#![cfg(target_os = "linux")]

use cluster_topk_benches::goals::goals;
use cluster_topk_benches::results::Run;
use cluster_topk_benches::tables::Figures;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A folder as `cargo xtask gather` makes it, with these scripts.
fn gathered(name: &str, scripts: &[(&str, &str)]) -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let _ = fs::remove_dir_all(&folder);
    emulated_driver::place(&folder.join("driver")).unwrap();
    fs::hard_link(env!("CARGO_BIN_EXE_gpu"), folder.join("gpu-bench")).unwrap();
    fs::write(folder.join("commit.txt"), "1234567\n").unwrap();
    let own = [
        ("run-gpu.sh", include_str!("../../xtask/src/gather/run-gpu.sh").to_owned()),
        ("release.sh", include_str!("../../xtask/src/gather/release.sh").to_owned()),
    ];
    for (name, text) in scripts.iter().map(|(name, text)| (*name, format!("#!/bin/sh\n{text}\n"))).chain(own)
    {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }
    folder
}

/// Runs the script, and returns whether it has passed, and its summary.
fn release(folder: &Path, name: &str, arguments: &str) -> (bool, String) {
    let mut command = Command::new("bash");
    command.current_dir(folder).args(["run-gpu.sh", &format!("--{name}")]).args(arguments.split(' '));
    let path = format!("{}:{}", folder.join("bin").display(), std::env::var("PATH").unwrap());
    let output = command.env("LD_LIBRARY_PATH", folder.join("driver")).env("PATH", path).output().unwrap();
    let summary = fs::read_to_string(folder.join(format!("out/{name}.txt")));
    (output.status.success(), summary.unwrap_or_else(|_| panic!("{output:?}")))
}

#[test]
fn the_parts_survive_each_other_and_give_tables_and_goals() {
    let sglang = "echo '# version: SGLang 0'; echo '# lengths mixed'; echo sglang-index-nondet+fill,f32,1,4096,512,normal,0.01";
    let tests =
        "case $* in *--list*) echo 'slow::a: test';; *) echo 'test slow::a ...'; exec sleep 1000;; esac";
    let folder =
        gathered("release", &[("gpu-tests", tests), ("peers/broken", "exit 3"), ("peers/sglang", sglang)]);
    let parts = "--only tests,indexer,options,fit --seconds warm=0,tests=3,indexer=300,options=300";
    let (has_passed, summary) =
        release(&folder, "release", &format!("--results out {parts} -- --host-clock f32,1,4096,512"));
    assert!(!has_passed);
    for line in [
        "tests: OUT OF TIME",
        "unfinished: slow.log: test slow::a",
        "indexer: FAILED",
        "broken: exit status: 3",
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
    let figures = Figures::of(&runs).unwrap();
    let table = |name| figures.table(name).unwrap();
    assert!(
        table("runs").contains("commit 1234567; `./run-gpu.sh --release --only indexer -- "),
        "{}",
        table("runs")
    );
    assert!(table("runs").contains("Peers: SGLang 0."), "{}", table("runs"));
    assert!(
        table("losses").contains("| 1 × 4,096, 512, mixed, index-nondet+fill | SGLang |"),
        "{}",
        table("losses")
    );
    // A head of two lines; both lengths, and each option and all.
    assert_eq!(["indexer", "options"].map(|name| table(name).lines().count()), [2 + 2, 2 + 11]);
    let goals = goals(&runs.map(|(_, run)| run));
    assert_eq!([0, 1, 2].map(|i| goals[i].verdict()), ["missed", "missed", "not measured"], "{goals:#?}");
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
