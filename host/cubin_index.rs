//! Reads a folder with the cubins for one architecture. Its subfolder `modules` has a compressed cubin for
//! each module, and its `index.txt` records the PTX from which each cubin was assembled.
//!
//! This file depends only on `source_hash`, so that both the build script and `xtask` can include it.

use super::source_hash::hash_paths;
use std::fs;
use std::path::{Path, PathBuf};

/// The environment variable that adds cubins for more architectures. It names a folder that contains one
/// cubin folder per architecture, named after that architecture.
pub(crate) const EXTRA_CUBINS_ENV_VAR: &str = "CLUSTER_TOPK_CUBINS";

/// The name of the module with an empty kernel, which the GPU engine loads to query the device's limits.
pub(crate) const EMPTY_MODULE_NAME: &str = "empty";

/// A line of `index.txt`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CubinEntry {
    pub(crate) module: String,
    /// The hash of the file in which the library stores the module's PTX.
    pub(crate) ptx_hash: String,
    /// The hash of the compressed cubin.
    pub(crate) cubin_hash: String,
    /// Identifies the PTX text that was assembled, and the version of ptxas that assembled it.
    pub(crate) text_hash: String,
}

impl CubinEntry {
    /// Creates the entry for `module` by hashing its current files, or returns `None` if one cannot be read.
    /// `host` is the library's folder, and `folder` is the cubin folder.
    pub(crate) fn from_files(host: &Path, folder: &Path, module: &str, text_hash: &str) -> Option<Self> {
        let ptx_path = match module {
            EMPTY_MODULE_NAME => "src/gpu/driver/empty.ptx".to_owned(),
            _ => format!("prebuilt/modules/{module}.zst"),
        };
        Some(Self {
            module: module.to_owned(),
            ptx_hash: hash_paths(host, &[&ptx_path]).ok()?,
            cubin_hash: cubin_hash(folder, module)?,
            text_hash: text_hash.to_owned(),
        })
    }

    /// Returns whether the cubin is intact, and was assembled from the current PTX of the library in `host`.
    pub(crate) fn is_up_to_date(&self, host: &Path, folder: &Path) -> bool {
        Self::from_files(host, folder, &self.module, &self.text_hash).as_ref() == Some(self)
    }
}

pub(crate) fn index_path(folder: &Path) -> PathBuf {
    folder.join("index.txt")
}

pub(crate) fn cubin_path(folder: &Path, module: &str) -> PathBuf {
    folder.join(format!("modules/{module}.zst"))
}

pub(crate) fn cubin_hash(folder: &Path, module: &str) -> Option<String> {
    hash_paths(folder, &[&format!("modules/{module}.zst")]).ok()
}

/// Returns the entries of the index in `folder`, or no entries if it has no index.
pub(crate) fn read_entries(folder: &Path) -> Vec<CubinEntry> {
    let text = fs::read_to_string(index_path(folder)).unwrap_or_default();
    let parse_line = |line: &str| {
        let words = Vec::from_iter(line.split(' ').map(str::to_owned));
        let [module, ptx_hash, cubin_hash, text_hash] = words.try_into().ok()?;
        Some(CubinEntry { module, ptx_hash, cubin_hash, text_hash })
    };
    text.lines().filter(|line| !line.starts_with('#')).filter_map(parse_line).collect()
}
