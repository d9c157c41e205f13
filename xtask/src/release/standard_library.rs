//! Collects the licence notices of Rust's standard library and of the crates that it links. That code is in
//! every wheel but in no lock file, so cargo-about misses it.

use super::notices::Notice;
use crate::device::Toolchain;
use crate::{package, process};
use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// The toolchain's libraries that are built from Rust's own sources.
const OWN: &[&str] = &[
    "alloc",
    "compiler_builtins",
    "core",
    "panic_abort",
    "panic_unwind",
    "rustc_std_workspace_alloc",
    "rustc_std_workspace_core",
    "rustc_std_workspace_std",
    "std",
    "std_detect",
    "unwind",
];
/// Those that only tests, procedural macros and profiled programs link.
const UNLINKED: &[&str] =
    &["getopts", "proc_macro", "profiler_builtins", "rustc_literal_escaper", "sysroot", "test"];

/// Returns the notices for the standard library of `toolchain`. Its dependencies are fetched through a dummy
/// package in the folder `work`.
pub(super) fn notices(toolchain: &str, work: &Path) -> Result<Vec<Notice>> {
    let Toolchain { sysroot, release, .. } = Toolchain::named(toolchain.to_owned())?;
    let mut notices = of_own_sources(&sysroot.join("share/doc/rust"), &release)?;
    let crates = linked_crates(&sysroot)?;
    for Package { name, version, license, manifest_path } in fetched(&crates, toolchain, work)? {
        // Older crates write a slash.
        let offer = license.unwrap_or_default().replace('/', " OR ");
        let offers_mit = offer.split(" OR ").any(|licence| licence == "MIT");
        ensure!(offers_mit, "{name} {version} of the standard library is not under the MIT licence");
        let mut files =
            ["LICENSE-MIT", "LICENSE-MIT.md"].iter().map(|file| manifest_path.with_file_name(file));
        let text = files.find_map(|file| fs::read_to_string(file).ok());
        let text = text.with_context(|| format!("{name} {version} has no LICENSE-MIT"))?;
        notices.push(Notice { licence: "MIT".into(), crates: format!("{name} {version}"), text });
    }
    Ok(notices)
}

/// From the toolchain's `documents`, which list the holders of each part under its licence.
fn of_own_sources(documents: &Path, release: &str) -> Result<Vec<Notice>> {
    let read = |name: &str| {
        fs::read_to_string(documents.join(name)).with_context(|| format!("the toolchain has no {name}"))
    };
    let page = read("COPYRIGHT-library.html")?;
    let in_tree = page.split("<h2").find(|section| section.starts_with(" id=\"in-tree-files\""));
    let field = |line: &str, name: &str| {
        Some(line.trim().strip_circumfix(&format!("<p><b>{name}:</b> "), "</p>")?.to_owned())
    };
    let mut licence = String::new();
    let mut copyrights = BTreeSet::new();
    for line in in_tree.context("COPYRIGHT-library.html has no in-tree files")?.lines() {
        licence = field(line, "License").unwrap_or(licence);
        let Some(holder) = field(line, "Copyright") else { continue };
        match licence.as_str() {
            // LLVM's exception waives the notices of its licence for code that is compiled into a program.
            "Apache-2.0 OR MIT" | "Apache-2.0 WITH LLVM-exception AND (Apache-2.0 OR MIT)" => {
                copyrights.extend([format!("Copyright (c) {holder}")]);
            }
            // The text of the first names its holder. The second is that of a file for Fuchsia.
            "Unicode-3.0" | "BSD-2-Clause AND (Apache-2.0 OR MIT)" => {}
            other => bail!("a part of the standard library has the unknown licence `{other}`"),
        }
    }
    ensure!(!copyrights.is_empty(), "COPYRIGHT-library.html names no holder");
    let mit = read("licenses/MIT.txt")?;
    let mit = mit.replace("Copyright (c) <year> <copyright holders>", &Vec::from_iter(copyrights).join("\n"));
    let crates = ["std", "core", "alloc", "compiler_builtins"].map(|name| format!("{name} {release}"));
    Ok(vec![
        Notice {
            licence: "MIT".into(),
            crates: format!("{} (Rust's standard library)", crates.join(", ")),
            text: mit,
        },
        Notice {
            licence: "Unicode-3.0".into(),
            crates: format!("core {release}"),
            text: read("licenses/Unicode-3.0.txt")?,
        },
    ])
}

/// Returns the third-party crates that the standard library in `sysroot` links, as a map from name to
/// version.
pub(super) fn linked_crates(sysroot: &Path) -> Result<BTreeMap<String, String>> {
    let folder = sysroot.join(format!("lib/rustlib/{}-unknown-linux-gnu/lib", std::env::consts::ARCH));
    let mut crates = BTreeMap::new();
    for entry in fs::read_dir(folder)? {
        let file = entry?.path();
        let name = file.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let library = name.strip_prefix("lib").filter(|name| name.ends_with(".rmeta"));
        let Some((library, _hash)) = library.and_then(|name| name.split_once('-')) else { continue };
        if OWN.contains(&library) || UNLINKED.contains(&library) {
            continue;
        }
        // Its metadata has the paths of its sources.
        let sources =
            regex_lite::Regex::new(&format!(r"/({})-(\d+\.\d+\.\d+)/", library.replace('_', "[_-]")))?;
        let metadata = String::from_utf8_lossy_owned(fs::read(&file)?);
        let found = sources.captures(&metadata).with_context(|| format!("{name} shows no version"))?;
        crates.insert(found[1].to_owned(), found[2].to_owned());
    }
    Ok(crates)
}

#[derive(Deserialize)]
struct Package {
    name: String,
    version: String,
    license: Option<String>,
    manifest_path: PathBuf,
}

/// Has cargo fetch these versions, as the dependencies of a package that is never built.
fn fetched(crates: &BTreeMap<String, String>, toolchain: &str, work: &Path) -> Result<Vec<Package>> {
    #[derive(Deserialize)]
    struct Metadata {
        packages: Vec<Package>,
    }

    let mut manifest = "[package]\nname = \"notices\"\n[lib]\npath = \"none.rs\"\n[workspace]\n".to_owned();
    for (name, version) in crates {
        manifest += &format!("[dependencies.{name}]\nversion = \"={version}\"\ndefault-features = false\n");
    }
    fs::create_dir_all(work)?;
    fs::write(work.join("Cargo.toml"), manifest)?;
    let mut cargo = package::cargo(toolchain);
    cargo.args(["metadata", "--format-version", "1", "--manifest-path"]).arg(work.join("Cargo.toml"));
    let Metadata { mut packages } = serde_json::from_str(&process::stdout(&mut cargo)?)?;
    packages.retain(|package| crates.get(&package.name) == Some(&package.version));
    packages.sort_by(|one, other| one.name.cmp(&other.name));
    ensure!(packages.len() == crates.len(), "cargo has not fetched all of {crates:?}");
    Ok(packages)
}
