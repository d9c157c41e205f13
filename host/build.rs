//! Embeds the device modules under `prebuilt` and their cubins, which are in git and in the published
//! packages.
//!
//! They are taken only if they are whole and were built from the sources that are there: those of `device`
//! and `abi` in the workspace; in a package, which has no sources of device code, those of the `abi` crate of
//! this build. Else the library builds without them, and a GPU call says so.
//!
//! Beside each module it embeds the cubins that were made from that very PTX. Without such a cubin the driver
//! compiles the PTX.

use std::env;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

const REBUILD_HINT: &str = "run `cargo xtask device build`";

fn main() -> std::io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var_os("CARGO_FEATURE_GPU").is_none() {
        return Ok(());
    }
    let root = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it"));
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it")).join("modules.rs");
    let prebuilt = root.join("prebuilt");
    println!("cargo::rerun-if-changed=prebuilt");

    let modules = match reason_modules_unusable(&prebuilt, find_workspace_root(&root)) {
        None => sorted_dir_entries(&prebuilt.join("modules"))?,
        Some(reason) => {
            println!("cargo::warning=built without device code: {reason}");
            Vec::new()
        }
    };
    let mut text =
        String::from("/// The device modules of this build.\npub(super) static MODULES: &[Embedded] = &[\n");
    for path in &modules {
        let file = path.file_name().unwrap_or_default().to_string_lossy();
        let name = file.trim_end_matches(".zst");
        writeln!(text, "    Embedded {{ name: {name:?}, compressed: include_bytes!({path:?}) }},")
            .expect("a string takes it");
    }
    let hash = source_hash::hash_paths(&prebuilt, &["modules"]).unwrap_or_default();
    writeln!(text, "];\n/// Their hash.\npub(in crate::gpu) const MODULES_HASH: &str = {hash:?};")
        .expect("a string takes it");
    text += "/// Their cubins.\npub(super) static CUBINS: &[Cubin] = &[\n";
    if !modules.is_empty() {
        text.extend(cubin_folders()?.iter().map(|(arch, folder)| cubin_table_lines(&root, arch, folder)));
    }
    fs::write(out, text + "];\n")
}

/// The folders of cubins, each with its architecture.
fn cubin_folders() -> std::io::Result<Vec<(String, PathBuf)>> {
    let of_package = |variable| PathBuf::from(env::var_os(variable).expect("that package's script sets it"));
    let mut folders = vec![
        ("sm_80".to_owned(), of_package("DEP_CLUSTER_TOPK_SM80_ROOT")),
        ("sm_90".to_owned(), of_package("DEP_CLUSTER_TOPK_SM90_ROOT")),
    ];
    println!("cargo::rerun-if-env-changed={}", cubin_index::EXTRA_CUBINS_ENV_VAR);
    if let Some(further) = env::var_os(cubin_index::EXTRA_CUBINS_ENV_VAR) {
        for folder in sorted_dir_entries(&std::path::absolute(further)?)? {
            folders.push((folder.file_name().unwrap_or_default().to_string_lossy().into_owned(), folder));
        }
    }
    Ok(folders)
}

/// The lines of `CUBINS` for those in `folder` that belong to the PTX of the library in `root`.
fn cubin_table_lines(root: &Path, arch: &str, folder: &Path) -> String {
    println!("cargo::rerun-if-changed={}", folder.display());
    println!("cargo::rerun-if-changed=src/gpu/driver/empty.ptx");
    let (own, stale): (Vec<_>, Vec<_>) =
        cubin_index::read_entries(folder).into_iter().partition(|entry| entry.is_up_to_date(root, folder));
    if !stale.is_empty() {
        let count = stale.len();
        println!(
            "cargo::warning=built without {count} cubins for {arch}, which are of other PTX; {REBUILD_HINT}"
        );
    }
    let line = |cubin_index::CubinEntry { module, .. }| {
        let path = cubin_index::cubin_path(folder, &module);
        format!("    Cubin {{ arch: {arch:?}, module: {module:?}, compressed: include_bytes!({path:?}) }},\n")
    };
    own.into_iter().map(line).collect()
}

/// The workspace around a checkout. What surrounds a package, such as the folder of vendored crates, is not
/// taken for one.
fn find_workspace_root(root: &Path) -> Option<&Path> {
    let workspace = root.parent()?;
    let ours = ["abi/src", "device/src/kernels.rs", "xtask/Cargo.toml"];
    ours.iter().all(|path| workspace.join(path).exists()).then_some(workspace)
}

/// Why the modules are not to be used.
fn reason_modules_unusable(prebuilt: &Path, workspace: Option<&Path>) -> Option<String> {
    let Ok(manifest) = fs::read_to_string(prebuilt.join("manifest.json")) else {
        return Some(format!("there are no modules; {REBUILD_HINT}"));
    };
    // A parser would be a dependency for every user.
    let states = |field: &str, value: &str| manifest.contains(&format!("\"{field}\": \"{value}\""));
    if !states("modules_hash", &source_hash::hash_paths(prebuilt, &["modules"]).unwrap_or_default()) {
        return Some(format!("the modules are not those that the manifest states; {REBUILD_HINT}"));
    }
    let abi = PathBuf::from(env::var_os("DEP_CLUSTER_TOPK_ABI_ROOT").unwrap_or_default());
    if !states("abi_hash", &source_hash::hash_paths(&abi, &["src"]).unwrap_or_default()) {
        return Some(format!("the modules were built with another `abi` crate; {REBUILD_HINT}"));
    }
    let workspace = workspace?;
    for path in ["abi/Cargo.toml", "device/src", "device/Cargo.toml"] {
        println!("cargo::rerun-if-changed={}", workspace.join(path).display());
    }
    let current = states("source_hash", &source_hash::source_hash(workspace).unwrap_or_default());
    (!current).then(|| format!("the sources of device code have changed; {REBUILD_HINT}"))
}

fn sorted_dir_entries(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let paths = fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
    let mut paths: Vec<_> = paths.collect::<std::io::Result<_>>()?;
    paths.sort();
    Ok(paths)
}

mod cubin_index;
mod source_hash;
