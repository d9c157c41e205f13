//! Reads and writes `device/expected-barriers.toml`, which lists the expected [synchronisation
//! sites](super::sites) of each kernel.

use super::sites::Sites;
use crate::workspace;
use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

/// The counts of synchronisation sites, by target and then by kernel.
pub(super) type Expected = BTreeMap<String, BTreeMap<String, Sites>>;

fn path() -> PathBuf {
    workspace::root().join("device/expected-barriers.toml")
}

const HEADER: &str = "# Synchronisation sites in each kernel's PTX, by target. Written by `cargo xtask device check --bless`;\n\
                      # a change here is to be explained by one in the kernel's source.\n\n";

pub(super) fn read() -> Result<Expected> {
    let text = fs::read_to_string(path())
        .with_context(|| format!("no {}: `cargo xtask device check --bless` writes it", path().display()))?;
    Ok(toml::from_str(&text)?)
}

pub(super) fn write(found: &Expected) -> Result<()> {
    fs::write(path(), HEADER.to_owned() + &toml::to_string(found)?)?;
    println!("wrote {}", path().display());
    Ok(())
}

/// Returns a message for each kernel whose sites differ between `expected` and `found`.
pub(super) fn changes(expected: &Expected, found: &Expected) -> Vec<String> {
    let flat = |all: &Expected| -> BTreeMap<(String, String), Sites> {
        let kernels = all.iter().flat_map(|(target, kernels)| kernels.iter().map(move |k| (target, k)));
        kernels.map(|(target, (name, sites))| ((target.clone(), name.clone()), sites.clone())).collect()
    };
    let (expected, found) = (flat(expected), flat(found));
    let mut keys: Vec<_> = expected.keys().chain(found.keys()).collect();
    keys.sort();
    keys.dedup();
    let differ = keys.into_iter().filter(|key| expected.get(key) != found.get(key));
    differ
        .map(|key| {
            let show = |sites: Option<&Sites>| {
                sites.map_or("no such kernel".to_owned(), |sites| format!("{sites:?}"))
            };
            format!(
                "{} ({}): sites {}, expected {}",
                key.1,
                key.0,
                show(found.get(key)),
                show(expected.get(key))
            )
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{Expected, changes};

    #[test]
    fn a_changed_new_or_lost_kernel_is_a_fault() {
        let parse = |text: &str| -> Expected { toml::from_str(text).unwrap() };
        let expected = parse("[sm_90.a]\n\"bar.sync\" = 4\n[sm_90.b]\n\"bar.sync\" = 1\n");
        assert_eq!(changes(&expected, &expected).len(), 0);
        let found = parse("[sm_90.a]\n\"bar.sync\" = 5\n[sm_90.c]\n");
        assert_eq!(changes(&expected, &found).len(), 3);
    }
}
