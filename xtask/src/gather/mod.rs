//! `cargo xtask gather`: builds a folder with everything needed to test and time the GPU engine on a machine
//! without Rust.

mod pack;
mod peers;

use crate::{device, process, workspace};
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use serde::Deserialize;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

#[derive(Args)]
pub(crate) struct Gather {
    /// The output folder. Its previous contents are removed.
    #[arg(long, default_value = "target/gather")]
    out: PathBuf,
    /// Also build programs that time CUB, DeepSelect, FlashInfer, GVR V2, RAFT, SGLang, vLLM and torch, with
    /// a compiler and sources from PyPI. They are kept in `target/peers`.
    #[arg(long)]
    peers: bool,
    /// Also build the Python package, with maturin from PyPI, and add it and its tests as `python-tests`.
    #[arg(long)]
    python: bool,
    /// Also copy this folder into it, such as `candle-tests` with its `run.sh`.
    #[arg(long, value_name = "FOLDER")]
    with: Vec<PathBuf>,
    /// Also pack the folder into `FOLDER.tar.xz`.
    #[arg(long)]
    pack: bool,
}

/// A program: its package, the kind and name of its target, and its name in the folder.
const PROGRAMS: [(&str, &str, &str, &str); 8] = [
    ("cluster-topk-tests", "test", "gpu", "gpu-tests"),
    ("cluster-topk-benches", "bin", "gpu", "gpu-bench"),
    ("cluster-topk", "example", "01_nearest_digits", "examples/nearest-digits"),
    ("cluster-topk", "example", "06_token_sampler", "examples/token-sampler"),
    ("cluster-topk", "example", "07_expert_router", "examples/expert-router"),
    ("cluster-topk", "example", "08_sparse_attention", "examples/sparse-attention"),
    ("vector-search", "bin", "vector-search", "examples/vector-search"),
    ("cluster-topk", "example", "11_grouped_router", "examples/grouped-router"),
];

const README: &str = "README.md";
const README_TEXT: &str = include_str!("readme.md");
/// Marks a folder as one that may be replaced, so it is written first.
const SCRIPT: &str = "run-gpu.sh";
const SCRIPTS: [(&str, &str); 2] =
    [(SCRIPT, include_str!("run-gpu.sh")), ("release.sh", include_str!("release.sh"))];

/// A profile of its own, so that these builds and ordinary release builds leave each other's results alone.
/// Debug information is left out; the thousands of instances in the tests need no more than light
/// optimisation.
const PROFILE: [&str; 5] = [
    "profile.gathered.inherits='release'",
    "profile.gathered.debug=false",
    "profile.gathered.strip='symbols'",
    "profile.gathered.package.cluster-topk-test-support.opt-level=1",
    "profile.gathered.package.cluster-topk-tests.opt-level=1",
];

pub(crate) fn run(arguments: &Gather) -> Result<()> {
    if !device::is_current()? {
        device::run(device::Command::Build { force: false, bounded_waits: false, ptx_only: false })?;
    }
    let commit = commit()?;
    let programs = build()?;
    // The library leaves modules out that do not fit the sources; then every GPU test would be skipped.
    ensure!(device::is_current()?, "the device sources changed during the build; gather again");
    let out = &arguments.out;
    replace(out)?;
    for (name, text) in SCRIPTS {
        fs::write(out.join(name), text)?;
        fs::set_permissions(out.join(name), fs::Permissions::from_mode(0o755))?;
    }
    fs::write(out.join("commit.txt"), commit)?;
    fs::write(out.join("modules.txt"), hashes_of_modules()?)?;
    fs::create_dir_all(out.join("examples"))?;
    // An example holds the data set, whose licence asks for credit.
    fs::copy(workspace::root().join("host/examples/data/README.md"), out.join("examples/data.md"))?;
    let mut total = 0;
    for ((.., name), program) in PROGRAMS.iter().zip(programs) {
        total +=
            fs::copy(&program, out.join(name)).with_context(|| format!("copying {}", program.display()))?;
    }
    if arguments.peers {
        total += peers::gather(&out.join("peers"))?;
    }
    if arguments.python {
        process::run(Command::new(workspace::root().join("python/gather.sh")).arg(out.join("python-tests")))?;
    }
    for folder in &arguments.with {
        process::run(Command::new("cp").arg("-RL").arg(folder).arg(out))?;
    }
    fs::write(out.join(README), README_TEXT)?;
    println!("{}: {:.1} MB; run {SCRIPT} there", out.display(), total as f64 / 1e6);
    if arguments.pack { pack::pack(out) } else { Ok(()) }
}

