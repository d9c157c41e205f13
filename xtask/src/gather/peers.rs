//! The programs that time other libraries, built without a GPU.

use crate::{process, workspace};
use anyhow::{Context, Result};
use std::fs;
use std::path::Path;
use std::process::Command;

/// What `benches/peers/build.sh` builds.
const BUILT: [&str; 9] = [
    "cub",
    "cub-single",
    "flashinfer",
    "flashinfer-route",
    "flashinfer-sample",
    "raft",
    "sglang",
    "sglang-bf16",
    "vllm",
];
/// Runs as it is, where torch is installed.
const SCRIPT: &str = "torch_topk.py";

/// Builds the programs and copies them to `out`; answers with the bytes copied. For one that does not build there is a file `NAME.failed` with the
/// reason, which the comparison shows.
pub(super) fn gather(out: &Path) -> Result<u64> {
    let sources = workspace::root().join("benches/peers");
    let built = workspace::root().join("target/peers");
    fs::create_dir_all(out)?;
    let mut total = fs::copy(sources.join(SCRIPT), out.join(SCRIPT))?;
    for program in BUILT {
        eprintln!("building {program}");
        let mut build = Command::new(sources.join("build.sh"));
        match process::output(build.arg(&built).arg(program)) {
            Ok(_) => total += fs::copy(built.join("bin").join(program), out.join(program))?,
            Err(error) => {
                eprintln!("{error}");
                fs::write(out.join(format!("{program}.failed")), format!("not built: {}\n", reason(&error)))?;
            }
        }
    }
    // The libraries of those that have any.
    for file in fs::read_dir(built.join("bin")).context("nothing was built")? {
        let file = file?;
        if file.path().extension().is_some_and(|extension| extension == "so") {
            total += fs::copy(file.path(), out.join(file.file_name()))?;
        }
    }
    // Without a shape a program only prints its version, which also shows that it finds its libraries.
    let mut versions = Vec::new();
    for program in BUILT.map(|program| out.join(program)).iter().filter(|program| program.exists()) {
        versions.push(process::stdout(&mut Command::new(program))?.replace("# version: ", ""));
    }
    versions.dedup();
    fs::write(out.join("versions.txt"), versions.concat())?;
    Ok(total)
}

/// The first line that names an error, or the last one.
fn reason(error: &anyhow::Error) -> String {
    let text = error.to_string();
    let mut lines = text.lines();
    let named = lines.clone().find(|line| line.contains("error"));
    named.or_else(|| lines.next_back()).unwrap_or_default().to_owned()
}
