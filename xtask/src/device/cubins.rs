//! Builds and verifies the shipped cubins: those checked in under `cubins`, and those that a release adds to
//! the wheels.

use super::cuda_tools::{Assembler, CudaTools};
use super::job::{Extent, Job};
use super::manifest::{Manifest, Module};
use super::prebuilt::LEVEL;
use super::record::{self, Assembly, Record};
use crate::cubin_index::{self, CubinEntry, EMPTY_MODULE_NAME};
use crate::workspace;
use anyhow::{Context, Result};
use rayon::prelude::*;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// The architectures whose cubins are checked in.
pub(crate) const IN_GIT: [&str; 2] = ["sm_80", "sm_90"];
/// The architectures whose cubins ship only in a release's wheels.
pub(super) const IN_WHEELS: [&str; 2] = ["sm_100", "sm_120"];

const HEAD: &str = "# Written by `cargo xtask device build`. Each line has a module and three hashes: of its PTX as the library\n\
                    # stores it, of its compressed cubin, and of the text that was assembled.\n";

static EMPTY_MODULE: LazyLock<Module> = LazyLock::new(|| Module {
    target: "sm_80".into(),
    name: EMPTY_MODULE_NAME.into(),
    entries: vec![EMPTY_MODULE_NAME.into()],
});

/// A folder with the cubins for one architecture.
pub(super) struct CubinFolder {
    pub(super) path: PathBuf,
    pub(super) arch: &'static str,
}

fn host() -> PathBuf {
    workspace::root().join("host")
}

/// What the index says of a job's text. Another assembler makes another cubin of it.
fn text_hash(Assembly { ptxas, hash, .. }: &Assembly) -> String {
    format!("{hash}/{ptxas}")
}

impl CubinFolder {
    pub(super) fn in_git() -> [Self; 2] {
        IN_GIT.map(|arch| Self { path: workspace::root().join("cubins").join(arch), arch })
    }

    /// Returns whether all cubins in the folder are up to date, so that the library would embed them.
    pub(super) fn is_current(&self) -> bool {
        let index = cubin_index::read_entries(&self.path);
        !index.is_empty() && index.iter().all(|entry| entry.is_up_to_date(&host(), &self.path))
    }

    /// One for each module that the architecture runs, and one for the empty kernel.
    fn jobs<'a>(&self, manifest: &'a Manifest) -> Result<Vec<Job<'a>>> {
        let empty = fs::read_to_string(host().join("src/gpu/driver/empty.ptx"))?;
        let mut jobs = vec![Job::new(&EMPTY_MODULE, &empty, Assembler::shipped_for(self.arch), self.arch)?];
        for module in &manifest.modules {
            jobs.extend(Job::all_for(module, &fs::read_to_string(module.path())?, Extent::Shipped)?);
        }
        jobs.retain(|job| job.assembly.arch == self.arch);
        jobs.sort_by(|one, other| one.assembly.cmp(&other.assembly));
        Ok(jobs)
    }

    /// Assembles the modules whose PTX has changed, deletes obsolete cubins and rewrites the index. The other
    /// cubins stay unchanged.
    pub(super) fn renew(&self, manifest: &Manifest) -> Result<()> {
        let (jobs, index) = (self.jobs(manifest)?, cubin_index::read_entries(&self.path));
        let is_current = |Job { assembly, .. }: &Job<'_>| {
            let hash = cubin_index::cubin_hash(&self.path, &assembly.module);
            let mut lines = index.iter().filter(|entry| entry.module == assembly.module);
            lines.any(|entry| {
                entry.text_hash == text_hash(assembly) && hash.as_ref() == Some(&entry.cubin_hash)
            })
        };
        let stale = Vec::from_iter(jobs.iter().filter(|job| !is_current(job)));
        fs::create_dir_all(self.path.join("modules"))?;
        if !stale.is_empty() {
            let tools = CudaTools::fetch(Assembler::shipped_for(self.arch))?;
            stale.iter().par_bridge().try_for_each(|job| -> Result<()> {
                let (cubin, _) = job.assemble(&tools).with_context(|| job.assembly.to_string())?;
                let compressed = zstd::bulk::compress(&fs::read(cubin)?, LEVEL)?;
                Ok(fs::write(cubin_index::cubin_path(&self.path, &job.module.name), compressed)?)
            })?;
        }
        for file in self.other_files(&jobs)? {
            fs::remove_file(file)?;
        }
        let text = self.index(&jobs).context("a cubin is missing")?;
        // A new date would have cargo build the library again.
        if fs::read_to_string(cubin_index::index_path(&self.path)).ok().as_ref() != Some(&text) {
            fs::write(cubin_index::index_path(&self.path), text)?;
        }
        let files = fs::read_dir(self.path.join("modules"))?;
        let bytes = files.map(|file| Ok(file?.metadata()?.len())).sum::<Result<u64>>()?;
        let (all, new, megabytes) = (jobs.len(), stale.len(), bytes as f64 / 1e6);
        println!("{}: {all} cubins, {new} of them new, {megabytes:.2} MB", self.path.display());
        Ok(())
    }

    /// The index of the files as they are, if they were made by these jobs. None if a file is missing.
    fn index(&self, jobs: &[Job<'_>]) -> Option<String> {
        let mut text = HEAD.to_owned();
        for Job { assembly, .. } in jobs {
            let CubinEntry { module, ptx_hash, cubin_hash, text_hash } =
                CubinEntry::from_files(&host(), &self.path, &assembly.module, &text_hash(assembly))?;
            writeln!(text, "{module} {ptx_hash} {cubin_hash} {text_hash}").ok()?;
        }
        Some(text)
    }

    /// The files of modules that are gone.
    fn other_files(&self, jobs: &[Job<'_>]) -> Result<Vec<PathBuf>> {
        let is_wanted = |file: &Path| {
            jobs.iter().any(|job| cubin_index::cubin_path(&self.path, &job.module.name) == file)
        };
        let files = fs::read_dir(self.path.join("modules"))?.map(|file| Ok(file?.path()));
        Ok(files.collect::<Result<Vec<_>>>()?.into_iter().filter(|file| !is_wanted(file)).collect())
    }

    /// Checks that the folder has exactly the cubins of the modules in `manifest`, and that each has the hash
    /// in `record`. Returns a message for each fault. Only modules for which `is_covered` is true are looked
    /// up in `record`.
    pub(super) fn faults(
        &self,
        manifest: &Manifest,
        record: &Record,
        is_covered: impl Fn(&str) -> bool,
    ) -> Result<Vec<String>> {
        let jobs = self.jobs(manifest)?;
        let index = fs::read_to_string(cubin_index::index_path(&self.path)).ok();
        if index.is_none() || index != self.index(&jobs) || !self.other_files(&jobs)?.is_empty() {
            let folder = self.path.display();
            return Ok(vec![format!(
                "{folder} has the cubins of other PTX; `cargo xtask device build` renews them"
            )]);
        }
        let mut faults = Vec::new();
        for Job { assembly, .. } in &jobs {
            if assembly.module == EMPTY_MODULE_NAME || !is_covered(&assembly.module) {
                continue;
            }
            let file = fs::File::open(cubin_index::cubin_path(&self.path, &assembly.module))?;
            let shipped = record::hash(&zstd::decode_all(file)?);
            if record.get(assembly).is_none_or(|report| report.cubin != shipped) {
                faults.push(format!("{assembly}: the cubin that ships is not the one that was checked"));
            }
        }
        Ok(faults)
    }
}
