//! `cargo xtask device`: compiles the device code to PTX, assembles the PTX to cubins, and checks both.
//!
//! One cargo build per target produces one PTX file with all of that target's kernels. The file is then split
//! into modules, one per kernel family and key width, according to the device crate's table of kernels.
//! Compiling each module separately would repeat the link-time optimisation of `core`, which takes longer
//! than the kernels do.

mod build;
mod check;
mod compare;
mod convergence;
mod cubins;
mod cuda_tools;
mod debian;
mod expected;
mod faults;
mod fixed_version;
mod form;
mod job;
#[path = "../../../host/src/gpu/driver/kernel_text.rs"]
mod kernel_text;
mod listing;
mod manifest;
#[path = "../../../host/src/gpu/driver/numbering.rs"]
mod numbering;
mod prebuilt;
mod predicates;
mod ptx;
mod ptxas;
mod record;
mod reports;
mod rust_src;
mod sites;
mod target;
mod toolchain;

use crate::source_hash;
use anyhow::Result;
pub(crate) use check::cubins_for_wheels;
use clap::Subcommand;
use cubins::CubinFolder;
pub(crate) use cubins::IN_GIT as ARCHITECTURES_IN_GIT;
pub(crate) use prebuilt::is_current;
pub(crate) use rust_src::{OVERRIDE as RUST_SRC_VARIABLE, find as rust_src};
use std::path::PathBuf;
pub(crate) use toolchain::Toolchain;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Compile the device crate to PTX, and write the compressed modules to `host/prebuilt` and their cubins
    /// to `cubins`. Both folders are checked in.
    ///
    /// The plain PTX stays under `target/device`. The compilation is skipped if the same compiler has already
    /// built it from the same sources.
    Build {
        /// Compile even if the PTX is up to date.
        #[arg(long)]
        force: bool,
        /// Make kernels trap instead of waiting forever for a bulk copy. This is for debugging hangs, not for
        /// benchmarks.
        #[arg(long)]
        bounded_waits: bool,
        /// Do not build cubins, for quick trials on the emulated driver. The library ignores the cubins of
        /// changed modules.
        #[arg(long)]
        ptx_only: bool,
    },
    /// Compile, then print each kernel's registers, memory and barrier sites. ptxas assembles the modules
    /// that `device/assembled.csv` lacks.
    ///
    /// Fails if `host/prebuilt` or `cubins` is stale, or if `device/assembled.csv` lacks a module. Also fails
    /// on local memory, a panic path or trap, a harmful abandoned convergence barrier, or a number of barrier
    /// sites that differs from `device/expected-barriers.toml`.
    Check(check::Check),
    /// Compile, then list the kernels whose machine code differs from that of an earlier build, up to names
    /// and labels.
    Compare {
        /// A copy of the earlier `host/prebuilt`.
        before: PathBuf,
        /// The architecture to assemble for: sm_90 or a newer one.
        #[arg(long, default_value = "sm_90")]
        arch: String,
    },
    /// Run clippy over the device code as it is compiled for GPUs.
    Lint,
}

pub(crate) fn run(command: Command) -> Result<()> {
    match command {
        Command::Build { force, bounded_waits, ptx_only } => {
            let features: &[&str] = if bounded_waits { &["bounded-waits"] } else { &[] };
            let manifest = build::compile_all(force, features)?;
            prebuilt::write(&manifest)?;
            if ptx_only {
                return Ok(());
            }
            CubinFolder::in_git().iter().try_for_each(|folder| folder.renew(&manifest))
        }
        Command::Check(arguments) => check::check(&arguments).map(drop),
        Command::Compare { before, arch } => compare::compare(&before, &arch),
        Command::Lint => build::lint(),
    }
}
