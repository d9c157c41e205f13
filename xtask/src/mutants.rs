//! `mutants`: whether the tests notice faults in what decides: validation, planning, the contract of host and
//! device.
//!
//! cargo-mutants changes one expression after the other, and each time a test has to fail. What survives with
//! a good reason is listed in `.cargo/mutants.toml`.

use crate::{process, workspace};
use anyhow::{Context, Result, bail};
use clap::Args;

#[derive(Args)]
pub(crate) struct Mutants {
    /// Only the suites whose name contains this.
    suite: Option<String>,
}

/// Files, and the tests that are there for them. No others run: a run takes an hour instead of a day, and a
/// file's own tests have to notice.
struct Suite {
    name: &'static str,
    files: &'static [&'static str],
    tests: &'static [&'static str],
}

const SUITES: &[Suite] = &[
    Suite {
        name: "abi-sanitize",
        files: &["abi/src/arith.rs", "abi/src/sanitize.rs", "abi/src/params/*.rs"],
        tests: &["--lib", "--test", "params", "--test", "sanitize"],
    },
    Suite {
        name: "abi-layout",
        files: &["abi/src/layout/*.rs", "abi/src/partition/*.rs"],
        tests: &["--lib", "--test", "layout", "--test", "partition"],
    },
    Suite {
        name: "abi-policy",
        files: &["abi/src/arch.rs", "abi/src/policy/*.rs", "abi/src/requirement.rs", "abi/src/selector.rs"],
        tests: &["--lib", "--test", "policy", "--test", "selector"],
    },
    Suite { name: "abi-key-order", files: &["abi/src/key_order/*.rs"], tests: &["--test", "key_order"] },
    Suite {
        name: "abi-plan",
        files: &["abi/src/lib.rs", "abi/src/plan/**/*.rs"],
        tests: &["--lib", "--test", "plan", "--test", "portable", "--test", "selector"],
    },
    Suite {
        name: "host-validate",
        files: &["host/src/args/*.rs", "host/src/segments.rs", "host/src/validate/*.rs"],
        tests: &["--lib", "--test", "calls"],
    },
    Suite {
        name: "host-plan",
        files: &[
            "host/src/env/backend.rs",
            "host/src/gpu/backend.rs",
            "host/src/gpu/baseline.rs",
            "host/src/gpu/caps.rs",
            "host/src/gpu/cluster.rs",
            "host/src/gpu/grid.rs",
            "host/src/gpu/lowering/*.rs",
            "host/src/gpu/sort.rs",
            "host/src/plan/*.rs",
        ],
        tests: &["--lib", "--test", "calls", "--features=serde"],
    },
];

/// Runs the suites one after the other, and names those in which something unexplained survived.
pub(crate) fn run(arguments: &Mutants) -> Result<()> {
    process::output(process::cargo().args(["mutants", "--version"]))
        .context("`cargo install --locked cargo-mutants` first")?;
    let wanted = |suite: &&Suite| arguments.suite.as_ref().is_none_or(|part| suite.name.contains(part));
    let directory = workspace::root().join("target/mutants");
    let mut failed = Vec::new();
    for Suite { name, files, tests } in SUITES.iter().filter(wanted) {
        println!("\n{name}");
        let output = directory.join(name);
        std::fs::create_dir_all(&output)?;
        let mut cargo = process::cargo();
        cargo.args(["mutants", "--jobs", "1", "--output"]).arg(output);
        cargo.args(files.iter().flat_map(|file| ["--file", file]));
        // For the build, too, which would otherwise compile every test of the package.
        cargo.args(tests.iter().map(|argument| format!("--cargo-arg={argument}")));
        // Each suite works on a copy of the sources; the dependencies are built once for all.
        cargo.env("CARGO_TARGET_DIR", directory.join("build"));
        // That a test fails is enough; nobody reads the smallest input for which it does.
        cargo.env("PROPTEST_MAX_SHRINK_ITERS", "0");
        let status = cargo.status().context("cannot start cargo")?;
        // 3: all were noticed, some because a test did not end.
        if !matches!(status.code(), Some(0 | 3)) {
            failed.push(*name);
        }
    }
    if failed.is_empty() {
        return Ok(());
    }
    bail!("{}: see `missed.txt` under {}", failed.join(", "), directory.display())
}
