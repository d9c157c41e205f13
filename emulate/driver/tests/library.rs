//! Tests that the shared library is built in the right target directory, and that programs can load it.
//!
//! `place.rs` builds this test by name, to make cargo build the library.

use emulated_driver::{LIBRARY_VARIABLE, library, place};
use std::env;
use std::path::Path;
use std::process::Command;

#[test]
fn a_program_can_load_what_was_placed() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("placed-driver");
    place(&folder).unwrap();
    for (name, function) in [("libcuda.so", "cuInit"), ("libnccl.so.2", "ncclGetUniqueId")] {
        // SAFETY: it is this package's own library, which runs nothing when it is loaded.
        let library = unsafe { libloading::Library::new(folder.join(name)) }.unwrap();
        // SAFETY: the symbol is only looked up.
        unsafe { library.get::<unsafe extern "C" fn()>(function) }.unwrap();
    }
}

#[test]
fn the_library_is_in_this_target_directory() {
    if env::var_os(LIBRARY_VARIABLE).is_none() {
        let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap().canonicalize().unwrap();
        let library = library().unwrap().canonicalize().unwrap();
        assert!(library.starts_with(target), "{library:?}");
    }
}

/// So it is if `--target-dir` overrules the variable, or if that is relative.
#[test]
fn also_if_the_environment_names_another() {
    let mut again = Command::new(env::current_exe().unwrap());
    again.args(["--exact", "the_library_is_in_this_target_directory"]).env_remove(LIBRARY_VARIABLE);
    // Nothing can be built within a file, so a cargo that tries it fails at once.
    let output = again.env("CARGO_TARGET_DIR", "Cargo.toml/target").output().unwrap();
    let text = String::from_utf8_lossy_owned(output.stdout);
    assert!(text.contains("ok. 1 passed"), "{text}");
}
