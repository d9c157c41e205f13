//! Tests that a benchmark run survives kernels that fail, hang or write nothing. The emulated driver injects
//! the faults.

use super::{gathered, measured, release, release_with, write_script};
use cluster_topk_benches::results::Row;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

/// What tells the rows of a part apart. No two may have the same.
fn launches(rows: &[Row]) -> BTreeSet<String> {
    let all = BTreeSet::from_iter(rows.iter().map(|row| format!("{} {:?}", row.name, row.case())));
    assert_eq!(all.len(), rows.len(), "{rows:?}");
    all
}

fn in_archive(folder: &Path, name: &str) -> String {
    let arguments = ["-xOzf", "out/release.tar.gz", &format!("./{name}")];
    String::from_utf8(Command::new("tar").current_dir(folder).args(arguments).output().unwrap().stdout)
        .unwrap()
}

fn is_running(folder: &Path) -> bool {
    let program = fs::canonicalize(folder.join("gpu-bench")).unwrap();
    let mut processes = fs::read_dir("/proc").unwrap().flatten();
    processes.any(|process| fs::read_link(process.path().join("exe")).is_ok_and(|path| path == program))
}

#[test]
fn the_fit_goes_on_behind_each_kind_of_fault_and_names_it() {
    let folder = gathered("faults-fit", &[("bin/nvidia-smi", "echo 'H200, 1.2'")]);
    let arguments = "--results out --only fit --seconds warm=0,fit=600 -- --host-clock f32,1,64,4 f32,2,64,4";
    let (has_passed, summary) = release(&folder, "release", arguments);
    assert!(has_passed, "{summary}");
    let mut expected = launches(&measured(&folder, "fit").rows);

    let faults = "network=error subwarp=hang warp=idle prefill_32_t64=crash";
    let (has_passed, summary) =
        release_with(faults, &folder, "release", &format!("{arguments} --hang-after 10"));
    assert!(!has_passed && summary.contains("fit: FAILED") && !is_running(&folder), "{summary}");
    let file = in_archive(&folder, "fit.csv");
    for (launch, why, calls) in [
        ("network", "CUDA_ERROR_ILLEGAL_ADDRESS", 2),
        ("subwarp", "no result within 10 s", 1),
        ("warp", "wrong: ", 2),
        ("prefill-t64", "SIGABRT", 2),
    ] {
        let name = format!("ours-pairs-nondet-{launch}");
        let tells = |line: &&str| line.contains(&format!("{name},f32,")) && line.contains(": FAILED: ");
        let told = summary.lines().find(tells).unwrap_or_else(|| panic!("{launch}:\n{summary}"));
        assert!(told.contains(",f32,1,64,4,normal,full: ") && told.contains(why), "{told}");
        assert_eq!(file.lines().filter(tells).count(), calls, "{launch}:\n{file}");
        expected.retain(|one| !one.starts_with(&format!("{name} ")));
    }
    assert!(file.starts_with("# machine: H200") && file.matches("FAILED").count() == 7, "{file}");
    assert_eq!(launches(&measured(&folder, "fit").rows), expected);
}

#[test]
fn kernels_that_keep_failing_are_left_out() {
    let folder = gathered("faults-often", &[]);
    let shapes = "f32,1,16,4 f32,2,16,4 f32,3,16,4 f32,4,16,4 f16,1,16,4";
    let arguments = format!("--results out --only fit --seconds warm=0,fit=600 -- --check {shapes}");
    let (_, summary) = release_with("network_32=error", &folder, "release", &arguments);
    assert!(summary.contains("all further launches of network_32"), "{summary}");
    let log = in_archive(&folder, "logs/fit.log");
    assert_eq!((log.matches(": FAILED: ").count(), log.matches("# left out network_32").count()), (3, 1));
    assert!(log.contains("# checked ours-pairs-nondet-network f16,1,16,4"), "{log}");
}

/// The process that goes on must draw the calls of the first one, although no argument names the seed.
#[test]
fn random_calls_go_on_with_the_same_seed() {
    let folder = gathered("faults-random", &[]);
    let arguments = "--results out --only fit-random --seconds warm=0,fit-random=600 -- \
                     --host-clock --every-draw --most-keys 128 --calls 2";
    let steps = |faults, arguments: &str| {
        let (has_passed, summary) = release_with(faults, &folder, "release", arguments);
        assert_eq!(has_passed, faults.is_empty(), "{summary}");
        let log = in_archive(&folder, "logs/fit-random.log");
        BTreeSet::from_iter(log.lines().filter(|line| line.starts_with("# step ")).map(String::from))
    };
    // All kernels fail, so this does not depend on what is drawn.
    let with_faults = steps("=error", arguments);
    let mut files = fs::read_dir(folder.join("work/release")).unwrap().map(|entry| entry.unwrap().path());
    let file =
        fs::read_to_string(files.find(|path| path.extension() == Some("csv".as_ref())).unwrap()).unwrap();
    let seed = file.lines().find_map(|line| line.strip_prefix("# seed: ")).unwrap();
    assert_eq!(with_faults, steps("", &format!("{arguments} --seed {seed}")));
}

