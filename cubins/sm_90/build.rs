//! Tells the build script of `cluster-topk` where this package's files are.

fn main() {
    let root = std::env::var("CARGO_MANIFEST_DIR").expect("cargo sets it");
    // By the absolute path, this also runs after the sources have been moved with their target directory.
    println!("cargo::rerun-if-changed={root}/build.rs");
    println!("cargo::metadata=ROOT={root}");
}
