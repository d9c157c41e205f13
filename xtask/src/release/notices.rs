//! Generates the third-party licence notices for the crates in a wheel, and checks that the wheel's metadata
//! states their licences.

use super::{files_under, standard_library};
use crate::{package, process, workspace};
use anyhow::{Context, Result, bail, ensure};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// In git, so that a wheel that anybody builds from the sources has it, too.
const FILE: &str = "LICENSE-THIRD-PARTY";
const CARGO_ABOUT: &str = "cargo-about@0.9.3";
const OWN_LICENCE: &str = "(MIT OR Apache-2.0)";
/// What begins each notice in `python/about.hbs`.
const RULE: &str = "\n================================================================================\n";
/// What cargo-about leaves in the text for a crate without a licence file.
const PLACEHOLDER: &str = "<copyright holders>";
/// Such crates, each with one from the same repository whose file is for both.
const SHARED_FILES: &[(&str, &str)] = &[("mini-internal", "miniserde")];

/// A licence text, and the crates that it applies to.
pub(super) struct Notice {
    /// The licence's SPDX identifier.
    pub(super) licence: String,
    /// The crates with their versions, such as `half 2.7.1, rayon 1.12.0`.
    pub(super) crates: String,
    pub(super) text: String,
}

impl Notice {
    /// From what follows a [`RULE`].
    fn parse(section: &str) -> Option<Self> {
        let (licence, rest) = section.strip_prefix("Licence: ")?.split_once("\nCrates: ")?;
        let (crates, text) = rest.split_once("\n\n")?;
        Some(Self { licence: licence.into(), crates: crates.into(), text: text.into() })
    }

    fn is_for(&self, name: &str) -> bool {
        self.crates.split(", ").any(|each| each.split(' ').next() == Some(name))
    }
}

/// Returns the notices for the current dependencies. If the checked-in file is stale, this rewrites it and
/// fails.
pub(super) fn current(toolchain: &str, work: &Path) -> Result<String> {
    let root = work.join("tools");
    let mut install = package::cargo(toolchain);
    install.args(["install", "--quiet", "--locked", "--features", "cli", CARGO_ABOUT]);
    process::run(install.arg("--root").arg(&root))?;

    let python = workspace::root().join("python");
    let mut about = package::with_toolchain(toolchain, root.join("bin/cargo-about"));
    let notices =
        process::stdout(about.current_dir(&python).args(["generate", "--locked", "--fail", "about.hbs"]))?;
    let of_rust = standard_library::notices(toolchain, &work.join("standard-library"))?;
    let notices = completed(&notices, of_rust)?;
    if !fs::read_to_string(python.join(FILE)).is_ok_and(|kept| kept == notices) {
        fs::write(python.join(FILE), notices)?;
        bail!("python/{FILE} was stale, and has been renewed: read its diff, and commit it");
    }
    Ok(notices)
}

/// The heading and the notices of such a file.
fn parsed(file: &str) -> Result<(&str, Vec<Notice>)> {
    let mut sections = file.split(RULE);
    let heading = sections.next().unwrap_or_default();
    let notices: Option<Vec<Notice>> = sections.map(Notice::parse).collect();
    Ok((heading, notices.context("a notice is not laid out as in python/about.hbs")?))
}

/// What cargo-about has `generated`, without its placeholders, and with `further` notices.
fn completed(generated: &str, further: Vec<Notice>) -> Result<String> {
    let (heading, mut notices) = parsed(generated)?;
    notices.extend(further);
    let mut file = heading.to_owned();
    for notice in &notices {
        let Notice { licence, crates, text } = notice;
        let shared = SHARED_FILES.iter().find(|(name, _)| text.contains(PLACEHOLDER) && notice.is_for(name));
        let of_other = shared.and_then(|(_, other)| notices.iter().find(|notice| notice.is_for(other)));
        let text = of_other.map_or(text, |other| &other.text);
        ensure!(!text.contains(PLACEHOLDER), "no licence file was found for {crates}");
        file += &format!("{RULE}Licence: {licence}\nCrates: {crates}\n\n{}\n", text.trim_end());
    }
    Ok(file)
}

