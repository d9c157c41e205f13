//! Generates the manual's statement of when all tests last passed on a GPU, and of which kernel modules have
//! not been tested on one in their current version.

use super::modules::{Calls, calls_of, listed};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::error::Error;
use std::path::Path;
use std::{fs, io};

/// The lines of `sha256sum` for the modules that have passed the tests. `cargo xtask results` writes it.
const PASSED: &str = "benches/results/passed.txt";
/// Its part of the last run in which all tests passed, with a comment that names that run.
const ALL_PASSED: &str = "benches/results/all-passed.txt";

const PTX: &str = "host/prebuilt/modules";
/// The cubins for the only GPU that has run the tests.
const CUBINS: &str = "cubins/sm_90/modules";

/// The result of comparing the records of passed tests with the current modules.
pub(super) struct Tested {
    /// The machine and the commit of the last run in which all tests passed.
    machine: String,
    commit: String,
    modules: usize,
    /// The calls of each module whose PTX or cubin has not passed.
    untested: Vec<Calls>,
}

impl Tested {
    /// Reads the records and hashes the modules of the workspace at `root`.
    pub(super) fn read(root: &Path) -> Result<Self, Box<dyn Error>> {
        let read =
            |file: &str| fs::read_to_string(root.join(file)).map_err(|error| format!("{file}: {error}"));
        let (passed, all_passed) = (read(PASSED)?, read(ALL_PASSED)?);
        let (machine, commit) = all_passed
            .lines()
            .find_map(|line| line.strip_prefix("# ")?.split_once(", commit "))
            .ok_or_else(|| format!("{ALL_PASSED} needs a line `# MACHINE, commit COMMIT`"))?;

        let has_passed = |folder: &str, file: &str| {
            let Ok(hash) = fs::read(root.join(folder).join(file)).map(Sha256::digest) else { return false };
            let hash: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
            passed.lines().any(|line| line.starts_with(&hash))
        };
        let modules = files(&root.join(PTX))?;
        let mut untested = Vec::new();
        for file in &modules {
            // Also for one that has passed, so that a description is there before it is needed.
            let calls = calls_of(file.trim_end_matches(".zst"))?;
            if !has_passed(PTX, file) || !has_passed(CUBINS, file) {
                untested.push(calls);
            }
        }
        Ok(Self { machine: machine.into(), commit: commit.into(), modules: modules.len(), untested })
    }

    /// Returns a sentence that says how many modules are untested.
    pub(super) fn count(&self) -> String {
        let modules = self.modules;
        match self.untested.len() {
            0 => format!("All {modules} kernel modules have passed the tests on a GPU.\n"),
            untested => {
                format!(
                    "**No GPU has tested the current version of {untested} of the {modules} kernel modules.**\n"
                )
            }
        }
    }

    /// Returns sentences that say when all tests last passed, and which calls can run untested modules.
    pub(super) fn details(&self) -> String {
        let Self { machine, commit, untested, .. } = self;
        let mut text = format!("All Rust GPU tests last passed at commit {commit}, on an {machine}.\n");
        if !untested.is_empty() {
            let calls = listed(&BTreeSet::from_iter(untested.iter().copied()));
            text += &format!(
                "**These calls can run untested kernels**, as can calls that build on them: {calls}.\n"
            );
        }
        text
    }
}

fn files(folder: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hashes of `abc`, which is the example of FIPS 180, and of no bytes.
    const RECORD: &str = "# NVIDIA H200, driver 1.2, commit 7654321\n\
        ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad  route_32.zst\n\
        e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855  sm_90/route_32.zst\n";
    const FIRST: &str = "All Rust GPU tests last passed at commit 1234567, on an NVIDIA H200, driver 1.2.\n";

    #[test]
    fn the_calls_of_a_changed_or_new_module_are_named_and_counted() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        let write = |name: &str, text: &str| {
            fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            fs::write(root.join(name), text).unwrap();
        };
        let named = || {
            let text = Tested::read(root).unwrap().details();
            let second = text.strip_prefix(FIRST).unwrap();
            second.split_once(": ").map_or(second, |(_, calls)| calls).to_owned()
        };
        let [ptx, cubin] = [PTX, CUBINS].map(|folder| format!("{folder}/route_32.zst"));
        let count = || Tested::read(root).unwrap().count();
        // A later run that was cut has passed the module.
        write(ALL_PASSED, "# NVIDIA H200, driver 1.2, commit 1234567\n");
        write(PASSED, RECORD);
        for (of_ptx, of_cubin, calls) in
            [("new", "", "`route`.\n"), ("abc", "new", "`route`.\n"), ("abc", "", "")]
        {
            write(&ptx, of_ptx);
            write(&cubin, of_cubin);
            assert_eq!(named(), calls);
        }
        assert!(count().starts_with("All 1 kernel modules have passed"), "{}", count());

        for module in ["draw_16", "draw_cluster_32", "prefill_32"] {
            write(&format!("{PTX}/{module}.zst"), "new");
        }
        assert_eq!(
            named(),
            "`topk` and `select` in a prefill; `sample`, `filter_logits` and `log_softmax_topk`.\n"
        );
        assert!(
            count().starts_with("**No GPU has tested the current version of 3 of the 4 kernel modules."),
            "{}",
            count()
        );

        for module in ["serving_32", "warp_32", "radix_ring_32", "sort_grid_32"] {
            write(&format!("{PTX}/{module}.zst"), "new");
        }
        assert_eq!(
            named(),
            "nearly every `topk` and `select`; `sample`, `filter_logits` and `log_softmax_topk`.\n"
        );

        write(&format!("{PTX}/draw_twice_32.zst"), "abc");
        let error = Tested::read(root).err().unwrap().to_string();
        assert!(error.contains("`draw_twice_32` has no description"), "{error}");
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
