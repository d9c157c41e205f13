//! Builds, installs and tests the Python wheels and the source package.

use super::driver::Driver;
use super::paths::BuilderPaths;
use super::tools::{OLDEST_PYTHON, Platform, Tools};
use super::{files_under, glibc};
use crate::scratch::Scratch;
use crate::{cubin_index, process, workspace};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(super) fn source_package(tools: &Tools, out: &Path) -> Result<PathBuf> {
    made_by(tools.command("maturin")?.arg("sdist"), &out.join("source"))
}

/// Returns the folder for the cubins that ship only in the wheels.
pub(super) fn further_cubins(tools: &Tools) -> PathBuf {
    tools.work.join("cubins")
}

pub(super) fn wheel(tools: &Tools, platform: &Platform, paths: &BuilderPaths, out: &Path) -> Result<PathBuf> {
    let mut maturin = tools.builder("maturin", platform)?;
    maturin.env("CARGO_ENCODED_RUSTFLAGS", paths.rustflags());
    maturin.env(cubin_index::EXTRA_CUBINS_ENV_VAR, further_cubins(tools));
    maturin.args([
        "build",
        "--release",
        "--zig",
        "--compatibility",
        &manylinux(),
        "--target",
        &platform.target(),
    ]);
    // One for each platform: with and without the standard library's build, the macros are compiled
    // differently.
    maturin.arg("--target-dir").arg(tools.work.join(format!("wheel-{}", platform.arch)));
    made_by(&mut maturin, &out.join(platform.arch))
}

/// The wheels' tag, without the processor.
fn manylinux() -> String {
    format!("manylinux_{}", glibc::OLDEST.replace('.', "_"))
}

/// Runs `maturin`, and gives the file that it writes to the new folder `out`.
fn made_by(maturin: &mut Command, out: &Path) -> Result<PathBuf> {
    process::run(maturin.current_dir(workspace::root().join("python")).arg("--out").arg(out))?;
    files_under(out)?.pop().context("maturin has made no file")
}

/// Installs `wheel` for the oldest supported Python and glibc, and tests it with them. Also checks that it
/// has a cubin for each architecture.
pub(super) fn try_wheel(
    tools: &Tools,
    platform: &Platform,
    wheel: &Path,
    driver: &Driver,
    scratch: &Scratch,
) -> Result<()> {
    let site = scratch.join(platform.arch);
    let mut pip = tools.pip_install()?;
    pip.args(["--only-binary", ":all:", "--python-version", OLDEST_PYTHON]);
    // NumPy's wheels for that Python have the older tag.
    for tag in [manylinux().as_str(), "manylinux2014"] {
        pip.arg("--platform").arg(format!("{tag}_{}", platform.arch));
    }
    let script = install(&mut pip, wheel, &site)?;
    let python = || anyhow::Ok(isolated(tools.oldest_python(platform, &driver.folder)?, &script));
    let said = driver.run_on_both_engines(python, scratch)?;
    let wanted = format!("glibc {} on {}", glibc::OLDEST, platform.arch);
    ensure!(said.contains(&wanted), "the wheel has not run with {wanted}");
    for (gpu, arch) in [("L4", "sm_80"), ("H200", "sm_90"), ("B200", "sm_100"), ("GB10", "sm_120")] {
        let mut python = python()?;
        python.arg("code").env("LD_LIBRARY_PATH", &driver.folder);
        let said = process::stdout(python.env("EMULATED_GPU", gpu).env("EMULATED_LOADS_CUBINS", "1"))?;
        ensure!(
            said.trim() == format!("the cubin for {arch}"),
            "on the emulated {gpu} the wheel runs {said}"
        );
    }
    if platform.is_native() {
        try_bad_call(tools, platform, &site)?;
    }
    Ok(())
}

/// Has an exception of torch pass through the wheel in `site`, which zig has linked with its own unwinder.
fn try_bad_call(tools: &Tools, platform: &Platform, site: &Path) -> Result<()> {
    let script = site.join("bad_call.py");
    fs::copy(workspace::root().join("ci/release/bad_call.py"), &script)?;
    let mut python = tools.oldest_python_with_torch(platform)?;
    // Unlike `isolated`, it finds the packages of its environment.
    python.args(["-E", "-s"]).arg(&script).env("CLUSTER_TOPK", "topk");
    process::run(python.env_remove("CLUSTER_TOPK_CHECK").env_remove("TORCH_DEVICE_BACKEND_AUTOLOAD"))
}

/// Makes pip build and install the source package without optimisation, and then tests it.
pub(super) fn try_source_package(
    tools: &Tools,
    source: &Path,
    driver: &Driver,
    scratch: &Scratch,
) -> Result<()> {
    let mut pip = tools.pip_install()?;
    pip.args(["--no-cache-dir", "--config-settings", "maturin.build-args=--profile dev"]);
    // This cargo has set the second from `.cargo/config.toml`, which the package's users lack.
    pip.env("CARGO_TARGET_DIR", tools.work.join("source")).env_remove("CUDARC_CUDA_VERSION");
    let script = install(&mut pip, source, &scratch.join("source"))?;
    driver.run_on_both_engines(|| Ok(isolated(tools.command("python")?, &script)), scratch)?;
    Ok(())
}

/// Installs `package` and NumPy into `site`, and gives the script there that tries them.
fn install(pip: &mut Command, package: &Path, site: &Path) -> Result<PathBuf> {
    process::run(pip.arg("--target").arg(site).arg(package).arg("numpy"))?;
    fs::copy(workspace::root().join("python/tests/emulated.py"), site.join("emulated.py"))?;
    let script = site.join("selection.py");
    fs::copy(workspace::root().join("ci/release/selection.py"), &script)?;
    Ok(script)
}

/// `python` runs `script`, and finds no packages but those beside it.
fn isolated(mut python: Command, script: &Path) -> Command {
    python.args(["-E", "-S"]).arg(script);
    python
}
