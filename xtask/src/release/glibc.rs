//! Checks which glibc version a wheel needs, by inspecting its shared libraries instead of trusting its tag.

use super::files_under;
use crate::process;
use anyhow::{Context, Result, ensure};
use regex_lite::Regex;
use std::path::Path;
use std::process::Command;

/// The oldest glibc that the wheels run on.
pub(super) const OLDEST: &str = "2.28";

/// Fails if a library in the unpacked `wheel` needs a glibc newer than [`OLDEST`].
pub(super) fn check(wheel: &Path) -> Result<()> {
    let mut libraries = files_under(wheel)?;
    libraries.retain(|file| file.extension().is_some_and(|extension| extension == "so"));
    ensure!(!libraries.is_empty(), "{} has no library", wheel.display());
    for library in libraries {
        let versions =
            process::stdout(Command::new("readelf").args(["--wide", "--version-info"]).arg(&library))?;
        let newest = newest_needed(&versions).with_context(|| library.display().to_string())?;
        println!("its newest symbols are of glibc {newest}");
    }
    Ok(())
}

/// The newest version in readelf's list. Fails if [`OLDEST`] lacks one of them.
fn newest_needed(versions: &str) -> Result<&str> {
    let numbers =
        |version: &str| version.split('.').map(|part| part.parse().ok()).collect::<Option<Vec<u32>>>();
    let name = Regex::new(r"Name: GLIBC_(\S+)")?;
    let needed: Vec<&str> = name.captures_iter(versions).map(|found| found.extract::<1>().1[0]).collect();
    for version in &needed {
        // Those without a number, such as `ABI_DT_RELR`, are newer or private.
        let is_there = numbers(version).is_some() && numbers(version) <= numbers(OLDEST);
        ensure!(is_there, "it needs GLIBC_{version}, which glibc {OLDEST} lacks");
    }
    needed.into_iter().max_by_key(|version| numbers(version)).context("readelf shows no version of glibc")
}

#[cfg(test)]
mod tests {
    use super::newest_needed;

    #[test]
    fn versions_compare_as_numbers() {
        let newest = |versions: &[&str]| {
            let line = |name| format!("  0x0010:   Name: {name}  Flags: none  Version: 2\n");
            newest_needed(&versions.iter().map(line).collect::<String>()).map(str::to_owned).ok()
        };
        assert_eq!(newest(&["GLIBC_2.3.4", "GLIBC_2.28", "GLIBC_2.9", "GCC_4.2.0"]).as_deref(), Some("2.28"));
        assert_eq!(newest(&["GLIBC_2.17", "GLIBC_2.29"]), None);
        assert_eq!(newest(&["GLIBC_2.17", "GLIBC_ABI_DT_RELR"]), None);
        assert_eq!(newest(&[]), None);
    }
}
