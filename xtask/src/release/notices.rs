//! The notices of the crates in a wheel, and the licence that its metadata states.

use super::files_under;
use super::tools::Tools;
use crate::{package, process, workspace};
use anyhow::{Context, Result, bail, ensure};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// In git, so that a wheel that anybody builds from the sources has it, too.
const FILE: &str = "LICENSE-THIRD-PARTY";
const CARGO_ABOUT: &str = "cargo-about@0.9.3";
const OWN_LICENCE: &str = "(MIT OR Apache-2.0)";

/// Gives the notices of today's dependencies. If the file in git has others, it renews that and fails.
pub(super) fn current(tools: &Tools) -> Result<String> {
    let root = tools.work.join("tools");
    let mut install = package::cargo(&tools.toolchain);
    install.args(["install", "--quiet", "--locked", "--features", "cli", CARGO_ABOUT]);
    process::run(install.arg("--root").arg(root))?;

    let python = workspace::root().join("python");
    let mut about = tools.command("cargo-about")?;
    let notices =
        process::stdout(about.current_dir(&python).args(["generate", "--locked", "--fail", "about.hbs"]))?;
    if !fs::read_to_string(python.join(FILE)).is_ok_and(|kept| kept == notices) {
        fs::write(python.join(FILE), notices)?;
        bail!("python/{FILE} was stale, and has been renewed: read its diff, and commit it");
    }
    Ok(notices)
}

/// Fails unless an unpacked wheel or source package has the `notices`, and states all their licences.
pub(super) fn check(package: &Path, notices: &str) -> Result<()> {
    let files = files_under(package)?;
    let read = |names: &[&str]| {
        let file = files.iter().find(|file| names.iter().any(|name| file.ends_with(name)));
        let file = file.with_context(|| format!("{} lacks {}", package.display(), names.join(" or ")))?;
        Ok::<_, anyhow::Error>(fs::read_to_string(file)?)
    };
    ensure!(read(&[FILE])? == notices, "{} has a stale {FILE}", package.display());
    let wanted = expression(notices);
    let metadata = read(&["METADATA", "PKG-INFO"])?;
    let stated = metadata.lines().find_map(|line| line.strip_prefix("License-Expression: "));
    ensure!(stated == Some(&wanted), "`license` in python/pyproject.toml must be \"{wanted}\"");
    Ok(())
}

/// The SPDX expression for our code together with that of the notices, as `python/about.hbs` lays them out.
fn expression(notices: &str) -> String {
    let licences: BTreeSet<&str> =
        notices.lines().filter_map(|line| line.strip_prefix("Licence: ")).collect();
    Vec::from_iter([OWN_LICENCE].into_iter().chain(licences)).join(" AND ")
}

#[cfg(test)]
mod tests {
    use super::{FILE, check, expression};
    use crate::workspace;
    use std::fs;

    #[test]
    fn a_wheel_needs_the_notices_and_all_their_licences() {
        let notices = "Licence: MIT\nof one crate\nLicence: ISC\nLicence: MIT\nof another\n";
        let wheel = std::env::temp_dir().join(format!("cluster-topk-notices-{}", std::process::id()));
        let fault = |packed: Option<&str>, stated: &str| {
            fs::create_dir_all(&wheel).unwrap();
            fs::write(wheel.join("METADATA"), format!("Name: a\nLicense-Expression: {stated}\n")).unwrap();
            if let Some(packed) = packed {
                fs::write(wheel.join(FILE), packed).unwrap();
            }
            let fault = check(&wheel, notices).err().map(|error| error.to_string());
            fs::remove_dir_all(&wheel).unwrap();
            fault
        };
        let all = "(MIT OR Apache-2.0) AND ISC AND MIT";
        assert_eq!(fault(Some(notices), all), None);
        assert!(fault(None, all).unwrap().contains("lacks"));
        assert!(fault(Some("Licence: MIT\n"), all).unwrap().contains("stale"));
        assert!(fault(Some(notices), "MIT OR Apache-2.0").unwrap().contains(all));
    }

    #[test]
    fn the_package_states_the_licences_of_its_notices() {
        let read = |name| fs::read_to_string(workspace::root().join("python").join(name)).unwrap();
        let project: toml::Table = read("pyproject.toml").parse().unwrap();
        assert_eq!(project["project"]["license"].as_str().unwrap(), expression(&read(FILE)));
    }
}
