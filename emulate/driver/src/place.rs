//! How a program gets the emulated driver in place of CUDA's.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::{env, fs, io};

/// Names a shared library that is already built. A program hands it to those that it starts, so that only
/// the first asks cargo.
pub const LIBRARY_VARIABLE: &str = "EMULATED_DRIVER";

/// Whether there is a [`library`] to be had. A program that was copied to another machine has none.
#[must_use]
pub fn is_available() -> bool {
    let can_build = [env!("CARGO"), env!("CARGO_MANIFEST_PATH")].iter().all(|file| Path::new(file).exists());
    can_build || env::var_os(LIBRARY_VARIABLE).is_some()
}

/// The shared library: the one that [`LIBRARY_VARIABLE`] names, or else the one that cargo builds.
///
/// # Errors
///
/// If the variable names no file, or cargo fails.
pub fn library() -> io::Result<PathBuf> {
    static LIBRARY: LazyLock<io::Result<PathBuf>> =
        LazyLock::new(|| env::var_os(LIBRARY_VARIABLE).map_or_else(build, fs::canonicalize));
    LIBRARY.as_ref().cloned().map_err(|error| {
        let advice = format!("run the program in its checkout, or let {LIBRARY_VARIABLE} name the library");
        io::Error::new(error.kind(), format!("no emulated driver: {error}; {advice}"))
    })
}

/// A line of cargo's report, as far as it matters.
#[derive(miniserde::Deserialize)]
struct Message {
    filenames: Option<Vec<String>>,
}

/// The folder in which cargo has built this program. The environment does not tell: `--target-dir` leaves no
/// trace there, and a relative path counts from where cargo was started.
fn target_directory() -> Option<PathBuf> {
    let program = env::current_exe().ok()?;
    let of_profile = program.ancestors().find(|folder| folder.join(".cargo-build-lock").exists())?;
    of_profile.parent().map(Path::to_owned)
}

/// Where cargo keeps the files of a dependency is its own affair, and only its report tells.
fn build() -> io::Result<PathBuf> {
    let profile = if cfg!(debug_assertions) { "test" } else { "release" };
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    if let Some(folder) = target_directory() {
        cargo.env("CARGO_TARGET_DIR", &folder).env("CARGO_BUILD_BUILD_DIR", &folder);
    }
    // With the whole workspace and a test, cargo chooses the features that it has for `cargo test
    // --workspace`, and so finds the library built. This test needs nothing else.
    cargo.args(["build", "--quiet", "--locked", "--workspace", "--test", "library", "--profile", profile]);
    let output = cargo.args(["--message-format", "json-render-diagnostics"]).output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy_owned(output.stderr)));
    }
    String::from_utf8_lossy_owned(output.stdout)
        .lines()
        .filter_map(|line| miniserde::json::from_str::<Message>(line).ok()?.filenames)
        .flatten()
        .map(PathBuf::from)
        .find(|file| file.ends_with("libemulated_driver.so"))
        .ok_or_else(|| io::Error::other("cargo reports no libemulated_driver.so"))
}

/// Puts the shared library into `folder` under the names by which programs look for the driver and for NCCL:
/// what starts with the folder in `LD_LIBRARY_PATH` uses it.
///
/// The folder should have nothing else in it. Beside the programs, where cargo has them look for libraries,
/// the name would hide the driver of a machine that has one.
///
/// # Errors
///
/// Those of [`library`], and what goes wrong with the files.
pub fn place(folder: &Path) -> io::Result<()> {
    let library = library()?;
    fs::create_dir_all(folder)?;
    for name in ["libcuda.so", "libnccl.so.2"] {
        let link = folder.join(name);
        if fs::read_link(&link).ok().as_ref() != Some(&library) {
            let _ = fs::remove_file(&link);
            make_link(&library, &link)?;
        }
    }
    Ok(())
}

#[cfg(unix)]
fn make_link(library: &Path, link: &Path) -> io::Result<()> {
    match std::os::unix::fs::symlink(library, link) {
        // Another process was faster.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        other => other,
    }
}

#[cfg(not(unix))]
fn make_link(_: &Path, _: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
