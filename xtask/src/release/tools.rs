//! The platforms that wheels are built for, and the tools that build and run programs for those platforms.

use super::glibc;
use crate::device::{self, Toolchain};
use crate::{package, process};
use anyhow::{Context, Result, ensure};
use std::env::{self, consts};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Linux on one processor architecture.
pub(super) struct Platform {
    /// The architecture's name in Rust targets and in wheel tags.
    pub(super) arch: &'static str,
    /// The platform's name in conda.
    conda: &'static str,
    /// glibc's dynamic loader.
    loader: &'static str,
    /// The emulator that runs the platform's programs, if the build machine cannot run them natively.
    emulator: Option<&'static str>,
    /// The emulated GPU that the platform's wheel is tested with.
    pub(super) gpu: &'static str,
}

pub(super) const X86_64: Platform = Platform {
    arch: "x86_64",
    conda: "linux-64",
    loader: "ld-linux-x86-64.so.2",
    emulator: None,
    gpu: "H200",
};

pub(super) const AARCH64: Platform = Platform {
    arch: "aarch64",
    conda: "linux-aarch64",
    loader: "ld-linux-aarch64.so.1",
    emulator: Some("qemu-aarch64"),
    gpu: "GB10",
};

impl Platform {
    /// Returns the Rust target triple.
    pub(super) fn target(&self) -> String {
        format!("{}-unknown-linux-gnu", self.arch)
    }

    /// Returns whether the build machine runs the platform's programs without an emulator.
    pub(super) const fn is_native(&self) -> bool {
        self.emulator.is_none()
    }
}

/// The oldest Python version that `python/pyproject.toml` allows.
pub(super) const OLDEST_PYTHON: &str = "3.10";

/// The conda specification of the oldest torch that the wheel can patch, in its build without CUDA.
const OLDEST_PATCHED_TORCH: &str = "pytorch=2.10.*=cpu_generic*";

/// What the machine must have, and where it comes from.
const PROGRAMS: [(&str, &str); 5] = [
    ("python3", "Debian's python3 and python3-venv"),
    ("readelf", "Debian's binutils"),
    ("qemu-aarch64", "Debian's qemu-user"),
    ("tar", "Debian's tar"),
    ("micromamba", "conda-forge's micromamba"),
];

/// What pip installs. zig links against an old glibc, for any processor.
const REQUIREMENTS: [&str; 3] = ["maturin==1.17.*", "cargo-zigbuild==0.25.*", "ziglang==0.17.*"];

/// The Rust toolchain and the virtual environment that build a release.
pub(super) struct Tools {
    /// The folder that holds the tools and the target directories.
    pub(super) work: PathBuf,
    pub(super) toolchain: String,
}

impl Tools {
    /// Installs the Python tools in a virtual environment under `work`. Fails with a list of any required
    /// system programs that are missing.
    pub(super) fn install(work: PathBuf, toolchain: &str) -> Result<Self> {
        ensure!((consts::OS, consts::ARCH) == ("linux", X86_64.arch), "a release is built on x86-64 Linux");
        let missing: Vec<String> = PROGRAMS
            .iter()
            .filter(|(program, _)| process::output(Command::new(program).arg("--version")).is_err())
            .map(|(program, source)| format!("no {program}: install {source}"))
            .collect();
        ensure!(missing.is_empty(), "{}", missing.join("\n"));
        process::output(package::cargo(toolchain).arg("--version"))
            .with_context(|| format!("no toolchain `{toolchain}`: `rustup toolchain install {toolchain}`"))?;

        let tools = Self { work, toolchain: toolchain.to_owned() };
        let environment = tools.work.join("tools");
        if !environment.join("bin/pip").exists() {
            process::run(Command::new("python3").args(["-m", "venv"]).arg(&environment))
                .context("no virtual environment: install Debian's python3-venv")?;
        }
        process::run(tools.pip_install()?.args(REQUIREMENTS))?;
        Ok(tools)
    }

