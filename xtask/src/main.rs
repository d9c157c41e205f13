//! The project's maintenance tasks. `cargo xtask --help` lists them.
#![forbid(unsafe_code)]

#[path = "../../host/cubin_index.rs"]
mod cubin_index;
mod device;
mod fuzz;
mod gather;
mod package;
mod passed;
mod plan;
mod plot;
mod process;
mod records;
mod release;
mod results;
mod scratch;
mod slower;
#[path = "../../host/source_hash.rs"]
mod source_hash;
mod tables;
mod workspace;

use anyhow::Result;
use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Maintenance tasks")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Build the device code, or check it with ptxas.
    #[command(subcommand)]
    Device(device::Command),
    /// Check random calls against the oracle, on the emulated driver. A failure is shrunk, and names its
    /// seed.
    Fuzz(fuzz::Fuzz),
    /// Build the GPU tests, the GPU benchmark and an example, and gather them in a folder that runs on a
    /// machine without Rust.
    Gather(gather::Gather),
    /// Build the packages to publish, and test them outside the workspace.
    Package(package::Package),
    /// Fit the planner's cost model.
    #[command(subcommand)]
    Plan(plan::Command),
    /// Plot the measurements in a CSV file.
    Plot(plot::Plot),
    /// Build the wheels, the source package and the crates, and run each outside the checkout. Uploads
    /// nothing.
    Release(release::Release),
    /// Update the tables, the plots and the cost model from the results of `run-gpu.sh --release`. If a
    /// launch failed in that run, this names the launch and fails without fitting.
    Results(results::Results),
    /// Write the documentation's tables of GPU times from the files in `benches/results`.
    Tables(tables::Tables),
}

fn main() -> Result<()> {
    match Cli::parse().command {
        Command::Device(command) => device::run(command),
        Command::Fuzz(arguments) => fuzz::run(&arguments),
        Command::Gather(arguments) => gather::run(&arguments),
        Command::Package(arguments) => package::run(&arguments),
        Command::Plan(command) => plan::run(&command),
        Command::Plot(arguments) => plot::run(&arguments),
        Command::Release(arguments) => release::run(&arguments),
        Command::Results(arguments) => results::run(&arguments),
        Command::Tables(arguments) => tables::run(&arguments),
    }
}
