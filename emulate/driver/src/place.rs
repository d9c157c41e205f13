//! How a program gets the emulated driver in place of CUDA's.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// The shared library, which cargo builds beside the programs that depend on this crate. A program that was
/// copied elsewhere has none.
#[must_use]
pub fn library() -> Option<PathBuf> {
    let library = env::current_exe().ok()?.with_file_name("libemulated_driver.so");
    library.exists().then_some(library)
}

/// Puts the shared library into `folder` under the names by which programs look for the driver and for NCCL:
/// what starts with the folder in `LD_LIBRARY_PATH` uses it.
///
/// The folder should have nothing else in it. Beside the programs, where cargo has them look for libraries,
/// the name would hide the driver of a machine that has one.
///
/// # Errors
///
/// [`NotFound`](io::ErrorKind::NotFound) without a [`library`], and what goes wrong with the files.
pub fn place(folder: &Path) -> io::Result<()> {
    let library = library().ok_or(io::ErrorKind::NotFound)?;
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
