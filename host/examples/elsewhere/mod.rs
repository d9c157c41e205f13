//! Starts a program that has a package of its own, so that the other examples need not build its
//! dependencies.

use serde_json::Value;
use std::error::Error;
use std::process::{Command, ExitCode, Stdio};

/// Builds `program` of this workspace with these `options` of cargo, and runs it with the arguments and
/// standard streams of this process.
pub(crate) fn run(program: &str, options: &[&str]) -> ExitCode {
    built_and_run(program, options).unwrap_or_else(|error| {
        eprintln!("`{program}` could not be started: {error}");
        ExitCode::FAILURE
    })
}

fn built_and_run(program: &str, options: &[&str]) -> Result<ExitCode, Box<dyn Error>> {
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/../Cargo.toml");
    // Not the cargo that has built this: started without rustup, it would compile the dependencies with the
    // default toolchain.
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--quiet", "--message-format=json-render-diagnostics", "--manifest-path", manifest]);
    let report = cargo.args(["--bin", program]).args(options).stderr(Stdio::inherit()).output()?.stdout;
    let path = serde_json::Deserializer::from_slice(&report)
        .into_iter::<Value>()
        .flatten()
        .filter(|message| message["target"]["name"] == program)
        .find_map(|message| message["executable"].as_str().map(String::from));
    let status =
        Command::new(path.ok_or("cargo has not built it")?).args(std::env::args_os().skip(1)).status()?;
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1).into())
}
