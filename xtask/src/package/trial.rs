//! Tests the crates as a user would get them: built from their package files alone, outside the workspace.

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

/// The numbers of PTX modules and cubins that a build of the library embeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Embedded {
    pub(super) modules: usize,
    pub(super) cubins: usize,
}

/// Unpacks `files`, and builds and runs a program with them, which must embed `all` device code. Then
/// corrupts one file at a time, and checks that the library leaves out exactly the affected code.
pub(super) fn run(files: &[PathBuf], all: Embedded, toolchain: &str, target: Option<&Path>) -> Result<()> {
    let scratch = Scratch::new()?;
    let target = match target {
        Some(target) => std::path::absolute(target)?,
        None => scratch.join("target"),
    };
    let unpacked = files.iter().map(|file| scratch.unpack(file)).collect::<Result<_>>()?;
    scratch.copy_program("ci/packaged")?;
    let trial = Trial { scratch, unpacked, toolchain, target };
    trial.unpacked.iter().try_for_each(|package| check_licences(package))?;
    trial.expect("the packages as they are", all)?;
    trial.examples()?;
    let [abi, _, sm_90, host] = &trial.unpacked[..] else {
        bail!("there are {} packages", trial.unpacked.len())
    };
    let (none, one_cubin_less) =
        (Embedded { modules: 0, cubins: 0 }, Embedded { cubins: all.cubins - 1, ..all });
    // Without the fault before it, that of `abi` would not show.
    let longer = |bytes: &[u8]| [bytes, b"// one line more\n"].concat();
    trial.with_fault(
        "a cubin that is not whole",
        &some_module(&sm_90.join("modules"))?,
        longer,
        one_cubin_less,
    )?;
    let of_other_ptx =
        |index: &[u8]| String::from_utf8_lossy(index).replace("\nwarp_32 ", "\nwarp_32 0").into_bytes();
    trial.with_fault("a cubin of other PTX", &sm_90.join("index.txt"), of_other_ptx, one_cubin_less)?;
    trial.with_fault(
        "a module that is not whole",
        &some_module(&host.join("prebuilt/modules"))?,
        longer,
        none,
    )?;
    trial.with_fault("another `abi`", &abi.join("src/lib.rs"), longer, none)?;
    trial.expect("all put right", all)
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
        let (host, others) = self.unpacked.split_last().context("there is no package")?;
        let mut cargo = cargo(self.toolchain);
        cargo.current_dir(host).args(["check", "--quiet", "--lib", "--examples"]);
        cargo.args(PACKAGES.iter().zip(others).flat_map(|(name, path)| patch(name, path)));
        process::run(cargo.env("CARGO_TARGET_DIR", &self.target))
    }

    /// Builds the program and runs it; fails unless exactly so much is embedded.
    fn expect(&self, what: &str, wanted: Embedded) -> Result<()> {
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
                && !id.contains("cluster-topk-sm")
        };
        let out_dir = messages.iter().find(is_script).and_then(|message| message.out_dir.as_ref());
        let generated = out_dir.context("the library's build script did not run")?.join("modules.rs");
        let generated = fs::read_to_string(generated)?;
        let [modules, cubins] = ["EmbeddedModule {", "Cubin {"].map(|item| generated.matches(item).count());
        let found = Embedded { modules, cubins };
        ensure!(found == wanted, "{what}: there is {found:?}, and should be {wanted:?}");
        let program = messages.iter().find_map(|message| message.executable.as_ref());
        let said = process::stdout(&mut Command::new(program.context("cargo built no program")?))?;
        let any = said.starts_with("device code");
        ensure!(any == (modules > 0), "{what}: the program says: {said}");
        println!("{what}: {modules} modules and {cubins} cubins are embedded; {}", said.trim_end());
        Ok(())
    }

    /// Changes `file`, after which only `left` may be embedded, and puts the file right again.
    fn with_fault(
        &self,
        what: &str,
        file: &Path,
        change: impl Fn(&[u8]) -> Vec<u8>,
        left: Embedded,
    ) -> Result<()> {
        let whole = fs::read(file)?;
        fs::write(file, change(&whole))?;
        self.expect(what, left)?;
        Ok(fs::write(file, whole)?)
    }
}