#[test]
fn a_comparison_loses_only_the_rows_of_a_bad_kernel() {
    let folder = gathered("faults-variants", &[]);
    let arguments = "--results out --only variants --seconds warm=0,variants=600 -- --host-clock f32,1,64,4";
    assert!(release(&folder, "release", arguments).0);
    let mut expected = launches(&measured(&folder, "variants").rows);
    let (has_passed, summary) = release_with("serving_32_t1024=error", &folder, "release", arguments);
    let told = "ours-index-nondet-serving-t1024+pages+fill,f32,1,64,4,normal,full-on-device: FAILED: ";
    assert!(!has_passed && summary.contains(told), "{summary}");
    assert!(in_archive(&folder, "variants.csv").contains(told));
    // The planner's own choice may have that kernel, too.
    let is_of_another = |one: &String| one.contains("-serving-") && !one.contains("-t1024");
    let mut found = launches(&measured(&folder, "variants").rows);
    [&mut expected, &mut found].into_iter().for_each(|all| all.retain(is_of_another));
    assert!(found == expected && found.iter().any(|one| one.contains("mixed")), "{found:?}");
}

/// A comparison kills only the process that it has started.
#[test]
fn a_hung_kernel_does_not_outlive_a_comparison_that_is_out_of_time() {
    let folder = gathered("faults-orphan", &[]);
    let mut command = Command::new(folder.join("gpu-bench"));
    command.args("--host-clock --csv rows.csv --log log --time-limit 15 f32,1,64,4".split(' '));
    command
        .current_dir(&folder)
        .env("LD_LIBRARY_PATH", folder.join("driver"))
        .env("EMULATED_FAULTS", "=hang");
    command.output().unwrap();
    assert!(fs::read_to_string(folder.join("log")).unwrap().contains("has the fault `hang`"));
    let has_ended = (0..300).any(|_| {
        sleep(Duration::from_millis(100));
        !is_running(&folder)
    });
    assert!(has_ended);
}

#[test]
fn a_part_that_runs_out_of_time_names_its_launch() {
    let folder = gathered("faults-time", &[]);
    let arguments = "--results out --only fit,options --seconds warm=0,fit=15,options=17 -- --host-clock --hang-after 100 f32,1,64,4";
    let (has_passed, summary) = release_with("=hang", &folder, "release", arguments);
    let line = |start| summary.lines().find(|line| line.trim().starts_with(start)).expect(&summary);
    assert!(!has_passed && summary.contains("fit: OUT OF TIME"), "{summary}");
    assert!(
        line("unfinished: ours-pairs-nondet-").contains(",f32,1,64,4,normal,full; kernels "),
        "{summary}"
    );
    assert!(line("# cut short: ours: out of time").ends_with(" ours-pairs-nondet,f32,1,64,4,normal,full"));
}

/// The kernel may have left the counters dirty, so that the next one would be wrong, too.
#[test]
fn a_new_process_goes_on_behind_a_wrong_result() {
    let folder = gathered("faults-wrong", &[]);
    let arguments = "--fit rows.csv --fit-only plain f32,1,64,4";
    let (_, log) = bench(&folder, ("EMULATED_FAULTS", "network=idle"), arguments);
    let (_, behind) = log.split_once(": FAILED: wrong").expect(&log);
    let before_the_next_step = behind.split("# step ").next().unwrap();
    // Only a new process begins the round again.
    assert!(before_the_next_step.contains("# lengths full") && failures(&log).len() == 1, "{log}");
}

#[test]
fn a_failure_before_the_first_call_ends_the_fit() {
    let folder = gathered("faults-no-gpu", &[]);
    let arguments = "--results out --only fit --seconds warm=0,fit=600 -- --device 7";
    let (has_passed, summary) = release(&folder, "release", arguments);
    assert!(!has_passed && summary.contains("fit: FAILED") && summary.contains("Error: "), "{summary}");
}

#[test]
fn a_long_log_keeps_its_start_and_its_end() {
    let folder = gathered("faults-log", &[]);
    fs::remove_file(folder.join("gpu-bench")).unwrap();
    write_script(
        &folder.join("gpu-bench"),
        "#!/bin/sh\necho the start; seq 1000000; echo the fault; exit 1\n",
    );
    assert!(!release(&folder, "release", "--results out --only fit --seconds warm=0").0);
    let log = in_archive(&folder, "logs/fit.log");
    assert!(
        log.len() <= 4 << 20 && log.starts_with("the start\n") && log.ends_with("\n1000000\nthe fault\n")
    );
}

