//! Compiles the device crate to PTX with the nightly toolchain, and splits the result into modules.

use super::manifest::{Manifest, Module};
use super::prebuilt;
use super::ptx::Ptx;
use super::source_hash::{hash_paths, source_hash};
use super::target::{TARGETS, Target};
use super::toolchain::Toolchain;
use super::{fixed_version, ptx, rust_src};
use crate::process;
use crate::workspace;
use anyhow::{Context, Result, bail};
use cluster_topk_device::{KERNELS, Kernel};
use rayon::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

/// Compiles the modules of every target with `features` of the device crate beside the target's own, unless
/// those there are current.
pub(crate) fn compile_all(force: bool, features: &[&str]) -> Result<Manifest> {
    let toolchain = Toolchain::find()?;
    let source_hash = source_hash(workspace::root())?;
    let builder_hash = builder_hash()?;
    let compiler = toolchain.compiler();
    let flags = all_flags(features);
    if let Some(manifest) = Manifest::read().filter(|_| !force)
        && manifest.source_hash == source_hash
        && manifest.builder_hash == builder_hash
        && manifest.compiler == compiler
        && manifest.flags == flags
    {
        println!("device modules are current ({source_hash})");
        return Ok(manifest);
    }

    let library = rust_src::find(&toolchain)?;
    let sources = fixed_version::copy()?;
    let compiled =
        each_target(|target| Ok((target, compile(&toolchain, &library, &sources, target, features)?)))?;

    Manifest::remove()?;
    let mut modules = Vec::new();
    for (target, text) in compiled {
        modules.extend(split(target, &text)?);
    }
    let core_hash = hash_paths(&library, &["core/src"])?;
    let manifest = Manifest { source_hash, builder_hash, compiler, core_hash, flags, modules };
    manifest.write()?;
    println!("{} device modules under {}", manifest.modules.len(), workspace::device_dir().display());
    Ok(manifest)
}

/// The modules of `host/prebuilt`, as if they had just been compiled. None unless these sources, this
/// compiler and these flags have made them.
pub(crate) fn unpack_prebuilt() -> Result<Option<Manifest>> {
    let toolchain = Toolchain::find()?;
    let modules = TARGETS
        .iter()
        .flat_map(|target| kernels_by_module(target).into_iter().map(move |of| module(target, of)));
    let manifest = Manifest {
        source_hash: source_hash(workspace::root())?,
        builder_hash: builder_hash()?,
        compiler: toolchain.compiler(),
        core_hash: hash_paths(&rust_src::find(&toolchain)?, &["core/src"])?,
        flags: all_flags(&[]),
        modules: modules.collect(),
    };
    Ok(prebuilt::unpack(&manifest)?.then_some(manifest))
}

/// A change of these files can change the modules, although their sources stay the same.
fn builder_hash() -> Result<String> {
    let files = ["build.rs", "fixed_version.rs", "ptx.rs", "target.rs", "toolchain.rs"];
    Ok(hash_paths(&workspace::root().join("xtask/src/device"), &files)?)
}

/// The compiler's flags and the crate's features, of all targets.
fn all_flags(features: &[&str]) -> Vec<String> {
    let of_target = |target| [flags(target), optimisations(target), target.features(features)].concat();
    TARGETS.iter().flat_map(of_target).collect()
}

