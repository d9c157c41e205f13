//! Which of the modules that ship have passed the tests on a GPU.

use sha2::{Digest, Sha256};
use std::path::Path;
use std::{fs, io};

/// For each run a comment that names it, and the lines of `sha256sum` for the modules that it has passed.
/// `cargo xtask results` writes it.
const PASSED: &str = "benches/results/passed.txt";

/// The cubins for the only GPU that has run the tests.
const CUBINS: &str = "cubins/sm_90/modules";

/// The sentences that say so. `root` is the root of the workspace.
pub(super) fn sentence(root: &Path) -> io::Result<String> {
    let passed = match fs::read_to_string(root.join(PASSED)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        passed => passed?,
    };
    let has_passed = |file: &Path| {
        let Ok(hash) = fs::read(file).map(Sha256::digest) else { return false };
        let hash: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
        passed.lines().any(|line| line.starts_with(&hash))
    };
    let (mut all, mut as_cubins, mut as_ptx) = (0, 0, 0);
    for module in fs::read_dir(root.join("host/prebuilt/modules"))? {
        let module = module?;
        all += 1;
        if has_passed(&root.join(CUBINS).join(module.file_name())) {
            as_cubins += 1;
        } else if has_passed(&module.path()) {
            as_ptx += 1;
        }
    }
    let run = Vec::from_iter(passed.lines().filter_map(|line| line.strip_prefix("# "))).join("; ");
    let shipped = "as the sm_90 cubins that ship";
    let mut sentence = match as_cubins {
        0 => format!("None of the {all} kernel modules has passed the tests on a GPU {shipped}."),
        _ if as_cubins == all => {
            format!("All {all} kernel modules have passed the tests on a GPU {shipped}.")
        }
        _ => format!("Of the {all} kernel modules, {as_cubins} have passed the tests on a GPU {shipped}."),
    };
    if as_ptx > 0 {
        sentence += &format!(" As PTX that the driver compiled, {as_ptx} of the rest have passed.");
    }
    if as_cubins + as_ptx < all {
        sentence += " All others are new, have changed, or have failed.";
    }
    if as_cubins + as_ptx > 0 {
        sentence += &format!(" ({run}.)");
    }
    Ok(sentence + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_module_has_not_passed() {
        let root = std::env::temp_dir().join(format!("cluster-topk-tested-{}", std::process::id()));
        let write = |name: &str, text: &str| {
            fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            fs::write(root.join(name), text).unwrap();
            sentence(&root).unwrap()
        };
        assert!(write("host/prebuilt/modules/a.zst", "abc").starts_with("None of the 1 kernel modules"));
        // The example of FIPS 180.
        let run = "# a GPU\nba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad  a.zst\n";
        // Its PTX has passed, but not its cubin.
        write("cubins/sm_90/modules/a.zst", "");
        let as_ptx = write(PASSED, run);
        assert!(
            as_ptx.starts_with("None of the 1") && as_ptx.ends_with("1 of the rest have passed. (a GPU.)\n"),
            "{as_ptx}"
        );
        // The hash of no bytes.
        let run =
            format!("{run}e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855  sm_90/a.zst\n");
        let all =
            "All 1 kernel modules have passed the tests on a GPU as the sm_90 cubins that ship. (a GPU.)\n";
        assert_eq!(write(PASSED, &run), all);
        assert!(write("host/prebuilt/modules/b.zst", "abd").starts_with("Of the 2 kernel modules, 1 have"));
        assert!(write("cubins/sm_90/modules/a.zst", "new").starts_with("None of the 2 kernel modules"));
        fs::remove_dir_all(root).unwrap();
    }
}
