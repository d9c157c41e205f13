//! Packages a release's crates, and tests them with a program that uses only the package files.

use super::driver::Driver;
use super::tools::Tools;
use crate::package::{self, PACKAGES};
use crate::scratch::Scratch;
use crate::{process, workspace};
use anyhow::Result;
use std::path::{Path, PathBuf};
use std::process::Command;

const CANDLE: &str = "cluster-topk-candle";

/// Builds the `.crate` files of [`PACKAGES`] and of [`CANDLE`], and returns their paths in that order.
pub(super) fn package(tools: &Tools, out: &Path) -> Result<Vec<PathBuf>> {
    let mut files = package::package(out, &tools.toolchain)?;
    let target = out.join("candle");
    let mut cargo = package::cargo(&tools.toolchain);
    cargo.current_dir(workspace::root().join("candle"));
    // For a lock file the registry would have to have this version of `cluster-topk` already.
    cargo.args(["package", "--quiet", "--no-verify", "--exclude-lockfile"]);
    process::run(cargo.arg("--target-dir").arg(&target))?;
    files.push(target.join(format!("package/{CANDLE}-{}.crate", package::version()?)));
    Ok(files)
}

/// Builds the program in `ci/release` against the `unpacked` crates from [`package()`], and runs it.
pub(super) fn build_and_run(
    tools: &Tools,
    unpacked: &[PathBuf],
    driver: &Driver,
    scratch: &Scratch,
) -> Result<()> {
    scratch.copy_program("ci/release")?;
    let target = tools.work.join("crates");
    let mut cargo = package::cargo(&tools.toolchain);
    // This cargo has set it from `.cargo/config.toml`, which the crates' users lack.
    cargo.env_remove("CUDARC_CUDA_VERSION");
    for (name, folder) in PACKAGES.into_iter().chain([CANDLE]).zip(unpacked) {
        cargo.args(package::patch(name, folder));
    }
    process::run(cargo.current_dir(scratch.join("program")).args(["build", "--target-dir"]).arg(&target))?;

    let program = target.join("debug/released");
    driver.run_on_both_engines(|| Ok(Command::new(&program)), scratch)?;
    // candle's CUDA tensors need cuBLAS and cuRAND, which are not emulated.
    print!("with candle, on the CPU: {}", process::stdout(Command::new(&program).arg("candle"))?);
    Ok(())
}
