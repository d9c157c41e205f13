//! `cargo xtask package`: builds the crate files to publish, and tests them outside the workspace.

mod trial;

use crate::{cubin_index, device, process, workspace};
use anyhow::{Context, Result, ensure};
use clap::Args;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use trial::Embedded;

#[derive(Args)]
pub(crate) struct Package {
    /// The folder for the package files.
    #[arg(long, default_value = "target/packages")]
    out: PathBuf,
    /// The toolchain that builds and tests the packages. It should be one that users have.
    #[arg(long, default_value = "stable")]
    toolchain: String,
    /// The target directory for testing the packages; by default a temporary folder.
    #[arg(long)]
    trial_target: Option<PathBuf>,
}

/// The workspace's published crates, in the order in which they must be published.
pub(crate) const PACKAGES: [&str; 4] =
    ["cluster-topk-abi", "cluster-topk-sm80", "cluster-topk-sm90", "cluster-topk"];

/// What crates.io accepts, in bytes.
const LARGEST: u64 = 10_000_000;

pub(crate) fn run(arguments: &Package) -> Result<()> {
    fs::create_dir_all(&arguments.out)?;
    let out = fs::canonicalize(&arguments.out)?;
    let modules = fs::read_dir(workspace::root().join("host/prebuilt/modules"))?.count();
    let files = package(&out, &arguments.toolchain)?;
    for file in &files {
        println!("{}: {:.2} MB", file.display(), fs::metadata(file)?.len() as f64 / 1e6);
    }
    let mut cubins = 0;
    for arch in device::ARCHITECTURES_IN_GIT {
        cubins += cubin_index::read_entries(&workspace::root().join("cubins").join(arch)).len();
    }
    trial::run(
        &files,
        Embedded { modules, cubins },
        &arguments.toolchain,
        arguments.trial_target.as_deref(),
    )?;
    println!("{modules} device modules, {cubins} cubins");
    print_publication(&arguments.toolchain);
    Ok(())
}

/// Prints the commands that publish the crates.
pub(crate) fn print_publication(toolchain: &str) {
    println!("publish, in this order:");
    for name in PACKAGES {
        println!("  cargo +{toolchain} publish --package {name}");
    }
    // Outside the workspace, and tried only by `cargo xtask release`.
    println!("  cargo +{toolchain} publish --manifest-path candle/Cargo.toml");
}

/// Returns the workspace's version, which all packages share.
pub(crate) fn version() -> Result<String> {
    let manifest: toml::Table = toml::from_str(&fs::read_to_string(workspace::root().join("Cargo.toml"))?)?;
    let version = manifest.get("workspace").and_then(|w| w.get("package")?.get("version")?.as_str());
    Ok(version.context("the workspace has no version")?.to_owned())
}

/// Builds the `.crate` files of [`PACKAGES`] in `out`, and returns their paths.
pub(crate) fn package(out: &Path, toolchain: &str) -> Result<Vec<PathBuf>> {
    ensure!(device::is_current()?, "the device modules are stale: `cargo xtask device build`");
    let version = version()?;
    let target = out.join("cargo");
    let mut cargo = cargo(toolchain);
    // Tried before the commit, and below, thus not verified by cargo.
    cargo.current_dir(workspace::root()).args([
        "package",
        "--quiet",
        "--locked",
        "--allow-dirty",
        "--no-verify",
    ]);
    for name in PACKAGES {
        cargo.args(["--package", name]);
    }
    process::run(cargo.arg("--target-dir").arg(&target))?;
    let files = PACKAGES.map(|name| format!("{name}-{version}.crate"));
    let place = |name: &String| {
        let to = out.join(name);
        let bytes = fs::copy(target.join("package").join(name), &to).with_context(|| format!("no {name}"))?;
        ensure!(bytes <= LARGEST, "{name} has {bytes} bytes, and crates.io takes no more than {LARGEST}");
        Ok(to)
    };
    files.iter().map(place).collect()
}

/// Fails unless an unpacked package has both licence files.
pub(crate) fn check_licences(package: &Path) -> Result<()> {
    for file in ["LICENSE-MIT", "LICENSE-APACHE"] {
        ensure!(package.join(file).is_file(), "{} lacks {file}", package.display());
    }
    Ok(())
}

/// Returns the cargo arguments that replace the registry's crate `name` with the unpacked `package`.
pub(crate) fn patch(name: &str, package: &Path) -> [String; 2] {
    ["--config".to_owned(), format!("patch.crates-io.{name}.path='{}'", package.display())]
}

/// Returns a command for the cargo of `toolchain`, with the environment of [`with_toolchain`].
pub(crate) fn cargo(toolchain: &str) -> Command {
    with_toolchain(toolchain, "cargo")
}

/// Returns a command that runs `program` under `toolchain`, without the variables that configure the
/// enclosing cargo or locate CUDA.
pub(crate) fn with_toolchain(toolchain: &str, program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("rustup");
    command.args(["run", toolchain]).arg(program);
    for name in
        ["CARGO", "CARGO_TARGET_DIR", "RUSTUP_TOOLCHAIN", "RUSTFLAGS", "CUDA_HOME", "CUDA_PATH", "CUDA_ROOT"]
    {
        command.env_remove(name);
    }
    command
}