/// Does `work` for each target: for the architectures side by side, and in turn for the targets of one, which
/// share a directory.
fn each_target<T: Send>(work: impl Fn(&'static Target) -> Result<T> + Sync) -> Result<Vec<T>> {
    let of_arch = |arch| TARGETS.iter().filter(move |target| target.arch == arch).map(&work);
    BTreeSet::from_iter(TARGETS.iter().map(|target| target.arch))
        .into_par_iter()
        .flat_map_iter(of_arch)
        .collect()
}

/// Compiles the device crate of the workspace `sources` for `target`; the PTX of all kernels.
fn compile(
    toolchain: &Toolchain,
    library: &Path,
    sources: &Path,
    target: &Target,
    features: &[&str],
) -> Result<String> {
    let started = Instant::now();
    let mut cargo = cargo(toolchain, library, target, features, "rustc");
    let assembly = target_dir(target).join(format!("{}.ptx", target.name));
    process::run(
        cargo
            .current_dir(sources)
            .args(["--lib", "--features", "entry-points", "--crate-type", "cdylib", "--"])
            .arg(format!("--emit=asm={}", assembly.display()))
            .args(optimisations(target)),
    )?;
    let text = fs::read_to_string(&assembly).with_context(|| format!("no PTX at {}", assembly.display()))?;
    println!("{}: compiled in {:.1} s", target.name, started.elapsed().as_secs_f64());
    Ok(text)
}

/// Compiles the example of a kernel that uses `top_k`; its PTX.
pub(crate) fn example() -> Result<String> {
    let (toolchain, target) = (Toolchain::find()?, &TARGETS[0]);
    let mut cargo = cargo(&toolchain, &rust_src::find(&toolchain)?, target, &[], "rustc");
    let assembly = workspace::device_dir().join("nearest.ptx");
    let emit = format!("--emit=asm={}", assembly.display());
    process::run(
        cargo
            .args(["--example", "nearest", "--crate-type", "cdylib", "--", &emit])
            .args(optimisations(target)),
    )?;
    Ok(fs::read_to_string(&assembly)?)
}

/// Runs clippy over the device crate as each target compiles it: elsewhere most of it is not there to be
/// looked at.
pub(crate) fn lint() -> Result<()> {
    let toolchain = Toolchain::find()?;
    let library = rust_src::find(&toolchain)?;
    each_target(|target| {
        process::run(cargo(&toolchain, &library, target, &[], "clippy").args([
            "--lib",
            "--features",
            "entry-points",
            "--",
            "-Dwarnings",
        ]))
    })?;
    Ok(())
}

/// The targets of an architecture share a directory, and so `core`. In the enclosing cargo's directory this
/// one would wait for its lock.
fn target_dir(target: &Target) -> PathBuf {
    workspace::device_dir().join("cargo").join(target.arch)
}

/// The compiler's flags. They go by the environment, so that they reach `core`, too.
fn flags(target: &Target) -> Vec<String> {
    vec![
        format!("-Ctarget-cpu={}", target.arch),
        format!("-Ctarget-feature=+{}", target.ptx),
        // Nothing is linked: the assembly is what is wanted.
        "-Clinker=true".to_owned(),
        // Jump threading has moved a barrier into both branches before it: rust-lang/rust#137086.
        "-Zmir-enable-passes=-JumpThreading".to_owned(),
    ]
}

/// Flags for the device crate alone. With them `core` would take minutes to compile.
fn optimisations(target: &Target) -> Vec<String> {
    // rustc has no unroll pragma, and LLVM's default threshold leaves loops over a thread's keys rolled,
    // which puts the keys in local memory. So does a closure that is called from two places and not
    // inlined; LLVM has thresholds of their own for calls in loops and in unlikely branches. Loops whose
    // trip count is known at run time only stay rolled: they are cold, and copies of them cost registers.
    let unrolls = "-Cllvm-args=-unroll-threshold=20000 -unroll-runtime=false -inline-threshold=100000 \
                   -locally-hot-callsite-threshold=100000 -inline-cold-callsite-threshold=100000";
    // The serving kernel is one loop around many steps. What LLVM computes ahead of that loop takes registers
    // from all of them. The column kernel needs its registers for the list of items.
    let keeps_in_loops =
        (target.serving || target.columns).then_some("-Cllvm-args=-opt-disable=licm -disable-machine-licm");
    [unrolls].into_iter().chain(keeps_in_loops).map(str::to_owned).collect()
}

/// The command line, up to what is particular to `verb`, of a cargo that works on the device crate for
/// `target`.
fn cargo(toolchain: &Toolchain, library: &Path, target: &Target, features: &[&str], verb: &str) -> Command {
    let mut cargo = toolchain.cargo();
    cargo
        .current_dir(workspace::root())
        .args([verb, "--quiet", "--package", "cluster-topk-device", "--release"])
        .args(["--target", "nvptx64-nvidia-cuda", "-Zbuild-std=core"])
        .args(["--features", &target.features(features).join(",")])
        .env("__CARGO_TESTS_ONLY_SRC_ROOT", library)
        .env("CARGO_ENCODED_RUSTFLAGS", flags(target).join("\x1f"))
        .env("CARGO_TARGET_DIR", target_dir(target))
        .env("CARGO_PROFILE_RELEASE_LTO", "fat")
        .env("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", "1")
        .env("CARGO_PROFILE_RELEASE_DEBUG", "false");
    cargo
}

/// Splits a target's PTX into modules, states the launch bounds in them, and writes them.
fn split(target: &Target, text: &str) -> Result<Vec<Module>> {
    let directory = workspace::device_dir().join(target.name);
    if directory.exists() {
        fs::remove_dir_all(&directory)?;
    }
    fs::create_dir_all(&directory)?;

    let ptx = Ptx::parse(text)?;
    let by_module = kernels_by_module(target);
    let listed: usize = by_module.values().map(Vec::len).sum();
    let found = ptx.entries().count();
    if found != listed {
        let names: Vec<_> = ptx.entries().collect();
        bail!("{}: the table lists {listed} kernels, the PTX has {found}: {names:?}", target.name);
    }
    let mut modules = Vec::new();
    for (name, kernels) in by_module {
        let bounds: Vec<_> =
            kernels.iter().map(|kernel| (kernel.entry, ptx::launch_bounds(kernel))).collect();
        let module = module(target, (name, kernels));
        fs::write(module.path(), ptx.module(&bounds)?)?;
        modules.push(module);
    }
    Ok(modules)
}

fn kernels_by_module(target: &Target) -> BTreeMap<&'static str, Vec<&'static Kernel>> {
    let mut by_module: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for kernel in KERNELS.iter().filter(|kernel| {
        (target.cluster, target.options, target.serving, target.ascending, target.prefill, target.columns)
            == (
                kernel.needs_cluster,
                kernel.has_options,
                kernel.is_serving,
                kernel.is_ascending,
                kernel.is_prefill,
                kernel.is_columns,
            )
    }) {
        by_module.entry(kernel.module).or_default().push(kernel);
    }
    by_module
}

fn module(target: &Target, (name, kernels): (&str, Vec<&Kernel>)) -> Module {
    Module {
        target: target.name.to_owned(),
        name: name.to_owned(),
        entries: kernels.iter().map(|kernel| kernel.entry.to_owned()).collect(),
    }
}
