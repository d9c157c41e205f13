//! Rows of measurements, as the programs print them and as CSV files hold them.

use crate::contract::{Contract, Outputs, Pair};
use crate::options::{Extra, Options};
use serde::{Deserialize, Serialize};
use std::io;

/// The name of the rows that need no further words: keys and indices, unsorted, any set of tied keys.
pub const USUAL: &str = "ours-pairs-nondet";
/// The same with indices only.
pub const INDICES: &str = "ours-index-nondet";
/// Our call that does what the indexers of SGLang and vLLM do.
pub const INDEXER: &str = "ours-index-nondet+fill";
/// The same with a page table, as SGLang has it.
pub const PAGED: &str = "ours-index-nondet+pages+fill";
/// What follows the name of one of these two if its indices are ascending.
pub const ASCENDING: &str = "+by-index";
/// The adapters' call in a prefill without a page table.
pub const PREFILL: &str = "ours-index-nondet+fill+by-index+starts";
/// The same with a page table and a row map.
pub const PAGED_PREFILL: &str = "ours-index-nondet+pages+fill+by-index+starts+row-map";

/// The peers that write keys, too, by the names of [`library`].
pub const LIBRARIES: &[&str] = &["CUB", "FlashInfer", "RAFT", "torch"];
/// The kernels of servers, which do not.
pub const SERVERS: &[&str] = &["DeepSelect", "SGLang", "vLLM"];

/// What the line of a file begins with that says that a program did not come to its end, or that a call of
/// ours was left out.
pub const CUT_SHORT: &str = "# cut short:";

/// The time of a call.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Row {
    /// `WHO-OUTPUTS-CONTRACT`, with what was forced and the options behind it: see [`Name`].
    pub name: String,
    /// The key type.
    pub dtype: String,
    /// How many segments.
    pub segments: usize,
    /// Keys per segment, or the most of them.
    pub length: usize,
    /// Items selected of each segment.
    pub k: usize,
    /// How the keys are distributed.
    pub distribution: String,
    /// How long the segments are.
    pub lengths: String,
    /// Microseconds per call.
    pub microseconds: f64,
}

impl Row {
    /// Its name without `-rt`, which the program of CUB appends if it was not compiled for this `k`.
    #[must_use]
    pub fn common_name(&self) -> &str {
        self.name.trim_end_matches("-rt")
    }

    /// Reads `name,dtype,segments,length,k,distribution,microseconds`, which a program prints for each
    /// measurement.
    #[must_use]
    pub fn parse(line: &str, lengths: &str) -> Option<Self> {
        let mut reader =
            csv::ReaderBuilder::new().has_headers(false).comment(Some(b'#')).from_reader(line.as_bytes());
        let cells = reader.records().next()?.ok().filter(|cells| cells.len() == 7)?;
        let (name, dtype, segments, length, k, distribution, microseconds) = cells.deserialize(None).ok()?;
        let row =
            Self { name, dtype, segments, length, k, distribution, lengths: lengths.into(), microseconds };
        (row.microseconds > 0.0).then_some(row)
    }

    /// Whether it is a time of this library.
    #[must_use]
    pub fn is_ours(&self) -> bool {
        self.name.starts_with("ours-")
    }

    /// Whose time it is and of which job, if it is one that peers have, too: `flashinfer-route`.
    #[must_use]
    pub fn job(&self) -> Option<(&str, &'static str)> {
        let jobs = ["sample", "sample-unfiltered", "sample-joint", "filter", "route", "route-softmax"];
        jobs.into_iter().find_map(|job| Some((self.name.strip_suffix(job)?.strip_suffix('-')?, job)))
    }

    /// Whose time it is, if it is that of a call or of a [job](Self::job): `ours`, `cub`, …
    #[must_use]
    pub fn who(&self) -> Option<&str> {
        Name::parse(&self.name).map(|name| name.who).or_else(|| Some(self.job()?.0))
    }

    /// Whether it times the job of `other`, or a call that [does all](Name::includes) that its call does,
    /// apart from the options `waived`.
    #[must_use]
    pub fn includes(&self, other: &Self, waived: Options) -> bool {
        if let (Some((_, job)), Some((_, other_job))) = (self.job(), other.job()) {
            return job == other_job;
        }
        let (Some(mut name), Some(mut other)) = (Name::parse(&self.name), Name::parse(&other.name)) else {
            return false;
        };
        name.options = name.options.without(waived);
        other.options = other.options.without(waived);
        name.includes(other)
    }

    /// The shape, and what is unusual about the row.
    #[must_use]
    pub fn label(&self) -> String {
        let name = (self.name != USUAL).then(|| self.name.trim_start_matches("ours-"));
        self.unusual().chain(name).fold(self.shape(), |label, word| label + ", " + word)
    }

    /// The shape, and in the manual's words what is unusual about the keys and the lengths, and the job.
    #[must_use]
    pub fn case_in_words(&self) -> String {
        let keys = (self.distribution != "normal").then_some(self.distribution.as_str());
        let lengths = (self.lengths != "full").then(|| self.lengths.trim_end_matches("-on-device"));
        let job = self.job().map(|(_, job)| job);
        [keys, lengths, job].into_iter().flatten().fold(self.shape(), |words, word| words + ", " + word)
    }