/// Fails unless an unpacked wheel or source package contains `notices`, and its metadata states all their
/// licences.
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
    use super::{FILE, Notice, PLACEHOLDER, RULE, check, completed, expression, parsed, standard_library};
    use crate::release::tools::{AARCH64, X86_64};
    use crate::{process, workspace};
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;
    use std::process::Command;

    #[test]
    fn the_notices_name_the_standard_library_and_every_version_and_holder() {
        let file = fs::read_to_string(workspace::root().join("python").join(FILE)).unwrap();
        assert!(!file.contains(PLACEHOLDER));
        let (_, notices) = parsed(&file).unwrap();
        let name_and_version = regex_lite::Regex::new(r"^[\w-]+ \d+\.\d+\.\d+").unwrap();
        for each in notices.iter().flat_map(|notice| notice.crates.split(", ")) {
            assert!(name_and_version.is_match(each), "{each}");
        }
        let sysroot = process::stdout(Command::new("rustc").args(["--print", "sysroot"])).unwrap();
        let linked = standard_library::linked_crates(Path::new(sysroot.trim())).unwrap();
        assert!(linked.contains_key("hashbrown"), "{linked:?}");
        for name in linked.keys().map(String::as_str).chain(["std"]) {
            assert!(notices.iter().any(|notice| notice.is_for(name)), "{name}");
        }
    }

    #[test]
    fn the_notices_name_every_crate_that_the_wheel_is_built_from() {
        let python = workspace::root().join("python");
        let file = fs::read_to_string(python.join(FILE)).unwrap();
        let (_, notices) = parsed(&file).unwrap();
        let named = Vec::from_iter(notices.iter().flat_map(|notice| notice.crates.split(", ")));
        let mut tree = process::cargo();
        tree.current_dir(python).args(["tree", "--locked", "--edges", "normal", "--prefix", "none"]);
        for platform in [X86_64, AARCH64] {
            tree.args(["--target", &platform.target()]);
        }
        // Its lines are like `half v2.7.1`, and some have a remark behind that.
        let tree = process::stdout(&mut tree).unwrap();
        let crates = BTreeSet::from_iter(tree.lines().filter_map(|line| {
            let (name, rest) = line.split_once(" v")?;
            Some(format!("{name} {}", rest.split(' ').next()?))
        }));
        assert!(crates.iter().any(|each| each.starts_with("pyo3 ")), "{tree}");
        let lacking = Vec::from_iter(crates.iter().filter(|each| !named.contains(&each.as_str())));
        assert!(
            lacking.is_empty(),
            "python/{FILE} lacks {lacking:?}: run `cargo xtask release --only-notices`"
        );
    }

    #[test]
    fn a_placeholder_gets_the_file_of_the_same_repository_or_fails() {
        let notice = |crates: &str, text: &str| format!("{RULE}Licence: MIT\nCrates: {crates}\n\n{text}\n");
        let generated =
            |name: &str| notice(name, PLACEHOLDER) + &notice("a 1.0.0, miniserde 0.1.0", "theirs");
        let further = Notice { licence: "MIT".into(), crates: "std 1.0.0".into(), text: "Rust's\n\n".into() };
        let expected = [
            notice("mini-internal 0.1.0", "theirs"),
            notice("a 1.0.0, miniserde 0.1.0", "theirs"),
            notice("std 1.0.0", "Rust's"),
        ];
        assert_eq!(completed(&generated("mini-internal 0.1.0"), vec![further]).unwrap(), expected.concat());
        let error = completed(&generated("other 2.0.0"), Vec::new()).unwrap_err();
        assert_eq!(error.to_string(), "no licence file was found for other 2.0.0");
    }

    #[test]
    fn a_wheel_needs_the_notices_and_all_their_licences() {
        let notices = "Licence: MIT\nof one crate\nLicence: ISC\nLicence: MIT\nof another\n";
        let fault = |packed: Option<&str>, stated: &str| {
            let folder = tempfile::tempdir().unwrap();
            let wheel = folder.path();
            fs::write(wheel.join("METADATA"), format!("Name: a\nLicense-Expression: {stated}\n")).unwrap();
            if let Some(packed) = packed {
                fs::write(wheel.join(FILE), packed).unwrap();
            }
            check(wheel, notices).err().map(|error| error.to_string())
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
