//! `device/assembled.csv`: what ptxas has reported for each kernel. The same text, architecture and ptxas give the same report, so the check
//! assembles only what the file lacks.

use super::ptxas::Usage;
use crate::workspace;
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::path::PathBuf;

/// What a report is kept under. After a change of the flags of ptxas, or of how copies are counted, reassemble.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Assembly {
    pub(super) module: String,
    pub(super) arch: String,
    /// The first 64 bits of the SHA-256 of the module's text.
    hash: String,
    ptxas: String,
}

impl Assembly {
    pub(super) fn of(module: &str, text: &str, arch: &str, ptxas: &str) -> Self {
        let hash = Sha256::digest(text)[..8].iter().map(|byte| format!("{byte:02x}")).collect();
        Self { module: module.into(), arch: arch.into(), hash, ptxas: ptxas.into() }
    }
}

/// What each kernel of a module uses, by its name.
pub(super) type Report = BTreeMap<String, Usage>;
pub(super) type Record = BTreeMap<Assembly, Report>;

const HEADER: &str = "# Written by `cargo xtask device check --bless`.\n\
                      # module,arch,hash,ptxas,kernel,registers,shared,stack,spill_stores,spill_loads,bulk_copies\n";

pub(super) fn path() -> PathBuf {
    workspace::root().join("device/assembled.csv")
}

pub(super) fn read(from: impl Read) -> Result<Record> {
    let mut record = Record::new();
    for row in
        csv::ReaderBuilder::new().has_headers(false).comment(Some(b'#')).from_reader(from).deserialize()
    {
        let (assembly, kernel, usage) = row
            .with_context(|| format!("{} is damaged; `--reassemble --bless` renews it", path().display()))?;
        record.entry(assembly).or_default().insert(kernel, usage);
    }
    Ok(record)
}

pub(super) fn write(record: &Record, mut to: impl Write) -> Result<()> {
    to.write_all(HEADER.as_bytes())?;
    let mut rows = csv::WriterBuilder::new().has_headers(false).from_writer(to);
    for (assembly, report) in record {
        report.iter().try_for_each(|(kernel, usage)| rows.serialize((assembly, kernel, usage)))?;
    }
    Ok(rows.flush()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_counts_only_for_its_text_architecture_and_assembler() {
        let usage = Usage { registers: 64, spill_loads: 12, bulk_copies: 2, ..Usage::default() };
        let report = Report::from([("warp_32x8".into(), usage), ("warp_32x2".into(), Usage::default())]);
        let of = |[text, arch, ptxas]: [&str; 3]| Assembly::of("warp_32", text, arch, ptxas);
        let mut file = Vec::new();
        write(&Record::from([(of(["ret;", "sm_90", "13.3.1"]), report.clone())]), &mut file).unwrap();
        let record = read(&file[..]).unwrap();
        assert_eq!(record.get(&of(["ret;", "sm_90", "13.3.1"])), Some(&report));
        for other in [["ret; ", "sm_90", "13.3.1"], ["ret;", "sm_80", "13.3.1"], ["ret;", "sm_90", "13.3.2"]]
        {
            assert_eq!(record.get(&of(other)), None);
        }
        assert!(read(&file[..file.len() - 4]).is_err());
    }
}