    /// What was measured, but for who was.
    #[must_use]
    pub fn case(&self) -> (&str, usize, usize, usize, &str, &str) {
        (&self.dtype, self.segments, self.length, self.k, &self.distribution, &self.lengths)
    }

    /// The shape in words: `64 × 131,072, 64`, with the key type before it if that is not f32.
    #[must_use]
    pub fn shape(&self) -> String {
        let Self { dtype, segments, length, k, .. } = self;
        let dtype = if dtype == "f32" { String::new() } else { format!("{dtype} ") };
        format!("{dtype}{} × {}, {}", grouped(*segments), grouped(*length), grouped(*k))
    }

    /// Its distribution, unless that is the normal one, and its lengths, unless all segments are full.
    pub fn unusual(&self) -> impl Iterator<Item = &str> {
        [(&self.distribution, "normal"), (&self.lengths, "full")]
            .into_iter()
            .filter_map(|(value, usual)| (value != usual).then_some(value.as_str()))
    }

    /// The bytes of the keys of full segments.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let size = match self.dtype.as_str() {
            "u8" => 1,
            "f16" | "bf16" => 2,
            "u64" | "f64" => 8,
            _ => 4,
        };
        self.segments * self.length * size
    }

    /// The bytes of keys that the call reads per microsecond, if it reads full segments once.
    #[must_use]
    pub fn bytes_per_microsecond(&self) -> f64 {
        self.bytes() as f64 / self.microseconds
    }
}

/// A CSV file of a comparison. Comments of the form `# field: text` describe it.
#[derive(Clone, Debug)]
pub struct Run {
    /// The GPU and its driver.
    pub machine: Option<String>,
    /// The commit that was measured.
    pub commit: Option<String>,
    /// How it was measured, in Markdown.
    pub command: Option<String>,
    /// The versions of the other libraries.
    pub peers: Option<String>,
    /// Whether rows are missing that should be there.
    pub is_cut_short: bool,
    /// The measurements.
    pub rows: Vec<Row>,
}

impl Run {
    /// Reads the text of a file.
    ///
    /// # Errors
    ///
    /// If it is no CSV file of rows.
    pub fn parse(text: &str) -> Result<Self, csv::Error> {
        let field = |name| described(text, name);
        Ok(Self {
            machine: field("machine"),
            commit: field("commit"),
            command: field("command"),
            peers: field("peers"),
            is_cut_short: text.contains(CUT_SHORT),
            rows: read(text.as_bytes())?,
        })
    }

    /// The machine and the commit, as far as the file names them.
    #[must_use]
    pub fn origin(&self) -> String {
        let commit = self.commit.iter().map(|commit| format!("commit {commit}"));
        self.machine.iter().cloned().chain(commit).collect::<Vec<_>>().join(", ")
    }

    /// Whether other libraries were measured, too.
    #[must_use]
    pub fn has_peers(&self) -> bool {
        !self.rows.iter().all(Row::is_ours)
    }

    /// The bytes per microsecond of a plain read, if the torch program has measured one.
    #[must_use]
    pub fn read_ceiling(&self) -> Option<f64> {
        self.rows.iter().find(|row| row.name == "read-ceiling").map(Row::bytes_per_microsecond)
    }
}

/// What follows `# field:` in the comments of a file, unless that is nothing.
pub(crate) fn described(text: &str, field: &str) -> Option<String> {
    let start = format!("# {field}:");
    let value = text.lines().find_map(|line| line.strip_prefix(&start))?.trim();
    (!value.is_empty()).then(|| value.to_owned())
}

/// The library that [`Name::who`] stands for. A library may have several programs.
#[must_use]
pub fn library(who: &str) -> &str {
    match who {
        "ours" => "cluster-topk",
        "cub" | "cub-single" => "CUB",
        "deepselect" => "DeepSelect",
        "flashinfer" | "flashinfer-sampled" => "FlashInfer",
        "gvr" => "GVR V2",
        "raft" => "RAFT",
        "sglang" => "SGLang",
        "vllm" => "vLLM",
        other => other,
    }
}

/// What a row's name says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Name<'a> {
    /// Whose time it is: `ours`, `cub`, …
    pub who: &'a str,
    /// What is written.
    pub outputs: Outputs,
    /// What is promised.
    pub contract: Contract,
    /// Whether calls overlap by dependent launch.
    pub is_dependent: bool,
    /// What follows a `+`.
    pub options: Options,
}

impl<'a> Name<'a> {
    /// Reads a name. There is none for rows that time something else.
    #[must_use]
    pub fn parse(name: &'a str) -> Option<Self> {
        let (name, options) = name.split_once('+').unwrap_or((name, "none"));
        let (options, is_dependent) = (options.parse().ok()?, name.contains("-dependent"));
        [Outputs::Keys, Outputs::Pairs, Outputs::Index].into_iter().find_map(|outputs| {
            let (who, rest) = name.split_once(&format!("-{}-", outputs.name()))?;
            // What was forced follows the contract.
            let ends = rest.match_indices('-').map(|(at, _)| at).chain([rest.len()]).rev();
            let contract = ends.filter_map(|end| rest[..end].parse().ok()).next()?;
            Some(Self { who, outputs, contract, is_dependent, options })
        })
    }