    /// Returns a command for a program in the virtual environment, set up to find the toolchain and zig.
    pub(super) fn command(&self, program: &str) -> Result<Command> {
        let programs = self.work.join("tools/bin");
        let mut command = package::with_toolchain(&self.toolchain, programs.join(program));
        let path = env::var_os("PATH").unwrap_or_default();
        command.env("PATH", env::join_paths(std::iter::once(programs).chain(env::split_paths(&path)))?);
        command.env("CARGO_INCREMENTAL", "0").env_remove("PYTHONPATH");
        Ok(command)
    }

    pub(super) fn pip_install(&self) -> Result<Command> {
        let mut pip = self.command("pip")?;
        pip.args(["install", "--quiet", "--disable-pip-version-check", "--no-compile"]);
        Ok(pip)
    }

    /// Like [`command`](Self::command), for a program that runs cargo for `platform`. If rustup has not
    /// installed that target, cargo builds the standard library from source.
    pub(super) fn builder(&self, program: &str, platform: &Platform) -> Result<Command> {
        let mut command = self.command(program)?;
        let (toolchain, target) = (Toolchain::named(self.toolchain.clone())?, platform.target());
        if !toolchain.sysroot.join("lib/rustlib").join(&target).exists() {
            let sources = device::rust_src(&toolchain).with_context(|| {
                format!("no standard library: `rustup target add --toolchain {} {target}`", self.toolchain)
            })?;
            println!("rustup has no {target}: its standard library is built from {}", sources.display());
            command.envs([("RUSTC_BOOTSTRAP", "1"), ("CARGO_UNSTABLE_BUILD_STD", "std")]);
            command.env("__CARGO_TESTS_ONLY_SRC_ROOT", sources);
        }
        Ok(command)
    }

    /// Returns a command for the oldest supported Python on the oldest supported glibc, both from
    /// conda-forge. The folder `libraries` is added to its library path.
    pub(super) fn oldest_python(&self, platform: &Platform, libraries: &Path) -> Result<Command> {
        self.oldest_python_with("python", &[], platform, &[libraries])
    }

    /// Like [`oldest_python`](Self::oldest_python), but in an environment that also has torch.
    pub(super) fn oldest_python_with_torch(&self, platform: &Platform) -> Result<Command> {
        self.oldest_python_with("torch", &[OLDEST_PATCHED_TORCH], platform, &[])
    }

    /// `name` is that of the environment, which gets the further `packages`.
    fn oldest_python_with(
        &self,
        name: &str,
        packages: &[&str],
        platform: &Platform,
        libraries: &[&Path],
    ) -> Result<Command> {
        let prefix = self.work.join(format!("{name}-{}", platform.arch));
        let python = prefix.join(format!("bin/python{OLDEST_PYTHON}"));
        let glibc = prefix.join(format!("{}-conda-linux-gnu/sysroot/lib64", platform.arch));
        if !python.exists() || !glibc.exists() {
            let mut create = Command::new("micromamba");
            create.args(["create", "--yes", "--quiet", "--no-pyc", "--channel", "conda-forge"]);
            create.args(["--platform", platform.conda, "--prefix"]).arg(&prefix);
            // NumPy needs the second, and the machine's own is built for a newer glibc.
            create.arg(format!("python={OLDEST_PYTHON}")).arg("libstdcxx").args(packages);
            process::run(create.arg(format!("sysroot_{}={}", platform.conda, glibc::OLDEST)))?;
        }
        let loader = glibc.join(platform.loader);
        let mut command = match platform.emulator {
            Some(emulator) => {
                let mut emulator = Command::new(emulator);
                emulator.arg(loader);
                emulator
            }
            None => Command::new(loader),
        };
        let own_libraries = prefix.join("lib");
        let path = env::join_paths([&[glibc.as_path(), own_libraries.as_path()], libraries].concat())?;
        command.arg("--library-path").arg(path).arg(python);
        Ok(command)
    }
}
