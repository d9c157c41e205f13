//! Reads and writes the *record*, `device/assembled.csv`, which stores a report on each assembled kernel.
//!
//! The same PTX, architecture and ptxas version always give the same report, so the check assembles only what
//! the record lacks.

use super::convergence::Verdict;
use super::ptxas::Usage;
use crate::workspace;
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{fmt, fs};

/// The key of a report in the record. It covers neither the flags of ptxas nor the analysis of the machine
/// code, so run the check with `--reassemble` after changing either.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Assembly {
    pub(super) module: String,
    pub(super) arch: String,
    pub(super) ptxas: String,
    /// The [`hash`] of the module's text for that architecture.
    pub(super) hash: String,
}

impl fmt::Display for Assembly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, ptxas {}, {}", self.module, self.ptxas, self.arch)
    }
}

/// The result of assembling one module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Report {
    /// The [`hash`] of the cubin. Different PTX may give the same cubin, which then need not be disassembled
    /// again.
    pub(super) cubin: String,
    pub(super) kernels: BTreeMap<String, (Usage, Verdict)>,
}

pub(super) type Record = BTreeMap<Assembly, Report>;

/// Returns the first 64 bits of the SHA-256 of `bytes`, in hexadecimal.
pub(super) fn hash(bytes: &[u8]) -> String {
    Sha256::digest(bytes)[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}

const HEADER: &str = "# Written by `cargo xtask device check --bless`.\n\
                      # module,arch,ptxas,hash,kernel,cubin,\
                      registers,shared,stack,spill_stores,spill_loads,bulk_copies,abandoned,harmful\n";

pub(super) fn path() -> PathBuf {
    workspace::root().join("device/assembled.csv")
}

pub(super) fn read() -> Result<Record> {
    let text = fs::read_to_string(path()).with_context(|| format!("cannot read {}", path().display()))?;
    parse(&text).with_context(|| format!("{} is damaged; `--reassemble --bless` renews it", path().display()))
}

/// Replaces the file atomically, so that a killed run never leaves a partial one.
pub(super) fn save(record: &Record) -> Result<()> {
    let draft = path().with_extension("csv.new");
    fs::write(&draft, text(record)?)?;
    Ok(fs::rename(draft, path())?)
}

fn parse(text: &str) -> Result<Record> {
    let mut record = Record::new();
    // A file with other columns lacks every report.
    let rows = text.strip_prefix(HEADER).unwrap_or_default();
    for row in csv::ReaderBuilder::new().has_headers(false).from_reader(rows.as_bytes()).deserialize() {
        let (assembly, kernel, cubin, usage, verdict) = row?;
        let report = record.entry(assembly).or_default();
        report.cubin = cubin;
        report.kernels.insert(kernel, (usage, verdict));
    }
    Ok(record)
}

fn text(record: &Record) -> Result<String> {
    let mut rows = csv::WriterBuilder::new().has_headers(false).from_writer(Vec::from(HEADER));
    for (assembly, report) in record {
        for (kernel, (usage, verdict)) in &report.kernels {
            rows.serialize((assembly, kernel, &report.cubin, usage, verdict))?;
        }
    }
    Ok(String::from_utf8(rows.into_inner()?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_counts_only_for_its_text_architecture_and_assembler() {
        let usage = Usage { registers: 64, spill_loads: 12, bulk_copies: 2, ..Usage::default() };
        let verdict = Verdict { abandoned: 2, harmful: "B1 of 10; B0 of 20".into() };
        let kernels = [("warp_32x8".into(), (usage, verdict)), ("warp_32x2".into(), Default::default())];
        let report = Report { cubin: hash(b"code"), kernels: kernels.into() };
        let of = |[text, arch, ptxas]: [&str; 3]| Assembly {
            module: "warp_32".into(),
            arch: arch.into(),
            ptxas: ptxas.into(),
            hash: hash(text.as_bytes()),
        };
        let same = ["ret;", "sm_90", "13.3.1"];
        let file = text(&Record::from([(of(same), report.clone())])).unwrap();
        let record = parse(&file).unwrap();
        assert_eq!(record.get(&of(same)), Some(&report));
        for other in [["ret; ", "sm_90", "13.3.1"], ["ret;", "sm_80", "13.3.1"], ["ret;", "sm_90", "13.3.2"]]
        {
            assert_eq!(record.get(&of(other)), None);
        }
        assert!(parse(&file[..file.len() - 24]).is_err());
        assert_eq!(parse(&file.replace(",harmful", "")).unwrap(), Record::new());
    }
}
