//! `target/device/manifest.json`, which describes the output of the last device build.

use crate::workspace;
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::PathBuf;

/// The modules of a device build, and the sources and compiler that produced them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    /// The hash of the device code's sources, from `source_hash`.
    pub(crate) source_hash: String,
    /// The hash of the code that runs the compiler and splits its output.
    pub(crate) builder_hash: String,
    /// The compiler's release and commit.
    pub(crate) compiler: String,
    /// The hash of the sources of `core`.
    pub(crate) core_hash: String,
    /// The compiler's flags and the crate's features, of all targets.
    pub(crate) flags: Vec<String>,
    pub(crate) modules: Vec<Module>,
}

/// A PTX module, at `target/device/<target>/<name>.ptx`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Module {
    pub(crate) target: String,
    pub(crate) name: String,
    pub(crate) entries: Vec<String>,
}

impl Module {
    pub(crate) fn path(&self) -> PathBuf {
        workspace::device_dir().join(&self.target).join(&self.name).with_extension("ptx")
    }
}

impl Manifest {
    fn path() -> PathBuf {
        workspace::device_dir().join("manifest.json")
    }

    /// Returns the manifest of the last build, unless it or one of its modules is missing.
    pub(crate) fn read() -> Option<Self> {
        let manifest: Self = serde_json::from_str(&fs::read_to_string(Self::path()).ok()?).ok()?;
        manifest.modules.iter().all(|module| module.path().exists()).then_some(manifest)
    }

    pub(crate) fn write(&self) -> Result<()> {
        let text = serde_json::to_string_pretty(self)? + "\n";
        fs::write(Self::path(), text).with_context(|| format!("cannot write {}", Self::path().display()))
    }

    /// Deletes the manifest. Call this before changing the modules, so that an old manifest never describes
    /// new files.
    pub(crate) fn remove() -> Result<()> {
        match fs::remove_file(Self::path()) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(e.into()),
            _ => Ok(()),
        }
    }
}
