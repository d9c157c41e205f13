//! A copy of the device code's sources whose version never changes.
//!
//! Cargo hashes a package's version into the names of its symbols, and their order affects what LLVM makes of
//! a kernel. Compiled in the workspace, modules would change with each release.

use crate::workspace;
use anyhow::{Context, Result};
use std::fs;
use std::path::{Path, PathBuf};
use toml::{Table, Value};

/// The version with which the modules in `host/prebuilt` were first compiled.
const VERSION: &str = "0.2.0";

/// The device crate and the packages that its manifest names.
const MEMBERS: [&str; 3] = ["abi", "device", "emulate"];

/// Makes the copy, a workspace of its own, and gives its root.
pub(super) fn copy() -> Result<PathBuf> {
    let (from, to) = (workspace::root(), workspace::device_dir().join("sources"));
    if to.exists() {
        fs::remove_dir_all(&to)?;
    }
    for member in MEMBERS {
        copy_folder(&from.join(member), &to.join(member))?;
    }
    fs::copy(from.join("Cargo.lock"), to.join("Cargo.lock"))?;
    let original = fs::read_to_string(from.join("Cargo.toml"))?.parse()?;
    let manifest = manifest(original).context("the workspace's manifest lacks a table")?;
    fs::write(to.join("Cargo.toml"), manifest.to_string())?;
    Ok(to)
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
