//! Builds the programs that time the baseline libraries (the *peers*). Building them needs no GPU.

use crate::{process, workspace};
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

/// What `benches/peers/build.sh` builds. The scripts run where torch is installed.
const PEERS: [&str; 14] = [
    "cub",
    "cub-single",
    "deepselect",
    "flashinfer",
    "flashinfer-route",
    "flashinfer-sample",
    "flashinfer-sampled",
    "gvr",
    "raft",
    "sglang",
    "sglang-bf16",
    "torch_topk.py",
    "vllm",
    "vllm_sample.py",
];
/// The modules of the scripts.
const LIB: &str = "lib";

/// Builds the programs, copies them to `out`, and returns the number of bytes copied. A program that fails to
/// build gets a file `NAME.failed` with the reason, which the comparison later prints.
pub(super) fn gather(out: &Path) -> Result<u64> {
    let built = workspace::root().join("target/peers");
    fs::create_dir_all(out.join(LIB))?;
    let mut total = 0;
    for program in PEERS {
        let to = out.join(program);
        eprintln!("building {program}");
        let mut build = Command::new(workspace::root().join("benches/peers/build.sh"));
        match process::output(build.arg(&built).arg(program)) {
            Ok(_) => total += fs::copy(built.join("bin").join(program), to)?,
            Err(error) => {
                eprintln!("{error}");
                fs::write(to.with_extension("failed"), format!("not built: {}\n", reason(&error)))?;
            }
        }
    }
    // The libraries of those that have any.
    for (folder, kind) in [("", "so"), (LIB, "py")] {
        for file in fs::read_dir(built.join("bin").join(folder)).context("nothing was built")? {
            let file = file?;
            if file.path().extension().is_some_and(|extension| extension == kind) {
                total += fs::copy(file.path(), out.join(folder).join(file.file_name()))?;
            }
        }
    }
    // Without a shape a program only prints its version, which also shows that it finds its libraries.
    let mut versions = BTreeSet::new();
    for program in PEERS.iter().filter(|peer| !peer.ends_with(".py")).map(|peer| out.join(peer)) {
        if program.exists() {
            versions.insert(process::stdout(&mut Command::new(program))?.replace("# version: ", ""));
        }
    }
    fs::write(out.join("versions.txt"), String::from_iter(versions))?;
    Ok(total)
}

/// The first line that names an error, or the last one.
fn reason(error: &anyhow::Error) -> String {
    let text = error.to_string();
    let mut lines = text.lines();
    let named = lines.clone().find(|line| line.contains("error"));
    named.or_else(|| lines.next_back()).unwrap_or_default().to_owned()
}
