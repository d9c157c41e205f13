//! Result rows, which each give the time of one call, and the CSV files that store them.

use crate::contract::{Contract, Outputs, Pair};
use crate::options::{Extra, Options};
use serde::{Deserialize, Serialize};
use std::io;

/// The name of our plain call, which writes keys and indices, is unsorted, and may select any of the ties.
pub const USUAL: &str = "ours-pairs-nondet";
/// The name of our plain call that writes only indices.
pub const INDICES: &str = "ours-index-nondet";
/// The name of our call that does the same work as the indexers of SGLang and vLLM.
pub const INDEXER: &str = "ours-index-nondet+fill";
/// The name of the [`INDEXER`] call with a page table, as SGLang uses it.
pub const PAGED: &str = "ours-index-nondet+pages+fill";
/// The suffix of [`INDEXER`] or [`PAGED`] for a call that writes its indices in ascending order.
pub const ASCENDING: &str = "+by-index";
/// The name of the call that the adapters make in a prefill without a page table.
pub const PREFILL: &str = "ours-index-nondet+fill+by-index+starts";
/// The name of the [`PREFILL`] call with a page table and a row map.
pub const PAGED_PREFILL: &str = "ours-index-nondet+pages+fill+by-index+starts+row-map";

/// The peers that write both keys and indices, named as by [`library`].
pub const LIBRARIES: &[&str] = &["CUB", "FlashInfer", "RAFT", "torch"];
/// The peers that are kernels of inference servers, which write only indices.
pub const SERVERS: &[&str] = &["DeepSelect", "SGLang", "vLLM"];

/// The start of a comment which says that a program did not finish, or that one of our calls was skipped.
pub const CUT_SHORT: &str = "# cut short:";

/// A result row: the time of one call.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Row {
    /// `WHO-OUTPUTS-CONTRACT`, followed by anything forced and by the options. See [`Name`].
    pub name: String,
    /// The name of the key type.
    pub dtype: String,
    /// The number of segments.
    pub segments: usize,
    /// The number of keys per segment, or its maximum if the lengths vary.
    pub length: usize,
    /// The number of items selected from each segment.
    pub k: usize,
    /// The name of the keys' [distribution](crate::distribution::Distribution).
    pub distribution: String,
    /// The name of the segments' [kind of lengths](crate::lengths::Lengths).
    pub lengths: String,
    /// Microseconds per call.
    pub microseconds: f64,
}

impl Row {
    /// Returns the name without the suffix `-rt`, which CUB's program appends if it was not compiled for this
    /// `k`.
    #[must_use]
    pub fn common_name(&self) -> &str {
        self.name.trim_end_matches("-rt")
    }

    /// Parses a line `name,dtype,segments,length,k,distribution,microseconds` of a program's output. The line
    /// does not name its kind of lengths, so the caller passes that.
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

    /// Returns whether the row times this library.
    #[must_use]
    pub fn is_ours(&self) -> bool {
        self.name.starts_with("ours-")
    }

    /// If the row times a job that peers have too, returns the program and the job. For example,
    /// `flashinfer-route` gives `("flashinfer", "route")`.
    #[must_use]
    pub fn job(&self) -> Option<(&str, &'static str)> {
        let jobs = ["sample", "sample-unfiltered", "sample-joint", "filter", "route", "route-softmax"];
        jobs.into_iter().find_map(|job| Some((self.name.strip_suffix(job)?.strip_suffix('-')?, job)))
    }

    /// Returns the program that was timed, such as `ours` or `cub`, if the row is of a call or a
    /// [job](Self::job).
    #[must_use]
    pub fn who(&self) -> Option<&str> {
        Name::parse(&self.name).map(|name| name.who).or_else(|| Some(self.job()?.0))
    }

    /// Returns whether this row times the same job as `other`, or a call that [does at least the same
    /// work](Name::includes), ignoring the options in `waived`.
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

    /// Returns the shape, followed by the distribution, lengths and name where they differ from the defaults.
    #[must_use]
    pub fn label(&self) -> String {
        let name = (self.name != USUAL).then(|| self.name.trim_start_matches("ours-"));
        self.unusual().chain(name).fold(self.shape(), |label, word| label + ", " + word)
    }

    /// Returns the row's label in the manual: the shape, any non-default distribution or lengths, and the
    /// job.
    #[must_use]
    pub fn case_in_words(&self) -> String {
        let keys = (self.distribution != "normal").then_some(self.distribution.as_str());
        let lengths = (self.lengths != "full").then(|| self.lengths.trim_end_matches("-on-device"));
        let job = self.job().map(|(_, job)| job);
        [keys, lengths, job].into_iter().flatten().fold(self.shape(), |words, word| words + ", " + word)
    }

    /// Returns the fields that describe the call's input, by which rows of different libraries are matched.
    #[must_use]
    pub fn case(&self) -> (&str, usize, usize, usize, &str, &str) {
        (&self.dtype, self.segments, self.length, self.k, &self.distribution, &self.lengths)
    }

