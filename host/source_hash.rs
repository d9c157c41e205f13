//! Hashes source files, to detect whether the prebuilt device code is out of date. This file depends only on
//! the standard library, so that both the build script and `xtask` can include it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The files and folders from which the device code is built, relative to the workspace's root.
const DEVICE_SOURCE_PATHS: &[&str] = &["abi/Cargo.toml", "abi/src", "device/Cargo.toml", "device/src"];

/// The planner's folder in `abi`, which all hashes skip. The device build leaves the planner out, so changing
/// it cannot change a kernel.
pub(crate) const PLANNER_DIR: &str = "src/plan/";

/// Returns the hash of the device code's sources. `root` is the workspace's root.
pub(crate) fn source_hash(root: &Path) -> io::Result<String> {
    hash_paths(root, DEVICE_SOURCE_PATHS)
}

/// Returns the 64-bit FNV-1a hash of the files and folders `sources` under `root`, as 16 hexadecimal digits.
///
/// The files are hashed in the order of their relative paths. Each file contributes its path (with `/` as the
/// separator), a zero byte, its length as 8 little-endian bytes, and its contents.
pub(crate) fn hash_paths(root: &Path, sources: &[&str]) -> io::Result<String> {
    let mut files = Vec::new();
    for source in sources {
        collect_files(root, Path::new(source), &mut files)?;
    }
    files.retain(|(name, _)| !name.contains(PLANNER_DIR));
    files.sort();
    let mut hash = 0xcbf2_9ce4_8422_2325;
    for (name, path) in files {
        let contents = fs::read(path)?;
        fnv1a_update(&mut hash, name.as_bytes());
        fnv1a_update(&mut hash, &[0]);
        fnv1a_update(&mut hash, &(contents.len() as u64).to_le_bytes());
        fnv1a_update(&mut hash, &contents);
    }
    Ok(format!("{hash:016x}"))
}

fn fnv1a_update(hash: &mut u64, bytes: &[u8]) {
    for byte in bytes {
        *hash = (*hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    }
}

/// Appends the file `relative`, or all files under that folder, to `files`. Each entry is the path relative
/// to `root`, with `/` as the separator, and the full path.
fn collect_files(root: &Path, relative: &Path, files: &mut Vec<(String, PathBuf)>) -> io::Result<()> {
    let path = root.join(relative);
    if !path.is_dir() {
        let parts: Vec<_> = relative.iter().map(|part| part.to_string_lossy()).collect();
        files.push((parts.join("/"), path));
        return Ok(());
    }
    for entry in fs::read_dir(path)? {
        collect_files(root, &relative.join(entry?.file_name()), files)?;
    }
    Ok(())
}
