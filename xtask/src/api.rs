//! `api`: what a program could use in a release is still there.
//!
//! The crate public-api lists every item with its signature. `ci/released-api.txt` holds these lists of all
//! releases, and each line must still be listed.

use crate::{process, workspace};
use anyhow::{Context, Result, bail};
use regex_lite::Regex;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

#[derive(clap::Args)]
pub(crate) struct Api {
    /// Do not check, but add to the list the items of the release that is checked out in this folder.
    #[arg(long, value_name = "CHECKOUT")]
    record: Option<PathBuf>,
}

/// A crate with a promise.
struct Crate {
    folder: &'static str,
    name: &'static str,
    /// The modules that are covered; none stands for all.
    modules: &'static [&'static str],
}

const CRATES: [Crate; 4] = [
    Crate { folder: "host", name: "cluster_topk", modules: &[] },
    Crate { folder: "candle", name: "cluster_topk_candle", modules: &[] },
    Crate { folder: "device", name: "cluster_topk_device", modules: &["top_k"] },
    Crate { folder: "abi", name: "cluster_topk_abi", modules: &["layout", "key_order", "requirement"] },
];

pub(crate) fn run(arguments: &Api) -> Result<()> {
    let file = workspace::root().join("ci/released-api.txt");
    let released = fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
    if let Some(checkout) = &arguments.record {
        let mut lines = covered(checkout)?;
        lines.extend(released.lines().map(String::from));
        return Ok(fs::write(file, lines.into_iter().map(|line| line + "\n").collect::<String>())?);
    }
    compare(&released, &covered(workspace::root())?)?;
    println!("all {} released items are there", released.lines().count());
    Ok(())
}

/// A line and the bounds behind its `where`, whose order means nothing: for auto traits it is that of private
/// fields.
fn with_sorted_bounds(line: &str) -> (&str, Vec<&str>) {
    let (head, bounds) = line.split_once(" where ").unwrap_or((line, ""));
    let mut bounds: Vec<_> = bounds.split(", ").collect();
    bounds.sort_unstable();
    (head, bounds)
}

fn compare(released: &str, today: &BTreeSet<String>) -> Result<()> {
    let sorted: BTreeSet<_> = today.iter().map(|line| with_sorted_bounds(line)).collect();
    let is_there = |line: &str| sorted.contains(&with_sorted_bounds(line));
    // The deferred forms take any `Number`, which every `Integer` is, and their methods for integers say so
    // themselves.
    let is_widened = |line: &str| {
        line.contains("Deferred")
            && (is_there(&line.replace("Integer,", "Number,"))
                || is_there(&format!("{line} where T: Integer")))
    };
    let gone: Vec<&str> = released.lines().filter(|line| !is_there(line) && !is_widened(line)).collect();
    if !gone.is_empty() {
        bail!("these released items were removed or changed; keep them, deprecated:\n{}", gone.join("\n"));
    }
    // A new variant breaks a `match`, and a new field a literal, unless the type is marked.
    let member = Regex::new(r"^pub (\w+(?:::\w+)*::[A-Z]\w*)::\w+(?:$|[(:] ?[^:])")?;
    let known: BTreeSet<&str> = released.lines().collect();
    let is_closed = |owner: &str| {
        ["enum", "struct"].iter().any(|kind| {
            let head = format!("pub {kind} {owner}");
            known.iter().any(|line| {
                line.strip_prefix(&head).is_some_and(|rest| rest.is_empty() || rest.starts_with('<'))
            })
        })
    };
    let new = today.iter().filter(|line| !known.contains(line.as_str()));
    let grown: Vec<&str> = new
        .filter(|line| member.captures(line).is_some_and(|of| is_closed(&of[1])))
        .map(String::as_str)
        .collect();
    if !grown.is_empty() {
        bail!("these members are new in types that are not `non_exhaustive`:\n{}", grown.join("\n"));
    }
    Ok(())
}

