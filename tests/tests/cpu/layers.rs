//! Tests that the modules are layered as `ARCHITECTURE.md` describes: no module imports from a higher layer.

use std::fs;
use std::path::Path;

/// The modules of the library, each line above the ones before it. Modules of one line do not use each other.
const LIBRARY: &[&[&str]] = &[
    &["memory", "error", "requirement", "float_mode"],
    &["key", "args", "payload"],
    &["table", "logit"],
    &["call"],
    &["segments", "validate", "plan"],
    &["cpu", "gpu"],
    &["env", "ids"],
    &["request", "rows"],
    &["job"],
    &["composite", "entry", "graph", "routing", "sharded", "tune"],
    &["owned", "sampling", "merging", "sparsity", "packing"],
    &["manual"],
    &["lib"],
];

/// Those of the CPU engine.
const CPU: &[&[&str]] = &[
    &["runtime", "rules"],
    &["ranks", "engine"],
    &["io"],
    &["segment"],
    &["batch"],
    &["rows", "route", "sampling", "threshold"],
    &["plan"],
    &["mod"],
];

/// Those of the device code.
const DEVICE: &[&[&str]] = &[
    &["arch"],
    &["primitives"],
    &["group", "source", "output"],
    &["stages"],
    &["select"],
    &["sort", "top_k"],
    &["apps"],
    &["kernels"],
    &["lib"],
];

/// Those of the planner.
const PLANNER: &[&[&str]] = &[
    &["variant", "problem", "device", "report"],
    &["launch", "cost", "planner"],
    &["sort", "exclusion", "rules", "columns"],
    &["family", "choice", "fused_stages"],
    &["estimate"],
    &["evaluate", "lower_bound"],
    &["shortlist"],
    &["choose"],
    &["mod"],
];

/// The file of the module `tune`, which `lib.rs` takes from the folder of the tuner.
const TUNE: &str = "host/src/gpu/tuning/request.rs";

fn layer(layers: &[&[&str]], module: &str) -> usize {
    let found = layers.iter().position(|layer| layer.contains(&module));
    found.unwrap_or_else(|| panic!("`{module}` has no layer"))
}

/// The modules that a source file uses, comments and tests left out.
fn used(source: &str) -> Vec<&str> {
    let source = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code = source.lines().map(|line| line.split("//").next().unwrap_or_default());
    let paths = code.flat_map(|line| line.split("crate::").skip(1));
    let names = paths.filter_map(|path| {
        let end = path.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(path.len());
        // Macros belong to no module.
        (!path[end..].starts_with('!')).then(|| &path[..end])
    });
    names.filter(|name| name.starts_with(char::is_lowercase)).collect()
}

fn check(layers: &[&[&str]], module: &str, path: &Path, faults: &mut Vec<String>) {
    if path.is_dir() {
        let entries = fs::read_dir(path).expect("the directory can be read");
        let mut files: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
        files.sort();
        let parent = fs::read_to_string(path.join("mod.rs")).unwrap_or_default();
        // Tests may go through the entry points.
        files.retain(|file| {
            let name = file.file_stem().unwrap_or_default().to_string_lossy();
            !parent.contains(&format!("#[cfg(test)]\nmod {name};"))
        });
        files.iter().for_each(|file| check(layers, module, file, faults));
        return;
    }
    let module = if path.ends_with(TUNE) { "tune" } else { module };
    let source = fs::read_to_string(path).expect("the file can be read");
    let within = |folder| source.replace("crate::", "").replace(folder, "crate::");
    let source = match layers {
        CPU => within("cpu::"),
        PLANNER => within("plan::"),
        _ => source,
    };
    for other in used(&source).into_iter().filter(|&other| other != module) {
        if layer(layers, other) >= layer(layers, module) {
            faults.push(format!("{} uses `{other}`", path.display()));
        }
    }
}

#[test]
fn no_module_uses_one_above_it() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut faults = Vec::new();
    let all =
        [(LIBRARY, "host/src"), (CPU, "host/src/cpu"), (DEVICE, "device/src"), (PLANNER, "abi/src/plan")];
    for (layers, source) in all {
        for entry in fs::read_dir(root.join(source)).expect("there are sources") {
            let path = entry.expect("an entry").path();
            let module = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
            check(layers, &module, &path, &mut faults);
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
