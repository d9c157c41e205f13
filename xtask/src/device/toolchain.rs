//! Finds the nightly toolchain that builds the device code.
//!
//! Only the tested nightly is accepted by default. Nightlies differ in how they treat barriers, unrolled
//! loops and registers, and those differences show only on a GPU.

use crate::process;
use anyhow::{Context, Result, bail};
use std::path::PathBuf;
use std::process::Command;

/// The name of the toolchain that the device code was tested with.
const TESTED: &str = "nightly-2026-05-20";
/// The commit of the tested compiler, which identifies it whatever the toolchain is called.
const TESTED_COMMIT: &str = "e50aa6fba4e63ab34c72bf9acfd2c307c1155d1a";
/// The environment variable that names a toolchain to use instead of the tested one.
const OVERRIDE: &str = "CLUSTER_TOPK_DEVICE_TOOLCHAIN";

/// A toolchain that rustup has installed.
#[derive(Debug)]
pub(crate) struct Toolchain {
    /// The name by which rustup knows it.
    name: String,
    /// The compiler's `release`, like `1.97.0-nightly`.
    pub(crate) release: String,
    /// The compiler's commit date and hash, to tell two of the same release apart.
    pub(crate) commit: String,
    pub(crate) sysroot: PathBuf,
}

impl Toolchain {
    /// Returns the toolchain that [`OVERRIDE`] names, or else the tested one, which may be installed as
    /// `nightly`.
    ///
    /// # Errors
    ///
    /// Fails if the toolchain is not installed, or if it falls back to a `nightly` that is not the tested
    /// one.
    pub(crate) fn find() -> Result<Self> {
        if let Ok(name) = std::env::var(OVERRIDE) {
            let other = Self::named(name)?;
            eprintln!("{OVERRIDE}: building with {}, not with the tested {TESTED}", other.compiler());
            return Ok(other);
        }
        let installed = process::stdout(Command::new("rustup").args(["toolchain", "list"]))
            .context("the device code needs a nightly compiler, by rustup")?;
        let by_name = installed.lines().any(|line| line.starts_with(TESTED));
        let found = Self::named(if by_name { TESTED } else { "nightly" }.to_owned())?;
        if !is_tested(&found.commit) {
            bail!(
                "the device code is tested with {TESTED}, and `{}` is {}. `rustup toolchain install \
                 {TESTED} --component clippy,rust-src`, and it is used; or set {OVERRIDE}={} to try this one",
                found.name,
                found.compiler(),
                found.name,
            );
        }
        Ok(found)
    }

    /// Returns the toolchain that rustup knows as `name`.
    pub(crate) fn named(name: String) -> Result<Self> {
        let run = |arguments: &[&str]| {
            let mut rustc = clean(Command::new("rustup"));
            process::stdout(rustc.args(["run", &name, "rustc"]).args(arguments)).with_context(|| {
                format!(
                    "no toolchain `{name}`; `rustup toolchain install {TESTED} --component clippy,rust-src`"
                )
            })
        };
        let version = run(&["-vV"])?;
        let field = |key: &str| {
            let value = version.lines().find_map(|line| line.strip_prefix(key));
            value.map(|v| v.trim().to_owned()).with_context(|| format!("`rustc -vV` prints no `{key}`"))
        };
        let release = field("release:")?;
        let commit = format!("{} {}", field("commit-date:")?, field("commit-hash:")?);
        let sysroot = PathBuf::from(run(&["--print", "sysroot"])?.trim());
        Ok(Self { name, release, commit, sysroot })
    }

    /// Returns the compiler's release and commit.
    pub(crate) fn compiler(&self) -> String {
        format!("{} ({})", self.release, self.commit)
    }

    /// Returns a command for the toolchain's cargo, without the environment variables that an enclosing cargo
    /// has set.
    pub(crate) fn cargo(&self) -> Command {
        let mut command = clean(Command::new("rustup"));
        command.args(["run", &self.name, "cargo"]);
        command
    }
}

/// Whether a compiler's commit date and hash are those of the tested one.
fn is_tested(commit: &str) -> bool {
    commit.split(' ').next_back() == Some(TESTED_COMMIT)
}

/// Returns the major and minor part of a version, such as `1.97` for `1.97.0-nightly`.
pub(crate) fn major_minor(version: &str) -> Option<&str> {
    let (first, rest) = version.split_once('.')?;
    let minor = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
    (minor > 0).then(|| version.get(..first.len() + 1 + minor)).flatten()
}

/// Takes away what a cargo that runs this program hands down: its flags would reach the device build, and its
/// toolchain would override the one asked for. What says how to reach registries stays.
fn clean(mut command: Command) -> Command {
    const KEPT: &[&str] = &["CARGO_HOME", "CARGO_HTTP_", "CARGO_NET_", "CARGO_REGISTRIES_", "CARGO_SOURCE_"];
    for (name, _) in std::env::vars_os() {
        let Some(text) = name.to_str() else { continue };
        let of_cargo = text.starts_with("CARGO") && !KEPT.iter().any(|kept| text.starts_with(kept));
        let of_rustc = text.starts_with("RUSTC") || text.starts_with("RUSTDOC") || text == "RUSTFLAGS";
        if of_cargo || of_rustc || text == "RUSTUP_TOOLCHAIN" || text == "MAKEFLAGS" {
            command.env_remove(text);
        }
    }
    command
}

#[cfg(test)]
mod tests {
    use super::{is_tested, major_minor};

    #[test]
    fn one_compiler_is_accepted() {
        assert!(is_tested("2026-05-19 e50aa6fba4e63ab34c72bf9acfd2c307c1155d1a"));
        assert!(!is_tested("2026-05-20 0123456789abcdef0123456789abcdef01234567"));
        assert!(!is_tested(""));
    }

    #[test]
    fn versions_compare_by_major_and_minor() {
        assert_eq!(major_minor("1.97.0-nightly"), Some("1.97"));
        assert_eq!(major_minor("1.97.1+dfsg1-1~bpo13+1"), Some("1.97"));
        assert_eq!(major_minor("1.9"), Some("1.9"));
        assert_eq!(major_minor("1."), None);
        assert_eq!(major_minor("nightly"), None);
    }
}
