//! Keeps the build machine's paths out of a wheel. By default, rustc embeds a source file's path in every
//! panic message.

use super::files_under;
use super::tools::Tools;
use crate::device::{RUST_SRC_VARIABLE, Toolchain};
use crate::workspace;
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};

/// The build machine's folders that contain sources, each with the neutral name that replaces its path.
pub(super) struct BuilderPaths(Vec<(PathBuf, &'static str)>);

impl BuilderPaths {
    pub(super) fn find(tools: &Tools) -> Result<Self> {
        let cargo =
            std::env::var_os("CARGO_HOME").context("CARGO_HOME is not set: run this as `cargo xtask`")?;
        let mut folders = vec![
            (workspace::root().to_owned(), "cluster-topk"),
            (tools.work.clone(), "work"),
            (cargo.into(), "cargo"),
            (Toolchain::named(tools.toolchain.clone())?.sysroot, "rust"),
        ];
        // The standard library of another processor may be built from these sources.
        if let Some(sources) = std::env::var_os(RUST_SRC_VARIABLE).filter(|sources| !sources.is_empty()) {
            // Without a slash at its end.
            folders.push((Path::new(&sources).components().collect(), "library"));
        }
        Ok(Self(folders))
    }

    /// Returns the value of `CARGO_ENCODED_RUSTFLAGS` that makes rustc replace the paths by their neutral
    /// names.
    pub(super) fn rustflags(&self) -> String {
        let flags =
            self.0.iter().map(|(folder, name)| format!("--remap-path-prefix={}={name}", folder.display()));
        Vec::from_iter(flags).join("\x1f")
    }

    /// Fails if any file in the unpacked `wheel` contains a path inside one of the folders.
    pub(super) fn check(&self, wheel: &Path) -> Result<()> {
        for file in files_under(wheel)? {
            let bytes = fs::read(&file)?;
            let text = String::from_utf8_lossy(&bytes);
            for (folder, _) in &self.0 {
                let folder = format!("{}/", folder.display());
                ensure!(!text.contains(&folder), "{} names the builder's folder {folder}", file.display());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::BuilderPaths;
    use crate::process;
    use std::fs;
    use std::process::Command;

    #[test]
    fn the_flags_remove_what_the_check_finds() {
        let folder = tempfile::tempdir().unwrap();
        let sources = folder.path();
        let wheel = sources.join("wheel");
        fs::create_dir_all(&wheel).unwrap();
        fs::write(sources.join("lib.rs"), "#[unsafe(no_mangle)] pub fn fail() { panic!() }").unwrap();
        let paths = BuilderPaths(vec![("/nowhere".into(), "other"), (sources.into(), "sources")]);
        let is_clean = |flags: &[&str]| {
            let mut rustc = Command::new("rustc");
            rustc.args(["--crate-type=lib", "--emit=obj"]).args(flags).arg(sources.join("lib.rs"));
            process::run(rustc.arg("--out-dir").arg(&wheel)).unwrap();
            paths.check(&wheel).is_ok()
        };
        let found = [is_clean(&[]), is_clean(&Vec::from_iter(paths.rustflags().split('\x1f')))];
        assert_eq!(found, [false, true]);
    }
}
