//! Reads and writes `host/prebuilt`, which holds the compressed PTX modules that the library embeds, and a
//! record of what they were built from. The folder is checked in, so building the library needs no device
//! compiler.

use super::cubins::CubinFolder;
use super::manifest::Manifest;
use super::numbering;
use super::source_hash::{hash_paths, source_hash};
use crate::workspace;
use anyhow::{Context, Result, ensure};
use rayon::prelude::*;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

/// The zstd compression level: the highest whose output a decoder with the default window size can read.
pub(super) const LEVEL: i32 = 19;

/// What `host/prebuilt/manifest.json` states. `host/build.rs` compares the first three with what it finds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Statement {
    /// The hash of everything that the modules were built from.
    source_hash: String,
    /// The hash of the `abi` crate's sources, which a package has, too.
    abi_hash: String,
    /// The hash of the compressed modules.
    modules_hash: String,
    /// The hash of the code that ran the compiler and split its output.
    builder_hash: String,
    /// What built them.
    compiler: String,
    /// The hash of the sources of `core` that they were built with.
    core_hash: String,
    /// The compiler's flags.
    flags: Vec<String>,
}

fn directory() -> PathBuf {
    workspace::root().join("host/prebuilt")
}

impl Statement {
    fn read() -> Option<Self> {
        serde_json::from_str(&fs::read_to_string(directory().join("manifest.json")).ok()?).ok()
    }

    /// What is to be stated of the modules that lie there now, built as `manifest` says.
    fn of(manifest: &Manifest) -> Result<Self> {
        Ok(Self {
            source_hash: manifest.source_hash.clone(),
            abi_hash: hash_paths(&workspace::root().join("abi"), &["src"])?,
            modules_hash: hash_paths(&directory(), &["modules"])?,
            builder_hash: manifest.builder_hash.clone(),
            compiler: manifest.compiler.clone(),
            core_hash: manifest.core_hash.clone(),
            flags: manifest.flags.clone(),
        })
    }
}

/// Returns whether the modules were built from the current sources, and the cubins from those modules.
pub(crate) fn is_current() -> Result<bool> {
    let hash = source_hash(workspace::root())?;
    let are_cubins_current = CubinFolder::in_git().iter().all(CubinFolder::is_current);
    Ok(are_cubins_current && Statement::read().is_some_and(|statement| statement.source_hash == hash))
}

/// The modules by file name, as they are stored, but not yet compressed.
fn texts(manifest: &Manifest) -> Result<BTreeMap<String, Vec<u8>>> {
    let text = |module: &super::manifest::Module| {
        let ptx =
            fs::read_to_string(module.path()).with_context(|| format!("no {}", module.path().display()))?;
        let stored = numbering::relative(&ptx);
        ensure!(numbering::absolute(&stored) == ptx, "{} has a name that cannot be stored", module.name);
        Ok((format!("{}.zst", module.name), stored.into_bytes()))
    };
    manifest.modules.par_iter().map(text).collect()
}

/// The compressed modules by file name.
fn compressed(manifest: &Manifest) -> Result<BTreeMap<String, Vec<u8>>> {
    let compress = |(name, text): (String, Vec<u8>)| Ok((name, zstd::bulk::compress(&text, LEVEL)?));
    texts(manifest)?.into_par_iter().map(compress).collect()
}

/// The modules that lie there, by file name.
fn stored() -> Result<BTreeMap<String, Vec<u8>>> {
    let Ok(files) = fs::read_dir(directory().join("modules")) else { return Ok(BTreeMap::new()) };
    let read = |file: std::io::Result<fs::DirEntry>| {
        let file = file?;
        Ok((file.file_name().to_string_lossy().into_owned(), fs::read(file.path())?))
    };
    files.map(read).collect()
}

/// The same, unpacked. That takes far less time than to compress what they are compared with.
fn stored_texts() -> Result<BTreeMap<String, Vec<u8>>> {
    let unpack = |(name, bytes): (String, Vec<u8>)| {
        let text = zstd::decode_all(&bytes[..]).with_context(|| format!("cannot unpack {name}"))?;
        Ok((name, text))
    };
    stored()?.into_iter().map(unpack).collect()
}

/// Stores the newly compiled modules of `manifest` in `host/prebuilt`, if they differ from the ones there.
pub(crate) fn write(manifest: &Manifest) -> Result<()> {
    let modules = compressed(manifest)?;
    let directory = directory();
    if stored()? != modules {
        let inside = directory.join("modules");
        if inside.exists() {
            fs::remove_dir_all(&inside)?;
        }
        fs::create_dir_all(&inside)?;
        for (name, bytes) in &modules {
            fs::write(inside.join(name), bytes)?;
        }
    }
    let statement = Statement::of(manifest)?;
    if Statement::read().as_ref() != Some(&statement) {
        fs::write(directory.join("manifest.json"), serde_json::to_string_pretty(&statement)? + "\n")?;
    }
    let bytes: usize = modules.values().map(Vec::len).sum();
    println!("{}: {} modules, {:.2} MB", directory.display(), modules.len(), bytes as f64 / 1e6);
    Ok(())
}

/// Decompresses the prebuilt modules to where a compilation would write them, provided that they were built
/// as `manifest` describes. Returns whether they were.
pub(crate) fn unpack(manifest: &Manifest) -> Result<bool> {
    if Statement::read() != Some(Statement::of(manifest)?) {
        return Ok(false);
    }
    // A later build must not take these files for its own.
    Manifest::remove()?;
    let texts = stored_texts()?;
    if texts.len() != manifest.modules.len() {
        return Ok(false);
    }
    for module in &manifest.modules {
        let Some(text) = texts.get(&format!("{}.zst", module.name)) else { return Ok(false) };
        let path = module.path();
        fs::create_dir_all(path.with_file_name(""))?;
        fs::write(path, numbering::absolute(str::from_utf8(text)?))?;
    }
    Ok(true)
}

/// Returns a message if the prebuilt modules differ from the newly compiled ones of `manifest`.
pub(crate) fn fault(manifest: &Manifest) -> Result<Option<String>> {
    const REMEDY: &str = "`cargo xtask device build` renews the modules under host/prebuilt";
    let Some(statement) = Statement::read() else {
        return Ok(Some(format!("there are no modules; {REMEDY}")));
    };
    if statement.source_hash != manifest.source_hash {
        return Ok(Some(format!("the modules were built from other sources; {REMEDY}")));
    }
    if statement.core_hash != manifest.core_hash {
        eprintln!(
            "the modules under host/prebuilt were built with other sources of `core`: their bytes are not compared"
        );
        return Ok(None);
    }
    let same = statement == Statement::of(manifest)? && stored_texts()? == texts(manifest)?;
    Ok((!same).then(|| format!("these sources compile to other modules; {REMEDY}")))
}
