//! Starts a program that has a package of its own, so that the other examples need not build its dependencies.

use std::process::{Command, ExitCode};

/// Runs `package` of this workspace with the arguments and standard streams of this process.
pub(crate) fn run(package: &str) -> ExitCode {
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/../Cargo.toml");
    // Not the cargo that has built this: started without rustup, it would compile the dependencies with the default toolchain.
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["run", "--quiet", "--release", "--manifest-path", manifest, "--package", package, "--"]);
    match cargo.args(std::env::args_os().skip(1)).status() {
        Ok(status) => status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1).into(),
        Err(error) => {
            eprintln!("cargo could not be started to run `{package}`: {error}");
            ExitCode::FAILURE
        }
    }
}