    /// Formats the shape, such as `64 × 131,072, 64`. A key type other than f32 is written in front.
    #[must_use]
    pub fn shape(&self) -> String {
        let Self { dtype, segments, length, k, .. } = self;
        let dtype = if dtype == "f32" { String::new() } else { format!("{dtype} ") };
        format!("{dtype}{} × {}, {}", grouped(*segments), grouped(*length), grouped(*k))
    }

    /// Returns the names of the distribution and the lengths, leaving out the defaults `normal` and `full`.
    pub fn unusual(&self) -> impl Iterator<Item = &str> {
        [(&self.distribution, "normal"), (&self.lengths, "full")]
            .into_iter()
            .filter_map(|(value, usual)| (value != usual).then_some(value.as_str()))
    }

    /// Returns the size of the keys in bytes, assuming that all segments are full.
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

    /// Returns the read speed in bytes per microsecond, assuming that the call reads full segments once.
    #[must_use]
    pub fn bytes_per_microsecond(&self) -> f64 {
        self.bytes() as f64 / self.microseconds
    }
}

/// A parsed results file. Its header comments have the form `# field: text`.
#[derive(Clone, Debug)]
pub struct Run {
    /// The GPU and its driver.
    pub machine: Option<String>,
    /// The commit that was measured.
    pub commit: Option<String>,
    /// The command that made the measurements, in Markdown.
    pub command: Option<String>,
    /// The versions of the other libraries.
    pub peers: Option<String>,
    /// Whether a program did not finish or skipped some of our calls, so that rows are missing.
    pub is_cut_short: bool,
    /// The measurements.
    pub rows: Vec<Row>,
}

impl Run {
    /// Parses the text of a results file.
    ///
    /// # Errors
    ///
    /// Fails if `text` is not a CSV file of result rows.
    pub fn parse(text: &str) -> Result<Self, csv::Error> {
        let field = |name| header_field(text, name);
        Ok(Self {
            machine: field("machine"),
            commit: field("commit"),
            command: field("command"),
            peers: field("peers"),
            is_cut_short: text.contains(CUT_SHORT),
            rows: read(text.as_bytes())?,
        })
    }

    /// Returns the machine and the commit, omitting whichever the file does not name.
    #[must_use]
    pub fn origin(&self) -> String {
        let commit = self.commit.iter().map(|commit| format!("commit {commit}"));
        self.machine.iter().cloned().chain(commit).collect::<Vec<_>>().join(", ")
    }

    /// Returns whether the file also has times of other libraries.
    #[must_use]
    pub fn has_peers(&self) -> bool {
        !self.rows.iter().all(Row::is_ours)
    }

    /// Returns the speed of a plain read in bytes per microsecond, if the torch program has measured it.
    #[must_use]
    pub fn read_ceiling(&self) -> Option<f64> {
        self.rows.iter().find(|row| row.name == "read-ceiling").map(Row::bytes_per_microsecond)
    }
}

/// Returns the value of the comment `# field: value` in `text`, unless it is missing or empty.
pub(crate) fn header_field(text: &str, field: &str) -> Option<String> {
    let start = format!("# {field}:");
    let value = text.lines().find_map(|line| line.strip_prefix(&start))?.trim();
    (!value.is_empty()).then(|| value.to_owned())
}

/// Returns the name of the library that the program `who` times. A library may have several programs.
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

/// The parsed name of a result row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Name<'a> {
    /// The program that was timed, such as `ours` or `cub`.
    pub who: &'a str,
    /// Whether the call writes keys, indices or both.
    pub outputs: Outputs,
    /// The guarantees on determinism and order.
    pub contract: Contract,
    /// Whether the calls overlap through programmatic dependent launch.
    pub is_dependent: bool,
    /// The options, which follow the first `+` in the name.
    pub options: Options,
}

impl<'a> Name<'a> {
    /// Parses a row's name. Returns `None` for rows that time something other than a selection.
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

    /// Returns whether this call does at least the same work as `other`, and is launched in the same way.
    ///
    /// So that more peers can be compared, the padding of short rows and the order of NaNs are ignored, and
    /// any reproducible output order counts as the ascending order.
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

/// Formats a number with commas as thousands separators.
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

/// Formats microseconds for a table: with one decimal below 100, and otherwise as a whole number.
#[must_use]
pub fn rounded(microseconds: f64) -> String {
    if microseconds < 100.0 { format!("{microseconds:.1}") } else { grouped(microseconds.round() as usize) }
}

/// Reads result rows from a CSV file. Lines that start with `#` are comments.
///
/// # Errors
///
/// Fails if the input cannot be read, or is not a CSV file of result rows.
pub fn read(from: impl io::Read) -> Result<Vec<Row>, csv::Error> {
    csv::ReaderBuilder::new().comment(Some(b'#')).from_reader(from).deserialize().collect()
}

/// Writes `rows` as CSV, with a header line.
///
/// # Errors
///
/// Fails if writing to `to` fails.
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
