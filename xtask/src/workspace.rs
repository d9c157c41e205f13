//! The paths of the workspace, and of the device build's output.

use std::path::{Path, PathBuf};

/// Returns the workspace's root folder.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap_or(Path::new("."))
}

/// Returns the folder for everything that the device build produces or downloads. It does not follow cargo's
/// target directory, so that other crates' build scripts can always find it.
pub(crate) fn device_dir() -> PathBuf {
    root().join("target/device")
}