    /// Whether a call of this name does all that one of the name `other` does, and is launched in the same
    /// way. Its fill of short rows and its order of NaNs do not count, so that more peers do. For the same
    /// reason an order that repeats counts as the ascending one.
    #[must_use]
    pub fn includes(self, other: Name<'_>) -> bool {
        let waived = |options: Options| options.with(Extra::Fill).with(Extra::NoFill).with(Extra::BySign);
        let mut options = waived(self.options);
        if other.options.has(Extra::ByIndex) && self.has_repeating_order() {
            options = options.with(Extra::ByIndex);
        }
        (self.outputs == Outputs::Pairs || self.outputs == other.outputs)
            && self.contract.includes(other.contract)
            && self.is_dependent == other.is_dependent
            && options == waived(other.options)
    }

    /// FlashInfer's deterministic mode fixes the order of the items. That of CUB fixes only their set.
    fn has_repeating_order(self) -> bool {
        self.who == "flashinfer" && self.contract.pair >= Pair::Det
    }
}

/// A number with commas between groups of three digits.
#[must_use]
pub fn grouped(number: usize) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Microseconds as tables show them: with one decimal below 100.
#[must_use]
pub fn rounded(microseconds: f64) -> String {
    if microseconds < 100.0 { format!("{microseconds:.1}") } else { grouped(microseconds.round() as usize) }
}

/// Reads a CSV file. Lines that start with `#` are comments.
///
/// # Errors
///
/// If the text is not such a file.
pub fn read(from: impl io::Read) -> Result<Vec<Row>, csv::Error> {
    csv::ReaderBuilder::new().comment(Some(b'#')).from_reader(from).deserialize().collect()
}

/// Writes a CSV file.
///
/// # Errors
///
/// If `to` does not take it.
pub fn write(rows: &[Row], to: impl io::Write) -> Result<(), csv::Error> {
    let mut writer = csv::Writer::from_writer(to);
    rows.iter().try_for_each(|row| writer.serialize(row))?;
    Ok(writer.flush()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_say_who_writes_what() {
        let contract = |text: &str| text.parse::<Contract>().unwrap();
        let name = |who, outputs, text| {
            Some(Name { who, outputs, contract: contract(text), is_dependent: false, options: Options::NONE })
        };
        assert_eq!(Name::parse("ours-pairs-nondet"), name("ours", Outputs::Pairs, "nondet"));
        assert_eq!(Name::parse("cub-pairs-smaller-rt"), name("cub", Outputs::Pairs, "smaller"));
        assert_eq!(
            Name::parse("ours-index-run-to-run-stable-cluster-w4"),
            name("ours", Outputs::Index, "run-to-run-stable")
        );
        assert_eq!(Name::parse("read-ceiling"), None);
        assert_eq!(Name::parse("ours-host-cost"), None);
    }

    #[test]
    fn like_is_compared_with_like() {
        let includes = |theirs, ours| Name::parse(theirs).unwrap().includes(Name::parse(ours).unwrap());
        assert!(includes("vllm-index-nondet+fill", "ours-index-nondet"));
        assert!(includes("cub-pairs-nondet-rt", "ours-index-nondet+fill"));
        assert!(includes(
            "sglang-index-nondet-dependent+pages+fill",
            "ours-index-nondet-dependent+pages+fill"
        ));
        assert!(includes("flashinfer-index-det", "ours-index-nondet+fill+by-index"));
        assert!(!includes("flashinfer-index-nondet", "ours-index-nondet+fill+by-index"));
        assert!(!includes("cub-pairs-det", "ours-index-nondet+fill+by-index"));
        assert!(!includes("vllm-index-nondet+fill", "ours-index-nondet+pages+fill"));
        assert!(!includes("sglang-index-nondet-dependent+fill", "ours-index-nondet+fill"));
        assert!(!includes("sglang-index-nondet+fill", "ours-index-nondet-dependent+fill"));
    }

    #[test]
    fn rows_survive_a_file() {
        let row = Row::parse("cub-pairs-nondet,f32,64,131072,64,normal,46.81", "full").unwrap();
        assert_eq!(row.shape(), "64 × 131,072, 64");
        let mut file = b"# one H200\n".to_vec();
        write(std::slice::from_ref(&row), &mut file).unwrap();
        assert_eq!(read(&file[..]).unwrap(), [row]);
        assert_eq!(Row::parse("cub-pairs-nondet,f32,64,131072,64,normal", "full"), None);
        assert_eq!(Row::parse("# skipped cub,f32,64,131072,64,normal,1", "full"), None);
    }

    #[test]
    fn numbers_read_well() {
        assert_eq!([7, 999, 1000, 1_048_576].map(grouped), ["7", "999", "1,000", "1,048,576"]);
        assert_eq!([9.26, 99.94, 168.8, 2075.3].map(rounded), ["9.3", "99.9", "169", "2,075"]);
    }
}