/// The lines of all crates that the promise covers. A type of an internal module counts if the library's API
/// names it.
fn covered(checkout: &Path) -> Result<BTreeSet<String>> {
    let paths = Regex::new(r"\b(?:[a-z_][a-z0-9_]*::)+([A-Z]\w*)")?;
    let mut lines = BTreeSet::new();
    let mut named = BTreeSet::new();
    for Crate { folder, name, modules } in CRATES {
        let subject = Regex::new(&format!(r"\b{name}::((?:[a-z_][a-z0-9_]*(?:::)?)*)([A-Z]\w*)?"))?;
        for item in items(checkout, folder, name)? {
            // What the line is about: behind `for` in an `impl`, else the first path.
            let from = if item.starts_with("impl") { item.rfind(" for ").unwrap_or(0) } else { 0 };
            let Some(own) = subject.captures_at(&item, from).or_else(|| subject.captures(&item)) else {
                continue;
            };
            let is_named = own.get(2).is_some_and(|of| named.contains(&(name, of.as_str().to_owned())));
            if !(modules.is_empty() || is_named || modules.iter().any(|module| own[1].starts_with(module))) {
                continue;
            }
            if modules.is_empty() {
                let of_abi =
                    paths.captures_iter(&item).filter(|path| path[0].starts_with("cluster_topk_abi::"));
                named.extend(of_abi.map(|path| ("cluster_topk_abi", path[1].to_owned())));
            }
            // Other types stand with the modules that define them, which may be private and may move.
            let keeps_path = modules.is_empty() || modules.iter().any(|module| own[1].starts_with(module));
            let own = own.get(0).map_or(0, |own| own.start());
            let shorten = |path: &regex_lite::Captures<'_>| {
                let is_own = keeps_path && path.get(0).is_some_and(|path| path.start() == own);
                path[usize::from(!is_own)].to_owned()
            };
            lines.insert(paths.replace_all(&item, shorten).into_owned());
        }
        let manifest: toml::Table = fs::read_to_string(checkout.join(folder).join("Cargo.toml"))?.parse()?;
        let features = manifest.get("features").and_then(toml::Value::as_table).into_iter().flatten();
        lines.extend(features.map(|(feature, _)| format!("feature {name}/{feature}")));
    }
    Ok(lines)
}

/// The public items of a crate with all its features. Nothing is linked, so no CUDA toolkit is needed.
fn items(checkout: &Path, folder: &str, name: &str) -> Result<Vec<String>> {
    let target = workspace::root().join("target/checked");
    let before = std::env::var_os("PATH").unwrap_or_default();
    let path =
        std::iter::once(workspace::root().join("ci/without-cuda")).chain(std::env::split_paths(&before));
    process::run(
        process::cargo()
            .args(["rustdoc", "--quiet", "--lib", "--all-features", "--locked", "--manifest-path"])
            .arg(checkout.join(folder).join("Cargo.toml"))
            .args(["-Zunstable-options", "--output-format", "json", "--", "--cap-lints=allow"])
            .env("CARGO_TARGET_DIR", &target)
            .env("PATH", std::env::join_paths(path)?)
            .envs([("DOCS_RS", "1"), ("CUDA_COMPUTE_CAP", "90")]),
    )?;
    let json = target.join("doc").join(name).with_extension("json");
    let api = public_api::Builder::from_rustdoc_json(json).omit_blanket_impls(true).build()?;
    Ok(api.items().map(ToString::to_string).collect())
}

#[cfg(test)]
mod tests {
    use super::compare;

    #[test]
    fn removals_and_new_members_of_closed_types_are_breaks() {
        let released =
            ["pub enum a::Closed", "#[non_exhaustive] pub enum a::Open", "pub fn a::Open::old(&self)"];
        let fault = |kept: usize, new: &str| {
            let today = released[..kept].iter().chain([&new]).map(|line| (*line).to_owned()).collect();
            compare(&released.join("\n"), &today).err().map(|error| error.to_string())
        };
        assert!(
            fault(2, "pub fn a::Open::old(&mut self)").is_some_and(|fault| fault.ends_with("old(&self)"))
        );
        assert!(fault(3, "pub a::Closed::New(u8)").is_some_and(|fault| fault.ends_with("New(u8)")));
        assert_eq!([fault(3, "pub a::Open::New"), fault(3, "pub fn a::Closed::new()")], [None, None]);
    }
}
