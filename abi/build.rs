//! Tells the library's build script where this crate is (as `DEP_CLUSTER_TOPK_ABI_ROOT`):
//! prebuilt device modules are embedded beside the very sources that they were built from, and no others.

fn main() {
    let root = std::env::var("CARGO_MANIFEST_DIR").expect("cargo sets it");
    // The library's script runs again whenever this one has. By the absolute path, this one also runs after
    // the sources have been moved together with their target directory.
    println!("cargo::rerun-if-changed={root}/src");
    println!("cargo::metadata=ROOT={root}");
}
