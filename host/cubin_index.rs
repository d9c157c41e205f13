//! A folder of cubins for one architecture: a compressed cubin for each module in `modules`, and `index.txt`,
//! which says what PTX each was made from. It stands alone, so that the build script and `xtask` can include
//! it.

use super::source_hash::hash_paths;
use std::fs;
use std::path::{Path, PathBuf};

/// The variable that names a folder with further such folders, each named after its architecture.
pub(crate) const EXTRA_CUBINS_ENV_VAR: &str = "CLUSTER_TOPK_CUBINS";

/// The module of the empty kernel, with which an engine asks what the driver allows.
pub(crate) const EMPTY_MODULE_NAME: &str = "empty";

/// A line of `index.txt`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CubinEntry {
    pub(crate) module: String,
    /// The hash of the file in which the library stores the module's PTX.
    pub(crate) ptx_hash: String,
    /// The hash of the compressed cubin.
    pub(crate) cubin_hash: String,
    /// The hash of the text that ptxas has assembled.
    pub(crate) text_hash: String,
}

impl CubinEntry {
    /// The line for the files as they are now. `host` is the library's folder.
    pub(crate) fn from_files(host: &Path, folder: &Path, module: &str, text_hash: &str) -> Option<Self> {
        let ptx = match module {
            EMPTY_MODULE_NAME => "src/gpu/driver/empty.ptx".to_owned(),
            _ => format!("prebuilt/modules/{module}.zst"),
        };
        Some(Self {
            module: module.to_owned(),
            ptx_hash: hash_paths(host, &[&ptx]).ok()?,
            cubin_hash: cubin_hash(folder, module)?,
            text_hash: text_hash.to_owned(),
        })
    }

    /// Whether the cubin is whole, and was made from the PTX that the library in `host` has.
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

/// The lines of a folder's index. A folder without one has no cubins.
pub(crate) fn read_entries(folder: &Path) -> Vec<CubinEntry> {
    let text = fs::read_to_string(index_path(folder)).unwrap_or_default();
    let entry = |line: &str| {
        let words = Vec::from_iter(line.split(' ').map(str::to_owned));
        let [module, ptx_hash, cubin_hash, text_hash] = words.try_into().ok()?;
        Some(CubinEntry { module, ptx_hash, cubin_hash, text_hash })
    };
    text.lines().filter(|line| !line.starts_with('#')).filter_map(entry).collect()
}
