//! ptxas and nvdisasm, from their Python packages, installed nowhere but under `target/device`.

use crate::process;
use crate::workspace;
use anyhow::{Context, Result, bail};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// The versions that `device/assembled.csv` was made with. With another ptxas the check would assemble everything.
const PACKAGES: &[&str] = &["nvidia-cuda-nvcc==13.5.79.*", "nvidia-cuda-nvdisasm==13.5.76.*"];

/// Where the tools are.
#[derive(Debug)]
pub(crate) struct CudaTools {
    bin: PathBuf,
}

impl CudaTools {
    /// The tools, fetched on first use.
    pub(crate) fn fetch() -> Result<Self> {
        let at = workspace::device_dir().join("cuda-tools").join(PACKAGES.join("+").replace(".*", ""));
        if let Some(tools) = Self::look(&at) {
            return Ok(tools);
        }
        eprintln!("fetching ptxas and nvdisasm");
        if at.exists() {
            fs::remove_dir_all(&at)?;
        }
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "--quiet", "--no-deps", "--disable-pip-version-check"]);
        // Running as root is fine: nothing is installed outside the directory.
        pip.args(["--root-user-action", "ignore", "--target"]).arg(&at).args(PACKAGES);
        process::run(&mut pip).context("ptxas and nvdisasm come from Python packages")?;
        match Self::look(&at) {
            Some(tools) => Ok(tools),
            None => bail!("no ptxas and nvdisasm in the packages {PACKAGES:?}"),
        }
    }

    /// `nvidia/cuNN/bin` below `at`, if both are there.
    fn look(at: &std::path::Path) -> Option<Self> {
        let versions = fs::read_dir(at.join("nvidia")).ok()?;
        let mut bins = versions.filter_map(|entry| Some(entry.ok()?.path().join("bin")));
        let bin = bins.find(|bin| bin.join("ptxas").exists() && bin.join("nvdisasm").exists())?;
        Some(Self { bin })
    }

    /// That of ptxas, such as 13.0.88.
    pub(crate) fn version(&self) -> Result<String> {
        let said = process::stdout(self.ptxas().arg("--version"))?;
        let version = said.split_once(", V").and_then(|(_, rest)| rest.split_whitespace().next());
        Ok(version.with_context(|| format!("ptxas names no version: {said}"))?.to_owned())
    }

    pub(crate) fn ptxas(&self) -> Command {
        Command::new(self.bin.join("ptxas"))
    }

    pub(crate) fn nvdisasm(&self) -> Command {
        Command::new(self.bin.join("nvdisasm"))
    }
}
