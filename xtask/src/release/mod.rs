//! `cargo xtask release`: builds the files of a release, and tests each one outside the checkout. Each must
//! give the same result as a stable sort, both on the CPU and on the emulated driver.
//!
//! | file | tested with |
//! | --- | --- |
//! | x86-64 wheel | Python 3.10, glibc 2.28 and an emulated H200; also an invalid call through torch 2.10 |
//! | aarch64 wheel | Python 3.10 and glibc 2.28 under QEMU, and an emulated GB10 |
//! | source package | an unoptimised build by pip |
//! | five crates | the program in `ci/release`; the candle crate only on the CPU |

mod crates;
mod driver;
mod glibc;
mod notices;
mod paths;
mod python;
mod readme;
mod standard_library;
mod tools;

use crate::scratch::Scratch;
use crate::{device, package, process, workspace};
use anyhow::{Context, Result, ensure};
use clap::Args;
use driver::Driver;
use paths::BuilderPaths;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tools::{AARCH64, Platform, Tools, X86_64};

#[derive(Args)]
pub(crate) struct Release {
    /// The output folder. Once all files have passed their tests, they replace those of any earlier release
    /// there.
    #[arg(long, default_value = "dist")]
    out: PathBuf,
    /// The folder for tools and target directories, which make a second run faster.
    #[arg(long, default_value = "target/release-work")]
    work: PathBuf,
    /// The toolchain that builds everything.
    #[arg(long, default_value = "stable")]
    toolchain: String,
    /// Only regenerate `python/LICENSE-THIRD-PARTY`, which is needed after the wheel's dependencies change.
    #[arg(long)]
    only_notices: bool,
}

pub(crate) fn run(arguments: &Release) -> Result<()> {
    let work = std::path::absolute(&arguments.work)?;
    if arguments.only_notices {
        return notices::current(&arguments.toolchain, &work).map(drop);
    }
    check_committed(workspace::root())?;
    check_versions()?;
    let tools = Tools::install(work, &arguments.toolchain)?;
    let notices = notices::current(&tools.toolchain, &tools.work)?;
    let scratch = Scratch::new()?;
    let sources = scratch.join("sources");
    fs::create_dir(&sources)?;

    // The cheaper a step, the earlier it comes.
    println!("=== the files of sources");
    let crates = crates::package(&tools, &sources)?;
    let source = python::source_package(&tools, &sources)?;
    let unpacked = crates.iter().map(|file| unpack_and_check(file, &scratch)).collect::<Result<Vec<_>>>()?;
    notices::check(&unpack_and_check(&source, &scratch)?, &notices)?;
    let mut files = crates;

    let driver = Driver::build(&tools, &X86_64)?;
    println!("=== the crates");
    crates::build_and_run(&tools, &unpacked, &driver, &scratch)?;
    println!("=== the source package");
    python::try_source_package(&tools, &source, &driver, &scratch)?;
    files.push(source);
    println!("=== the cubins that only the wheels have");
    device::cubins_for_wheels(&python::further_cubins(&tools))?;
    files.push(checked_wheel(&tools, &X86_64, &notices, &driver, &scratch)?);
    let driver = Driver::build(&tools, &AARCH64)?;
    files.push(checked_wheel(&tools, &AARCH64, &notices, &driver, &scratch)?);

    println!("=== all have passed");
    deliver(&files, &arguments.out)?;
    package::print_publication(&arguments.toolchain);
    let maturin = tools.work.join("tools/bin/maturin");
    println!("  {0} upload {1}/*.whl {1}/*.tar.gz", maturin.display(), arguments.out.display());
    Ok(())
}

/// A release is that of a commit. A file that git neither knows nor ignores would be packed, too.
fn check_committed(checkout: &Path) -> Result<()> {
    let mut git = Command::new("git");
    let changes =
        process::stdout(git.current_dir(checkout).args(["status", "--porcelain", "--untracked-files=all"]))?;
    ensure!(changes.is_empty(), "the tree has changes; commit or remove them:\n{}", changes.trim_end());
    Ok(())
}

/// The packages outside the workspace state their versions themselves.
fn check_versions() -> Result<()> {
    let version = package::version()?;
    for file in ["candle/Cargo.toml", "python/Cargo.toml"] {
        let manifest: toml::Table = fs::read_to_string(workspace::root().join(file))?.parse()?;
        let stated = manifest.get("package").and_then(|package| package.get("version")?.as_str());
        ensure!(stated == Some(&version), "{file} does not have the workspace's version, {version}");
    }
    Ok(())
}

/// Gives the folder of a crate or of the source package, whose licences and READMEs are in order.
fn unpack_and_check(file: &Path, scratch: &Scratch) -> Result<PathBuf> {
    let folder = scratch.unpack(file)?;
    package::check_licences(&folder)?;
    readme::check(&folder)?;
    Ok(folder)
}

/// Builds the wheel for `platform`, and gives its file once it has passed.
fn checked_wheel(
    tools: &Tools,
    platform: &Platform,
    notices: &str,
    driver: &Driver,
    scratch: &Scratch,
) -> Result<PathBuf> {
    println!("=== the wheel for {}", platform.arch);
    let paths = BuilderPaths::find(tools)?;
    let wheel = python::wheel(tools, platform, &paths, &scratch.join("wheels"))?;
    let contents = scratch.unpack(&wheel)?;
    readme::check(&contents)?;
    notices::check(&contents, notices)?;
    paths.check(&contents)?;
    glibc::check(&contents)?;
    python::try_wheel(tools, platform, &wheel, driver, scratch)?;
    Ok(wheel)
}

/// Puts `files` into `out`. Earlier ones go, since a pattern would upload them too.
fn deliver(files: &[PathBuf], out: &Path) -> Result<()> {
    fs::create_dir_all(out)?;
    for entry in fs::read_dir(out)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().replace('_', "-");
        if name.starts_with("cluster-topk-")
            && [".crate", ".whl", ".tar.gz"].iter().any(|end| name.ends_with(end))
        {
            fs::remove_file(entry.path())?;
        }
    }
    for file in files {
        let to = out.join(file.file_name().context("a package file has a name")?);
        let bytes = fs::copy(file, &to)?;
        println!("{}: {:.2} MB", to.display(), bytes as f64 / 1e6);
    }
    Ok(())
}

/// Returns all files in `folder` and its subfolders.
fn files_under(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(files_under(&path)?);
        } else {
            files.push(path);
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::check_committed;
    use crate::process;
    use std::fs;
    use std::process::Command;

    #[test]
    fn a_tree_with_changes_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let checkout = folder.path();
        let git = |words: &str| {
            process::output(Command::new("git").current_dir(checkout).args(words.split(' '))).unwrap();
        };
        git("init");
        fs::write(checkout.join("file"), "new").unwrap();
        let untracked = check_committed(checkout).is_ok();
        git("add file");
        git(
            "-c user.name=test -c user.email=test -c commit.gpgsign=false commit --no-verify --message first",
        );
        let committed = check_committed(checkout).is_ok();
        fs::write(checkout.join("file"), "changed").unwrap();
        let changed = check_committed(checkout).is_ok();
        assert_eq!([untracked, committed, changed], [false, true, false]);
    }
}
