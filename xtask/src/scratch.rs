//! A temporary folder outside the checkout, in which packages are tested.

use crate::{process, workspace};
use anyhow::{Context, Result};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// A temporary folder, which is deleted when this value is dropped.
pub(crate) struct Scratch(TempDir);

impl Scratch {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self(TempDir::with_prefix("cluster-topk-packages-")?))
    }

    pub(crate) fn join(&self, name: impl AsRef<Path>) -> PathBuf {
        self.0.path().join(name)
    }

    /// Unpacks a crate, a source package or a wheel, and returns the folder with its files.
    pub(crate) fn unpack(&self, file: &Path) -> Result<PathBuf> {
        let folder = self.join(file.file_stem().context("a package file has a name")?);
        fs::create_dir_all(&folder)?;
        if file.extension().is_some_and(|extension| extension == "whl") {
            process::run(
                Command::new("python3").args(["-m", "zipfile", "--extract"]).arg(file).arg(&folder),
            )?;
        } else {
            let mut tar = Command::new("tar");
            process::run(tar.args(["--strip-components=1", "-xzf"]).arg(file).arg("-C").arg(&folder))?;
        }
        Ok(folder)
    }

    /// Copies the single-file Cargo package in the workspace's folder `from` to the subfolder `program`.
    pub(crate) fn copy_program(&self, from: &str) -> Result<()> {
        fs::create_dir_all(self.join("program/src"))?;
        for file in ["Cargo.toml", "src/main.rs"] {
            fs::copy(workspace::root().join(from).join(file), self.join("program").join(file))?;
        }
        Ok(())
    }
}
