//! Embeds the device code in the library: the PTX modules under `prebuilt`, and their cubins. Both are
//! checked into git, and included in the published packages.
//!
//! The modules are embedded only if they are intact and match the current sources. In the workspace, that
//! means the sources of `device` and `abi`. A published package has no `device` sources, so only the `abi`
//! crate of the build is compared. If the check fails, the library is built without device code, and GPU
//! calls return an error that says so.
//!
//! A cubin is embedded only if it was assembled from exactly the PTX that is embedded. For a module without a
//! cubin, the driver compiles the PTX at run time.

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
    let root = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").expect("Cargo sets this variable"));
    let out_dir = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets this variable"));
    let prebuilt = root.join("prebuilt");
    println!("cargo::rerun-if-changed=prebuilt");

    let modules = match reason_modules_unusable(&prebuilt, find_workspace_root(&root)) {
        None => sorted_dir_entries(&prebuilt.join("modules"))?,
        Some(reason) => {
            println!("cargo::warning=built without device code: {reason}");
            Vec::new()
        }
    };
    let mut code = String::from(
        "/// The device modules of this build.\npub(super) static MODULES: &[EmbeddedModule] = &[\n",
    );
    for path in &modules {
        let file_name = path.file_name().unwrap_or_default().to_string_lossy();
        let name = file_name.trim_end_matches(".zst");
        writeln!(code, "    EmbeddedModule {{ name: {name:?}, compressed: include_bytes!({path:?}) }},")
            .expect("writing to a string cannot fail");
    }
    let modules_hash = source_hash::hash_paths(&prebuilt, &["modules"]).unwrap_or_default();
    code += "];\n/// The hash of all device modules.\n";
    writeln!(code, "pub(in crate::gpu) const MODULES_HASH: &str = {modules_hash:?};")
        .expect("writing to a string cannot fail");
    code += "/// The cubins of the device modules.\npub(super) static CUBINS: &[Cubin] = &[\n";
    if !modules.is_empty() {
        code.extend(cubin_folders()?.iter().map(|(arch, folder)| cubin_table_lines(&root, arch, folder)));
    }
    fs::write(out_dir.join("modules.rs"), code + "];\n")
}

/// Returns the name of each architecture that has cubins, and the folder that contains them.
fn cubin_folders() -> std::io::Result<Vec<(String, PathBuf)>> {
    let package_root = |variable| {
        PathBuf::from(env::var_os(variable).expect("the cubin package's build script sets this variable"))
    };
    let mut folders = vec![
        ("sm_80".to_owned(), package_root("DEP_CLUSTER_TOPK_SM80_ROOT")),
        ("sm_90".to_owned(), package_root("DEP_CLUSTER_TOPK_SM90_ROOT")),
    ];
    println!("cargo::rerun-if-env-changed={}", cubin_index::EXTRA_CUBINS_ENV_VAR);
    if let Some(extra_root) = env::var_os(cubin_index::EXTRA_CUBINS_ENV_VAR) {
        for folder in sorted_dir_entries(&std::path::absolute(extra_root)?)? {
            folders.push((folder.file_name().unwrap_or_default().to_string_lossy().into_owned(), folder));
        }
    }
    Ok(folders)
}

/// Returns the source lines of the table `CUBINS` for the cubins in `folder`. Cubins that do not match the
/// PTX of the library in `root` are left out, with a warning.
fn cubin_table_lines(root: &Path, arch: &str, folder: &Path) -> String {
    println!("cargo::rerun-if-changed={}", folder.display());
    println!("cargo::rerun-if-changed=src/gpu/driver/empty.ptx");
    let (up_to_date, stale): (Vec<_>, Vec<_>) =
        cubin_index::read_entries(folder).into_iter().partition(|entry| entry.is_up_to_date(root, folder));
    if !stale.is_empty() {
        let count = stale.len();
        println!(
            "cargo::warning=built without {count} cubins for {arch}, which are of other PTX; {REBUILD_HINT}"
        );
    }
    let table_line = |cubin_index::CubinEntry { module, .. }| {
        let path = cubin_index::cubin_path(folder, &module);
        format!("    Cubin {{ arch: {arch:?}, module: {module:?}, compressed: include_bytes!({path:?}) }},\n")
    };
    up_to_date.into_iter().map(table_line).collect()
}

/// Returns the parent of `root` if it is this project's workspace. It is not if the library is built as a
/// published package, for example in a folder of vendored crates.
fn find_workspace_root(root: &Path) -> Option<&Path> {
    let workspace = root.parent()?;
    let workspace_paths = ["abi/src", "device/src/kernels.rs", "xtask/Cargo.toml"];
    workspace_paths.iter().all(|path| workspace.join(path).exists()).then_some(workspace)
}

/// Returns the reason why the modules in `prebuilt` must not be embedded, or `None` if they are usable.
fn reason_modules_unusable(prebuilt: &Path, workspace: Option<&Path>) -> Option<String> {
    let Ok(manifest) = fs::read_to_string(prebuilt.join("manifest.json")) else {
        return Some(format!("there are no modules; {REBUILD_HINT}"));
    };
    // Search the manifest as text, because a JSON parser would be a build dependency for every user.
    let manifest_has = |field: &str, value: &str| manifest.contains(&format!("\"{field}\": \"{value}\""));
    if !manifest_has("modules_hash", &source_hash::hash_paths(prebuilt, &["modules"]).unwrap_or_default()) {
        return Some(format!("the modules are not those that the manifest states; {REBUILD_HINT}"));
    }
    let abi_root = PathBuf::from(env::var_os("DEP_CLUSTER_TOPK_ABI_ROOT").unwrap_or_default());
    if !manifest_has("abi_hash", &source_hash::hash_paths(&abi_root, &["src"]).unwrap_or_default()) {
        return Some(format!("the modules were built with another `abi` crate; {REBUILD_HINT}"));
    }
    // A published package has no device sources, so all possible checks have passed.
    let workspace = workspace?;
    for path in ["abi/Cargo.toml", "device/src", "device/Cargo.toml"] {
        println!("cargo::rerun-if-changed={}", workspace.join(path).display());
    }
    let is_current = manifest_has("source_hash", &source_hash::source_hash(workspace).unwrap_or_default());
    (!is_current).then(|| format!("the sources of device code have changed; {REBUILD_HINT}"))
}

fn sorted_dir_entries(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let paths = fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
    let mut paths: Vec<_> = paths.collect::<std::io::Result<_>>()?;
    paths.sort();
    Ok(paths)
}

mod cubin_index;
mod source_hash;
