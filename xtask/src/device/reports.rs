//! Creates the reports that the [record] lacks, by assembling, disassembling and analysing modules.

use super::convergence;
use super::cuda_tools::CudaTools;
use super::faults::convergence_fault;
use super::job::Job;
use super::listing::{self, Operation};
use super::ptxas::Usage;
use super::record::{self, Record, Report};
use crate::process;
use anyhow::{Context, Result};
use rayon::prelude::*;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

/// Runs the `jobs` for which `record` has no report, and calls `save` after adding each report. Returns the
/// number of jobs that it ran.
pub(super) fn complete(
    record: &mut Record,
    jobs: &[Job<'_>],
    save: impl Fn(&Record) -> Result<()> + Sync,
) -> Result<usize> {
    let mut lacking: Vec<&Job<'_>> = jobs.iter().filter(|job| !record.contains_key(&job.assembly)).collect();
    lacking.sort_by_key(|job| job.priority());
    let mut tools = BTreeMap::new();
    for job in &lacking {
        if let Entry::Vacant(entry) = tools.entry(job.assembler.version) {
            entry.insert(CudaTools::fetch(job.assembler)?);
        }
    }
    let record = Mutex::new(record);
    let locked = || record.lock().unwrap_or_else(PoisonError::into_inner);
    let seen = |cubin: &str| locked().values().find(|report| report.cubin == cubin).cloned();
    let done = AtomicUsize::new(0);
    let work = |job: &&Job<'_>| {
        let assembly = &job.assembly;
        let report =
            report(&tools[job.assembler.version], job, seen).with_context(|| assembly.to_string())?;
        eprintln!("{}/{} {assembly}", done.fetch_add(1, Ordering::Relaxed) + 1, lacking.len());
        for (name, (_, verdict)) in &report.kernels {
            if let Some(fault) = convergence_fault(name, assembly, verdict) {
                eprintln!("{fault}");
            }
        }
        let mut record = locked();
        record.insert(assembly.clone(), report);
        save(&record)
    };
    // A bridge hands the jobs out in their order, whereas `par_iter` would give each thread a stretch of
    // them.
    let results: Vec<Result<()>> = lacking.iter().par_bridge().map(work).collect();
    // A failure does not stop the others, since nobody may be watching a long run.
    results.into_iter().collect::<Result<()>>()?;
    Ok(lacking.len())
}

/// `seen` gives the report on a cubin, by its hash, if there is one.
fn report(tools: &CudaTools, job: &Job<'_>, seen: impl Fn(&str) -> Option<Report>) -> Result<Report> {
    let (cubin, usages) = job.assemble(tools)?;
    let hash = record::hash(&fs::read(&cubin)?);
    // To disassemble takes nearly as long as to assemble.
    seen(&hash).map_or_else(|| inspect(tools, &cubin, hash, usages), Ok)
}

fn inspect(tools: &CudaTools, cubin: &Path, hash: String, usages: BTreeMap<String, Usage>) -> Result<Report> {
    let text = process::stdout(tools.nvdisasm().arg("--print-code").arg(cubin))?;
    let listing = listing::parse(&text)?;
    let mut kernels = BTreeMap::new();
    for (name, usage) in usages {
        let code = listing.get(name.as_str()).filter(|code| !code.is_empty());
        let code = code.with_context(|| format!("nvdisasm lists no code of {name}"))?;
        let copies = code.iter().filter(|instruction| instruction.operation == Operation::BulkCopy);
        let usage = Usage { bulk_copies: copies.count().try_into()?, ..usage };
        kernels.insert(name, (usage, convergence::judge(code)));
    }
    Ok(Report { cubin: hash, kernels })
}
