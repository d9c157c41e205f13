//! Whether the packages do for a user what they should: built from their files alone, away from the
//! workspace.

use super::{PACKAGES, cargo, check_licences, patch};
use crate::process;
use crate::scratch::Scratch;
use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The unpacked packages, and a program that depends on them.
struct Trial<'a> {
    scratch: Scratch,
    unpacked: Vec<PathBuf>,
    toolchain: &'a str,
    target: PathBuf,
}

/// Unpacks `files`, and builds and runs a program with them, which must find exactly `modules` modules; then
/// twice more with a fault, which must keep all of them out.
pub(super) fn run(files: &[PathBuf], modules: usize, toolchain: &str, target: Option<&Path>) -> Result<()> {
    let scratch = Scratch::new()?;
    let target = match target {
        Some(target) => std::path::absolute(target)?,
        None => scratch.join("target"),
    };
    let unpacked = files.iter().map(|file| scratch.unpack(file)).collect::<Result<_>>()?;
    scratch.copy_program("ci/packaged")?;
    let trial = Trial { scratch, unpacked, toolchain, target };
    trial.unpacked.iter().try_for_each(|package| check_licences(package))?;
    trial.expect("the packages as they are", modules)?;
    trial.examples()?;
    let [abi, host] = &trial.unpacked[..] else { bail!("there are {} packages", trial.unpacked.len()) };
    // Without the first fault the second would not show.
    let module = some_module(&host.join("prebuilt/modules"))?;
    trial.with_fault("a module that is not whole", &module, "// one line more\n")?;
    trial.with_fault("another `abi`", &abi.join("src/lib.rs"), "// one line more\n")?;
    trial.expect("both put right", modules)
}

fn some_module(directory: &Path) -> Result<PathBuf> {
    let first = fs::read_dir(directory)?.next().context("there are no modules")?;
    Ok(first?.path())
}

/// A line of cargo's report, as far as it matters.
#[derive(Deserialize)]
struct Message {
    reason: String,
    package_id: Option<String>,
    out_dir: Option<PathBuf>,
    executable: Option<PathBuf>,
}

impl Trial<'_> {
    /// A cargo that takes the packages for those of the registry.
    fn cargo(&self) -> Command {
        let mut cargo = cargo(self.toolchain);
        for (name, path) in PACKAGES.iter().zip(&self.unpacked) {
            cargo.args(patch(name, path));
        }
        cargo.env("CARGO_TARGET_DIR", &self.target).stdin(Stdio::null());
        cargo
    }

    /// The library and its examples, of the unpacked package.
    fn examples(&self) -> Result<()> {
        let [abi, host] = &self.unpacked[..] else { bail!("there are {} packages", self.unpacked.len()) };
        let mut cargo = cargo(self.toolchain);
        cargo.current_dir(host).args(["check", "--quiet", "--lib", "--examples"]);
        cargo.args(patch(PACKAGES[0], abi));
        process::run(cargo.env("CARGO_TARGET_DIR", &self.target))
    }

    /// Builds the program and runs it; fails unless exactly `modules` modules are embedded.
    fn expect(&self, what: &str, modules: usize) -> Result<()> {
        let mut cargo = self.cargo();
        cargo.current_dir(self.scratch.join("program")).args(["build", "--quiet"]);
        cargo.args(["--message-format", "json-render-diagnostics"]).stderr(Stdio::inherit());
        let report = process::stdout(&mut cargo)?;
        let messages: Vec<Message> =
            report.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        let is_script = |message: &&Message| {
            let id = message.package_id.as_deref().unwrap_or_default();
            message.reason == "build-script-executed"
                && id.contains("cluster-topk")
                && !id.contains("cluster-topk-abi")
        };
        let out_dir = messages.iter().find(is_script).and_then(|message| message.out_dir.as_ref());
        let generated = out_dir.context("the library's build script did not run")?.join("modules.rs");
        let embedded = fs::read_to_string(generated)?.matches("Embedded {").count();
        ensure!(embedded == modules, "{what}: {embedded} modules are embedded, {modules} should be");
        let program = messages.iter().find_map(|message| message.executable.as_ref());
        let said = process::stdout(&mut Command::new(program.context("cargo built no program")?))?;
        let any = said.starts_with("device code");
        ensure!(any == (modules > 0), "{what}: the program says: {said}");
        println!("{what}: {embedded} modules are embedded; {}", said.trim_end());
        Ok(())
    }

    /// Adds a line to `file`, which must keep all modules out, and puts the file right again.
    fn with_fault(&self, what: &str, file: &Path, line: &str) -> Result<()> {
        let whole = fs::read(file)?;
        fs::write(file, [&whole, line.as_bytes()].concat())?;
        self.expect(what, 0)?;
        Ok(fs::write(file, whole)?)
    }
}
