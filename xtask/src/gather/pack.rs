//! Compresses the folder that `cargo xtask gather` has built into one small archive.

use crate::process;
use anyhow::{Context, Result};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Writes `FOLDER.tar.xz` beside the folder.
pub(super) fn pack(folder: &Path) -> Result<()> {
    let folder = folder.canonicalize()?;
    let (parent, name) = folder.parent().zip(folder.file_name()).context("the folder has no name")?;
    let archive = folder.with_added_extension("tar.xz");
    // Many programs hold the same kernels and the same runtime. One thread with a large dictionary stores
    // them once.
    let xz = "--use-compress-program=xz --threads=1 --lzma2=preset=6,dict=128MiB";
    process::run(
        Command::new("tar").args(["--sort=name", xz, "-cf"]).arg(&archive).arg("-C").arg(parent).arg(name),
    )?;
    println!("{}: {:.1} MiB", archive.display(), fs::metadata(&archive)?.len() as f64 / f64::from(1 << 20));
    Ok(())
}
