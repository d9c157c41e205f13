//! Builds the emulated driver's shared library, and installs it where a program loads it instead of CUDA's.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::{env, fs, io};

/// The environment variable that holds the path of an already built shared library. A program passes it to
/// its child processes, so that they need not run cargo.
pub const LIBRARY_VARIABLE: &str = "EMULATED_DRIVER";

/// Returns whether [`library`] can find or build the shared library. That is usually not so if the program
/// was copied to another machine.
#[must_use]
pub fn is_available() -> bool {
    let can_build = [env!("CARGO"), env!("CARGO_MANIFEST_PATH")].iter().all(|file| Path::new(file).exists());
    can_build || env::var_os(LIBRARY_VARIABLE).is_some()
}

/// Returns the path of the shared library: the file that [`LIBRARY_VARIABLE`] names, or else one that cargo
/// builds.
///
/// # Errors
///
/// Fails if the variable names a missing file, or if cargo fails.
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

/// Returns the target directory in which cargo built this program. The environment cannot tell:
/// `--target-dir` sets no variable, and a relative path depends on where cargo was started.
fn target_directory() -> Option<PathBuf> {
    let program = env::current_exe().ok()?;
    let of_profile = program.ancestors().find(|folder| folder.join(".cargo-build-lock").exists())?;
    of_profile.parent().map(Path::to_owned)
}

/// Builds the shared library. Its path comes from cargo's JSON output, since cargo's layout is not stable.
fn build() -> io::Result<PathBuf> {
    let profile = if cfg!(debug_assertions) { "test" } else { "release" };
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    if let Some(folder) = target_directory() {
        cargo.env("CARGO_TARGET_DIR", &folder).env("CARGO_BUILD_BUILD_DIR", &folder);
    }
    // Building a test of the whole workspace selects the same features as `cargo test --workspace`, so
    // cargo finds the library already built. The test `library` depends on nothing else.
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

/// Creates links to the shared library in `folder`, under the file names of the CUDA driver and of NCCL. A
/// program that starts with `folder` in `LD_LIBRARY_PATH` then uses the emulated driver.
///
/// Use a dedicated folder. Cargo adds the folder of its executables to the library path, so links there would
/// hide a machine's real driver.
///
/// # Errors
///
/// Fails if [`library`] fails, or if the folder or the links cannot be created.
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
