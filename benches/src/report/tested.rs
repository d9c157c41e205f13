//! Which of the modules that ship have passed the tests on a GPU.

use sha2::{Digest, Sha256};
use std::path::Path;
use std::{fs, io};

/// For each run a comment that names it, and the lines of `sha256sum` for the modules that it has passed.
/// `cargo xtask results` writes it.
const PASSED: &str = "benches/results/passed.txt";

/// The sentence that says so. `root` is the root of the workspace.
pub(super) fn sentence(root: &Path) -> io::Result<String> {
    let passed = match fs::read_to_string(root.join(PASSED)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        passed => passed?,
    };
    let (mut all, mut same) = (0, 0);
    for module in fs::read_dir(root.join("host/prebuilt/modules"))? {
        let hash = Sha256::digest(fs::read(module?.path())?);
        let hash: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
        all += 1;
        same += usize::from(passed.lines().any(|line| line.starts_with(&hash)));
    }
    let run = Vec::from_iter(passed.lines().filter_map(|line| line.strip_prefix("# "))).join("; ");
    Ok(match same {
        0 => format!(
            "None of the {all} kernel modules has passed a complete test run on a GPU since it last changed.\n"
        ),
        _ if same == all => format!("All {all} kernel modules have passed the tests on a GPU ({run}).\n"),
        _ => format!(
            "Of the {all} kernel modules, {same} have passed the tests on a GPU ({run}). The others are new, have changed, or have failed.\n"
        ),
    })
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
        assert_eq!(write(PASSED, run), "All 1 kernel modules have passed the tests on a GPU (a GPU).\n");
        assert!(write("host/prebuilt/modules/b.zst", "abd").starts_with("Of the 2 kernel modules, 1 have"));
        fs::remove_dir_all(root).unwrap();
    }
}