/// Runs `gpu-bench` with a variable of the emulated driver. Returns whether it has passed, and its output.
fn bench(folder: &Path, (variable, value): (&str, &str), arguments: &str) -> (bool, String) {
    let mut command = Command::new(folder.join("gpu-bench"));
    command.current_dir(folder).arg("--host-clock").args(arguments.split(' '));
    let output = command.env("LD_LIBRARY_PATH", folder.join("driver")).env(variable, value).output().unwrap();
    (output.status.success(), String::from_utf8(output.stdout).unwrap())
}

fn failures(text: &str) -> Vec<&str> {
    text.lines().filter(|line| line.contains(": FAILED: ")).collect()
}

#[test]
fn a_bad_kernel_that_launches_share_costs_few_failures_and_no_other_rows() {
    let folder = gathered("faults-shared", &[]);
    let arguments = "--hang-after 5 --fit rows.csv --fit-only options f64,1,64,4";
    let rows = |log: &str| {
        let rows = log.lines().filter(|line| line.starts_with("ours-"));
        Vec::from_iter(rows.map(|row| row.rsplit_once(',').unwrap().0.to_owned()))
    };
    let (has_passed, good) = bench(&folder, ("EMULATED_FAULTS", ""), arguments);
    assert!(has_passed, "{good}");
    // The first launch with that kernel has two other untried ones, and a further failure clears each.
    for (fault, most) in [("compact_64_write=hang", 3), ("compact_64_write=crash", 5)] {
        let (has_passed, log) = bench(&folder, ("EMULATED_FAULTS", fault), arguments);
        let failures = failures(&log);
        assert!(!has_passed && (1..=most).contains(&failures.len()), "{failures:#?}");
        let others = good.split("# step ").filter(|step| !step.contains("compact_64_write"));
        assert_eq!(rows(&log), Vec::from_iter(others.flat_map(rows)));
    }
}

#[test]
fn a_kernel_that_does_not_load_has_failed() {
    let folder = gathered("faults-load", &[]);
    let arguments = "--fit rows.csv --fit-only plain f32,1,64,4";
    let (has_passed, log) = bench(&folder, ("EMULATED_JIT_FAILS", "network_32"), arguments);
    let file = fs::read_to_string(folder.join("rows.csv")).unwrap();
    let told = "ours-pairs-nondet-network,f32,1,64,4,normal,full: FAILED: the driver cannot compile";
    assert!(!has_passed && file.contains(told) && file.contains("\nours-"), "{log}");
}

/// The log may lose the lines around it.
#[test]
fn the_note_of_a_failure_has_the_kernels_and_what_the_driver_said() {
    let folder = gathered("faults-note", &[]);
    for fault in ["error", "hang", "crash", "idle"] {
        let faults = format!("network={fault}");
        bench(
            &folder,
            ("EMULATED_FAULTS", &faults),
            "--hang-after 5 --fit rows.csv --fit-only plain f32,1,64,4",
        );
        let file = fs::read_to_string(folder.join("rows.csv")).unwrap();
        let tells =
            |note: &&str| note.contains("; kernels network_32") && note.ends_with(&format!("`{fault}`"));
        assert!(failures(&file).iter().any(tells), "{file}");
    }
}

#[test]
fn the_time_limit_of_a_job_begins_once_its_kernels_are_loaded() {
    let folder = gathered("faults-job", &[]);
    let arguments = "--alone --hang-after 0 --job sample f32,1,100000,4";
    for (variable, why) in
        [(("EMULATED_JIT_FAILS", "sample"), "cannot compile"), (("EMULATED_FAULTS", "=hang"), "no result")]
    {
        let (has_passed, log) = bench(&folder, variable, arguments);
        assert!(!has_passed && matches!(failures(&log)[..], [note] if note.contains(why)), "{log}");
    }
}

#[test]
fn a_call_keeps_its_rows_if_the_time_runs_out_during_a_hang() {
    let folder = gathered("faults-late", &[]);
    let arguments =
        "--fit rows.csv --every-draw --seed 1 --most-keys 128 --calls 1 --seconds 5 --hang-after 5";
    let (_, good) = bench(&folder, ("EMULATED_FAULTS", ""), arguments);
    let first_call = good.split("# end of the call").next().unwrap();
    let last = first_call.lines().filter_map(|line| line.strip_prefix("# runs ")).next_back().unwrap();
    let fault = format!("{}=hang", last.split('+').next().unwrap());
    let (_, log) = bench(&folder, ("EMULATED_FAULTS", &fault), arguments);
    let file = fs::read_to_string(folder.join("rows.csv")).unwrap();
    let rows = |text: &str| text.matches("\nours-").count();
    assert!(failures(&file).len() == 1 && rows(&log) > 0 && rows(&file) == rows(&log), "{file}\n{log}");
}
