//! A build of the GPU benchmark for each of several policy points.
//!
//! Block sizes are compiled into the kernels and into the planner. So each point is built in a copy of the
//! sources with other constants.

use crate::{gather, process, workspace};
use anyhow::{Context, Result, ensure};
use clap::Args;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

#[derive(Args)]
pub(crate) struct Sweep {
    /// The points, such as `sampled_cluster_threads=256,sampled_cluster_blocks=4`: constants of
    /// `abi/src/policy/tunables.rs` with other values. Each takes about three minutes on two cores.
    #[arg(required = true)]
    points: Vec<String>,
    /// The folder that gets a program for each point. Those of an earlier sweep are removed.
    #[arg(long, default_value = "target/gather/sweep")]
    out: PathBuf,
}

/// The file with the constants.
const TUNABLES: &str = "abi/src/policy/tunables.rs";
/// Beginnings of names that released command lines have, and what they stand for.
const ALIASES: [(&str, &str); 2] = [("filter_", "sampled_cluster_"), ("staging_", "radix_")];

pub(crate) fn run(Sweep { points, out }: &Sweep) -> Result<()> {
    let original = fs::read_to_string(workspace::root().join(TUNABLES))?;
    // All of them first, so that a mistake in the last one is found at once.
    let texts = points.iter().map(|point| with_point(&original, point)).collect::<Result<Vec<_>>>()?;
    let copy = workspace::root().join("target/sweep");
    copy_sources(&copy)?;
    fs::create_dir_all(out)?;
    for entry in fs::read_dir(out)? {
        // The programs of an earlier sweep may have other kernels, and would become columns of the table.
        let entry = entry?;
        if with_point(&original, &entry.file_name().to_string_lossy()).is_ok() {
            fs::remove_file(entry.path())?;
        }
    }
    for (point, text) in points.iter().zip(texts) {
        fs::write(copy.join(TUNABLES), text)?;
        let program = build(&copy).with_context(|| format!("building {point}"))?;
        fs::copy(program, out.join(point))?;
        println!("built {}", out.join(point).display());
    }
    println!("on a GPU: gpu-bench --peers {} --set peers --time-limit 600", out.display());
    Ok(())
}

/// The text of [`TUNABLES`] with the values of a point.
fn with_point(original: &str, point: &str) -> Result<String> {
    point.split(',').try_fold(original.to_owned(), |text, setting| {
        let (name, value) =
            setting.split_once('=').with_context(|| format!("`{setting}` is not `name=value`"))?;
        let value: u32 = value.parse().with_context(|| format!("the value of `{setting}`"))?;
        ensure!(value > 0, "the value of `{setting}` is 0");
        let current =
            ALIASES.iter().find_map(|(alias, of)| Some(format!("{of}{}", name.strip_prefix(alias)?)));
        let declaration = format!("pub const {}: u32 = ", current.as_deref().unwrap_or(name).to_uppercase());
        let (before, rest) =
            text.split_once(&declaration).with_context(|| format!("{TUNABLES} has no constant `{name}`"))?;
        let (_, after) = rest.split_once(';').context("a constant without an end")?;
        Ok(format!("{before}{declaration}{value};{after}"))
    })
}

/// Replaces what `copy` holds by the files that git does not ignore. What was built there stays, to be used
/// again.
fn copy_sources(copy: &Path) -> Result<()> {
    fs::create_dir_all(copy)?;
    for entry in fs::read_dir(copy)? {
        let path = entry?.path();
        if !path.ends_with("target") {
            if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }?;
        }
    }
    let mut git = Command::new("git");
    git.current_dir(workspace::root()).args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]);
    for name in process::stdout(&mut git)?.split_terminator('\0') {
        let (from, to) = (workspace::root().join(name), copy.join(name));
        // Git also lists files that have been deleted.
        if from.is_file() {
            fs::create_dir_all(to.parent().unwrap_or(copy))?;
            fs::copy(from, to)?;
        }
    }
    Ok(())
}

/// Builds the device code and the benchmark in `copy`, and returns the program's path.
fn build(copy: &Path) -> Result<PathBuf> {
    let target = copy.join("target");
    let run_there =
        |cargo: &mut Command| process::run(cargo.current_dir(copy).env("CARGO_TARGET_DIR", &target));
    run_there(process::cargo().args(["xtask", "device", "build"]))?;
    run_there(gather::cargo_build().args(["--package", "cluster-topk-benches", "--bin", "gpu"]))?;
    Ok(target.join("gathered/gpu"))
}

#[cfg(test)]
mod tests {
    use super::with_point;

    const ORIGINAL: &str = include_str!("../../abi/src/policy/tunables.rs");

    #[test]
    fn a_point_changes_its_constants_and_nothing_else() {
        let text = with_point(ORIGINAL, "sampled_cluster_threads=64,chunk_bytes=128").unwrap();
        let changed: Vec<_> =
            text.lines().zip(ORIGINAL.lines()).filter(|(new, old)| new != old).map(|(new, _)| new).collect();
        assert_eq!(
            changed,
            ["pub const SAMPLED_CLUSTER_THREADS: u32 = 64;", "pub const CHUNK_BYTES: u32 = 128;"]
        );
        assert_eq!(with_point(ORIGINAL, "filter_threads=64,chunk_bytes=128").unwrap(), text);
    }

    #[test]
    fn mistakes_are_refused() {
        for point in [
            "",
            "sampled_cluster_threads",
            "filter=64",
            "sampled_cluster_threads=many",
            "sampled_cluster_threads=0",
        ] {
            assert!(with_point(ORIGINAL, point).is_err(), "{point}");
        }
    }
}
