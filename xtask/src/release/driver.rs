//! Builds the emulated CUDA driver for a platform, and uses it to verify that a program really launches
//! kernels.

use super::glibc;
use super::tools::{Platform, Tools};
use crate::records::records;
use crate::scratch::Scratch;
use crate::{process, workspace};
use anyhow::{Result, ensure};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// The emulated driver for one platform, and the GPU that it should emulate.
pub(super) struct Driver {
    /// The folder that contains the driver as `libcuda.so`.
    pub(super) folder: PathBuf,
    gpu: &'static str,
}

impl Driver {
    /// Builds the driver for the oldest supported glibc. It runs few kernels, so optimising it would not pay
    /// off.
    pub(super) fn build(tools: &Tools, platform: &Platform) -> Result<Self> {
        println!("=== the emulated driver for {}", platform.arch);
        let directory = tools.work.join(format!("driver-{}", platform.arch));
        let mut cargo = tools.builder("cargo-zigbuild", platform)?;
        cargo.current_dir(workspace::root()).env("CARGO_PROFILE_DEV_DEBUG", "false");
        cargo.args(["zigbuild", "--locked", "--package", "cluster-topk-emulated-driver", "--target"]);
        cargo.arg(format!("{}.{}", platform.target(), glibc::OLDEST));
        process::run(cargo.arg("--target-dir").arg(&directory))?;

        let folder = directory.join("lib");
        fs::create_dir_all(&folder)?;
        let library = directory.join(platform.target()).join("debug/libemulated_driver.so");
        fs::copy(library, folder.join("libcuda.so"))?;
        Ok(Self { folder, gpu: platform.gpu })
    }

    /// Runs `program` with the argument `cpu` and then with `gpu`, and returns the output of the second run.
    /// The program checks its own result, and the driver's profile confirms that only the second run launched
    /// kernels.
    pub(super) fn run_on_both_engines(
        &self,
        program: impl Fn() -> Result<Command>,
        scratch: &Scratch,
    ) -> Result<String> {
        let mut said = String::new();
        for engine in ["cpu", "gpu"] {
            let profile = scratch.join("profile");
            fs::create_dir(&profile)?;
            let mut command = program()?;
            command.arg(engine).env("LD_LIBRARY_PATH", &self.folder);
            said = process::stdout(command.env("EMULATED_GPU", self.gpu).env("EMULATED_PROFILE", &profile))?;
            // Without a launch there is no record.
            let record = fs::read_to_string(profile.join("work.csv")).unwrap_or_default();
            fs::remove_dir_all(profile)?;

            let names = records(&record).map(|launch| launch[0].to_owned());
            let kernels = Vec::from_iter(names.filter(|name| name != "memset"));
            ensure!(kernels.is_empty() == (engine == "cpu"), "the engine {engine} has launched {kernels:?}");
            match engine {
                "cpu" => print!("on the CPU: {said}"),
                _ => print!("on the emulated {}, by {}: {said}", self.gpu, kernels.join(", ")),
            }
        }
        Ok(said)
    }
}
