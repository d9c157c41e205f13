//! The shared library, as programs get it. `place.rs` names this program in order to have the library built.

use emulated_driver::place;
use std::path::Path;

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
