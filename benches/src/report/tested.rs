//! What the tests have proven on a GPU: when all of them last passed, and which calls have changed since.

use super::modules::{Calls, calls_of};
use sha2::{Digest, Sha256};
use std::error::Error;
use std::path::Path;
use std::{fs, io};

/// A comment that names the last run in which all tests passed, and the lines of `sha256sum` for the modules
/// that they loaded. `cargo xtask results` writes it.
const ALL_PASSED: &str = "benches/results/all-passed.txt";

const PTX: &str = "host/prebuilt/modules";
/// The cubins for the only GPU that has run the tests.
const CUBINS: &str = "cubins/sm_90/modules";

/// README's sentences. `root` is the root of the workspace.
pub(super) fn sentences(root: &Path) -> Result<String, Box<dyn Error>> {
    let record =
        fs::read_to_string(root.join(ALL_PASSED)).map_err(|error| format!("{ALL_PASSED}: {error}"))?;
    let (machine, commit) = record
        .lines()
        .find_map(|line| line.strip_prefix("# ")?.split_once(", commit "))
        .ok_or_else(|| format!("{ALL_PASSED} needs a line `# MACHINE, commit COMMIT`"))?;
    let mut text = format!("All GPU tests last passed at commit {commit}, on an {machine}.\n");

    let changed = changed_calls(root, &record)?;
    if !changed.is_empty() {
        let calls = changed.join("; ");
        text += &format!(
            "**Since then, these calls run other kernels**, as do calls that build on them: {calls}.\n"
        );
    }
    Ok(text)
}

/// The calls of each module whose PTX or cubin is not the one in the `record`.
fn changed_calls(root: &Path, record: &str) -> Result<Vec<&'static str>, Box<dyn Error>> {
    let is_recorded = |folder: &str, file: &str| {
        let Ok(hash) = fs::read(root.join(folder).join(file)).map(Sha256::digest) else { return false };
        let hash: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
        record.lines().any(|line| line.starts_with(&hash))
    };
    let mut changed = Vec::new();
    for file in files(&root.join(PTX))? {
        // Also for one that has not changed, so that a description is there before it is needed.
        let calls = calls_of(file.trim_end_matches(".zst"))?;
        if !is_recorded(PTX, &file) || !is_recorded(CUBINS, &file) {
            changed.push(calls);
        }
    }
    changed.sort_unstable();
    changed.dedup();
    Ok(changed.into_iter().map(Calls::words).collect())
}

fn files(folder: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hashes of `abc`, which is the example of FIPS 180, and of no bytes.
    const RECORD: &str = "# NVIDIA H200, driver 1.2, commit 1234567\n\
        ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad  route_32.zst\n\
        e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855  sm_90/route_32.zst\n";
    const FIRST: &str = "All GPU tests last passed at commit 1234567, on an NVIDIA H200, driver 1.2.\n";

    #[test]
    fn the_calls_of_a_changed_or_new_module_are_named() {
        let root = std::env::temp_dir().join(format!("cluster-topk-tested-{}", std::process::id()));
        let write = |name: &str, text: &str| {
            fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            fs::write(root.join(name), text).unwrap();
        };
        let named = || {
            let text = sentences(&root).unwrap();
            let second = text.strip_prefix(FIRST).unwrap();
            second.split_once(": ").map_or(second, |(_, calls)| calls).to_owned()
        };
        let [ptx, cubin] = [PTX, CUBINS].map(|folder| format!("{folder}/route_32.zst"));
        write(ALL_PASSED, RECORD);
        for (of_ptx, of_cubin, calls) in
            [("new", "", "`route`.\n"), ("abc", "new", "`route`.\n"), ("abc", "", "")]
        {
            write(&ptx, of_ptx);
            write(&cubin, of_cubin);
            assert_eq!(named(), calls);
        }

        for module in ["draw_16", "draw_cluster_32", "prefill_32"] {
            write(&format!("{PTX}/{module}.zst"), "new");
        }
        assert_eq!(named(), "`topk` and `select` in a prefill; `sample` and `filter_logits`.\n");

        write(&format!("{PTX}/draw_twice_32.zst"), "abc");
        let error = sentences(&root).unwrap_err().to_string();
        assert!(error.contains("`draw_twice_32` has no description"), "{error}");
        fs::remove_dir_all(root).unwrap();
    }

    #[test]
    fn every_module_has_a_description() {
        let files = files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(PTX)).unwrap();
        assert!(!files.is_empty());
        for file in files {
            calls_of(file.trim_end_matches(".zst")).unwrap();
        }
    }
}
