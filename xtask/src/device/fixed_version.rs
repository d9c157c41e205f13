//! Copies the device code's sources to a separate workspace, with a fixed package version and an empty
//! planner.
//!
//! Cargo hashes a package's version into its symbol names, and the order of the symbols affects LLVM's
//! output. If the kernels were compiled in the real workspace, the modules would therefore change with every
//! release.
//!
//! The planner is removed because the hash of the sources excludes it. A kernel that used the planner could
//! become stale without anyone noticing.

use super::source_hash::PLANNER_DIR;
use crate::workspace;
use anyhow::{Context, Result};
use std::fs;
use std::path::{Path, PathBuf};
use toml::{Table, Value};

/// The version with which the modules in `host/prebuilt` were first compiled.
const VERSION: &str = "0.2.0";

/// The device crate and the packages that its manifest names.
const MEMBERS: [&str; 3] = ["abi", "device", "emulate"];

/// Creates the copy, and returns the root of its workspace.
pub(super) fn copy() -> Result<PathBuf> {
    let to = workspace::device_dir().join("sources");
    if to.exists() {
        fs::remove_dir_all(&to)?;
    }
    copy_to(&to).map(|()| to)
}

fn copy_to(to: &Path) -> Result<()> {
    let from = workspace::root();
    for member in MEMBERS {
        copy_folder(&from.join(member), &to.join(member))?;
    }
    let planner = to.join("abi").join(PLANNER_DIR);
    fs::remove_dir_all(&planner)?;
    fs::create_dir(&planner)?;
    fs::write(planner.join("mod.rs"), "//! The device build has no planner.\n")?;
    fs::copy(from.join("Cargo.lock"), to.join("Cargo.lock"))?;
    let original = fs::read_to_string(from.join("Cargo.toml"))?.parse()?;
    let manifest = manifest(original).context("the workspace's manifest lacks a table")?;
    Ok(fs::write(to.join("Cargo.toml"), manifest.to_string())?)
}

/// The workspace's manifest with only [`MEMBERS`], at [`VERSION`].
fn manifest(mut root: Table) -> Option<Table> {
    // The other profiles name packages that the copy lacks.
    root.get_mut("profile")?.as_table_mut()?.retain(|name, _| name == "release");
    let workspace = root.get_mut("workspace")?.as_table_mut()?;
    workspace.insert("members".into(), Value::from(MEMBERS.to_vec()));
    workspace.remove("default-members");
    workspace.get_mut("package")?.as_table_mut()?.insert("version".into(), VERSION.into());
    for (_, dependency) in workspace.get_mut("dependencies")?.as_table_mut()? {
        if let Some(own) = dependency.as_table_mut().filter(|table| table.contains_key("path")) {
            own.remove("version");
        }
    }
    Some(root)
}

fn copy_folder(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &to)?;
        } else {
            fs::copy(entry.path(), to)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source_hash::source_hash;
    use std::process::Command;

    /// The code that only a GPU runs meets the same copy in the device build.
    #[test]
    fn the_device_crate_uses_nothing_that_is_not_hashed() {
        let copy = tempfile::tempdir().unwrap();
        copy_to(copy.path()).unwrap();
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["check", "--offline", "--package", "cluster-topk-device", "--features", "cluster"]);
        let checked = cargo.args(["--target-dir", "target"]).current_dir(&copy).output().unwrap();
        assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));

        let mut folders = vec![copy.path().join("abi/src"), copy.path().join("device/src")];
        let mut hash = source_hash(copy.path()).unwrap();
        while let Some(folder) = folders.pop() {
            for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
                if path.is_dir() {
                    folders.push(path);
                } else if fs::read_to_string(&path).unwrap().lines().any(|line| !line.starts_with("//")) {
                    fs::write(&path, "").unwrap();
                    let before = std::mem::replace(&mut hash, source_hash(copy.path()).unwrap());
                    assert_ne!(before, hash, "{} is not hashed", path.display());
                }
            }
        }
    }
}
