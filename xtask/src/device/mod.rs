//! The device code: from Rust to PTX, and from PTX to cubins and numbers.
//!
//! One cargo build per target gives one PTX file with every entry point; it is then split into modules, one
//! per agent family and key width, as the device crate's table says. Compiling each module by itself would
//! repeat the link-time optimisation of `core` for each, which costs more than the kernels do.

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
use cubins::Folder;
pub(crate) use cubins::IN_GIT as ARCHITECTURES_IN_GIT;
pub(crate) use prebuilt::is_current;
pub(crate) use rust_src::{OVERRIDE as RUST_SRC_VARIABLE, find as rust_src};
use std::path::PathBuf;
pub(crate) use toolchain::Toolchain;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Compile the device crate to PTX, and write the modules, compressed, to `host/prebuilt`, and their
    /// cubins to `cubins`. Both are in git.
    ///
    /// The PTX stays under `target/device`. Nothing is compiled when it was made from these sources by this
    /// compiler.
    Build {
        /// Build even so.
        #[arg(long)]
        force: bool,
        /// Have kernels trap where they would wait for a bulk copy for ever: to find a hang, not to be
        /// measured.
        #[arg(long)]
        bounded_waits: bool,
        /// Make no cubins, for quick trials on the emulated driver. The library leaves out those of changed
        /// modules.
        #[arg(long)]
        ptx_only: bool,
    },
    /// Compile, then print each kernel's registers, memory and barrier sites. ptxas assembles the modules
    /// that `device/assembled.csv` lacks.
    ///
    /// Fails if `host/prebuilt` or `cubins` holds other modules, if the record lacks one, and on local
    /// memory, a panic path or trap, a harmful abandoned convergence barrier, or a count of barrier sites
    /// that `device/expected-barriers.toml` does not have.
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
            Folder::in_git().iter().try_for_each(|folder| folder.renew(&manifest))
        }
        Command::Check(arguments) => check::check(&arguments).map(drop),
        Command::Compare { before, arch } => compare::compare(&before, &arch),
        Command::Lint => build::lint(),
    }
}