/// The lines of `sha256sum` for the modules' PTX, and for their cubins, whose names begin with the
/// architecture, as `sm_90/warp_32.zst`.
fn hashes_of_modules() -> Result<String> {
    let of_folder = |folder: &str| {
        let folder = workspace::root().join(folder).join("modules");
        process::stdout(Command::new("sh").args(["-c", "sha256sum -- *"]).current_dir(folder))
    };
    let mut lines = of_folder("host/prebuilt")?;
    for arch in device::ARCHITECTURES_IN_GIT {
        lines += &of_folder(&format!("cubins/{arch}"))?.replace("  ", &format!("  {arch}/"));
    }
    Ok(lines)
}

/// The commit that is checked out, and whether files differ from it. The compiled kernels follow from the
/// other files, and are committed less often.
fn commit() -> Result<String> {
    let git = |arguments: &[&str]| {
        process::stdout(Command::new("git").current_dir(workspace::root()).args(arguments))
    };
    // Sources without a repository can be gathered, too.
    let Ok(hash) = git(&["rev-parse", "--short", "HEAD"]) else { return Ok(String::new()) };
    let is_changed = !git(&["status", "--porcelain", "--", ".", ":!host/prebuilt", ":!cubins"])?.is_empty();
    Ok(format!("{}{}\n", hash.trim(), if is_changed { " with changes" } else { "" }))
}

/// Makes an empty folder, unless that would remove something else.
fn replace(out: &Path) -> Result<()> {
    if out.exists() {
        let empty = fs::read_dir(out)?.next().is_none();
        ensure!(empty || out.join(SCRIPT).exists(), "{} is in use for something else", out.display());
        fs::remove_dir_all(out)?;
    }
    fs::create_dir_all(out)?;
    Ok(())
}

/// A line of cargo's report, as far as it matters.
#[derive(Deserialize)]
struct Message {
    executable: Option<PathBuf>,
    target: Option<Target>,
}

#[derive(Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
}

/// `cargo build` with [`PROFILE`].
fn cargo_build() -> Command {
    let mut cargo = process::cargo();
    cargo.args(["build", "--profile", "gathered"]);
    for setting in PROFILE {
        cargo.args(["--config", setting]);
    }
    cargo
}

/// Builds all programs at once; answers where they are, in their order.
fn build() -> Result<Vec<PathBuf>> {
    let mut cargo = cargo_build();
    cargo.args(["--message-format", "json-render-diagnostics"]);
    for (package, kind, target, _) in PROGRAMS {
        cargo.args(["--package", package, &format!("--{kind}"), target]);
    }
    cargo.stderr(std::process::Stdio::inherit());
    let report = process::stdout(&mut cargo)?;
    let built: Vec<Message> = report.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let find = |(_, kind, name, _): &(&str, &str, &str, &str)| {
        let of = |message: &Message| {
            let target = message.target.as_ref()?;
            let same = target.name == *name && target.kind.iter().any(|one| one == kind);
            if same { message.executable.clone() } else { None }
        };
        match built.iter().find_map(of) {
            Some(program) => Ok(program),
            None => bail!("cargo built no {kind} `{name}`"),
        }
    };
    PROGRAMS.iter().map(find).collect()
}
