//! Generates the tables that compare the Python package with torch and JAX, from the output of the scripts in
//! `python/benches`.

use super::origins::{Origins, marked, peer_of_script, says_cut_short};
use super::standing::speed;
use super::{Ratio, Summary, Table};
use crate::results::{header_field, rounded};
use std::collections::BTreeMap;
use std::error::Error;

const FOLDER: &str = "python/benches";
/// The call of `--training` that is `torch.topk` with our kernel.
const PATCHED: &str = "patched torch.topk";

/// A row of a file, by the names of its columns.
type Record = BTreeMap<String, String>;

/// A row of the table: what it is called, and where its times are.
struct Kind {
    words: &'static str,
    file: &'static str,
    /// The library that we are held against, as the file names it in front of its version.
    library: &'static str,
    times: Times,
}

enum Times {
    /// The rows of a `case`, with our time in the column `ours`, and the other library's in the column
    /// `peer`.
    SideBySide { case: &'static str, peer: &'static str },
    /// A `column` of `--training`, where torch's row follows ours; of one `call`, or of all the package's
    /// functions.
    Training { call: Option<&'static str>, column: &'static str },
}

const fn beside_torch(words: &'static str, file: &'static str, case: &'static str) -> Kind {
    Kind { words, file, library: "torch", times: Times::SideBySide { case, peer: "torch" } }
}

const fn beside_lax(words: &'static str, file: &'static str, case: &'static str) -> Kind {
    Kind { words, file, library: "JAX", times: Times::SideBySide { case, peer: "lax" } }
}

const fn training(words: &'static str, call: Option<&'static str>, column: &'static str) -> Kind {
    Kind { words, file: "h200-training.csv", library: "torch", times: Times::Training { call, column } }
}

const CPU: Kind = beside_torch("`topk` on one CPU thread", "cpu.csv", "default");
const ON_A_CPU: [Kind; 3] = [
    beside_torch("the patched `torch.topk` on one CPU thread", "cpu.csv", "patched"),
    CPU,
    beside_torch("a tiny `topk`, 4 of 64 floats", "cpu.csv", "tiny"),
];
const ON_A_GPU: [Kind; 12] = [
    beside_torch("the patched `torch.topk` in a CUDA graph", "h200.csv", "patched"),
    training("the patched `torch.topk` with its backward pass", Some(PATCHED), "forward and backward"),
    beside_torch("`topk` in a CUDA graph", "h200.csv", "default"),
    beside_torch("eager `topk`, host time", "h200.csv", "host"),
    training("`topk` with its backward pass, wall-clock time", Some("topk"), "forward and backward"),
    training("selections, routing and sampling: eager, wall-clock time", None, "no gradient"),
    training("selections, routing and sampling: compiled", None, "compiled"),
    beside_lax("JAX: one call", "h200-jax.csv", "jit"),
    beside_lax("JAX: a layer, results kept", "h200-jax-programs.csv", "layers"),
    beside_lax("JAX: a layer, results dropped", "h200-jax-programs.csv", "layers-dropped"),
    beside_lax("JAX: a `scan` step, results kept", "h200-jax-programs.csv", "scan"),
    beside_lax("JAX: a `scan` step, results dropped", "h200-jax-programs.csv", "scan-dropped"),
];

fn field<'a>(record: &'a Record, column: &str) -> Result<&'a str, String> {
    record.get(column).map(String::as_str).ok_or_else(|| format!("it has no column `{column}`"))
}

/// The other library's time over ours, of our time.
fn ratio(ours: &str, other: &str) -> Result<Ratio<f64>, Box<dyn Error>> {
    let (ours, other): (f64, f64) = (ours.parse()?, other.parse()?);
    Ok(Ratio { value: other / ours, subject: ours })
}

impl Times {
    fn ratios(&self, text: &str) -> Result<Vec<Ratio<f64>>, Box<dyn Error>> {
        let mut reader = csv::ReaderBuilder::new().comment(Some(b'#')).from_reader(text.as_bytes());
        let records: Vec<Record> = reader.deserialize().collect::<Result<_, _>>()?;
        if records.iter().any(|record| field(record, "verdict") == Ok("WRONG")) {
            return Err("a call has the verdict `WRONG`".into());
        }
        let mut ratios = Vec::new();
        match *self {
            Self::SideBySide { case, peer } => {
                for record in &records {
                    if field(record, "case")? == case {
                        ratios.push(ratio(field(record, "ours")?, field(record, peer)?)?);
                    }
                }
            }
            Self::Training { call, column } => {
                // A run that was cut may end between the two rows.
                for [ours, torch] in records.as_chunks().0 {
                    if [field(ours, "library")?, field(torch, "library")?] != ["ours", "torch"] {
                        return Err("a row of torch must follow each of ours".into());
                    }
                    let name = field(ours, "call")?;
                    if call.map_or(name != PATCHED, |call| name == call) {
                        ratios.push(ratio(field(ours, column)?, field(torch, column)?)?);
                    }
                }
            }
        }
        Ok(ratios)
    }
}

impl Kind {
    fn path(&self) -> String {
        format!("{FOLDER}/{}", self.file)
    }

    /// The library with its version. `text` is that of its file.
    fn peer(&self, text: &str) -> Result<String, String> {
        peer_of_script(self.library, text).map_err(|error| format!("{}: {error}", self.path()))
    }

    /// `text` is that of its file.
    fn ratios(&self, text: &str) -> Result<Vec<Ratio<f64>>, String> {
        self.times.ratios(text).map_err(|error| format!("{}: {error}", self.path()))
    }
}

/// Returns the table for `docs/gpu-performance.md`, omitting rows without measurements. `read` returns the
/// text of a file, given its path relative to the workspace's root.
///
/// # Errors
///
/// Fails if `read` fails, or if a file is malformed, names no machine or has a wrong result.
pub fn gpu_table(read: impl Fn(&str) -> Result<String, String>) -> Result<String, String> {
    table(&ON_A_GPU, read)
}

/// Returns the table for `docs/cpu-performance.md`.
///
/// # Errors
///
/// Fails in the same cases as [`gpu_table`].
pub fn cpu_table(read: impl Fn(&str) -> Result<String, String>) -> Result<String, String> {
    table(&ON_A_CPU, read)
}

fn table(kinds: &[Kind], read: impl Fn(&str) -> Result<String, String>) -> Result<String, String> {
    let mut table = Table::new(&["call", "baseline", "speedup", "cases slower", "our shortest time, µs"]);
    let mut origins = Origins::default();
    for kind in kinds {
        let text = read(&kind.path())?;
        let ratios = kind.ratios(&text)?;
        let least_time = ratios.iter().map(|ratio| ratio.subject).min_by(f64::total_cmp);
        let (Some(least_time), Some(speedups)) = (least_time, Summary::new(ratios)) else { continue };
        let is_cut_short = says_cut_short(&text);
        table.push(vec![
            marked(&format!("[{}](../{})", kind.words, kind.path()), is_cut_short),
            kind.peer(&text)?,
            speed(&speedups),
            format!("{}/{}", speedups.below(1.0).count(), speedups.count()),
            rounded(least_time),
        ]);
        let machine = header_field(&text, "machine");
        let machine = machine.ok_or_else(|| format!("{}: it needs a line `# machine: …`", kind.path()))?;
        origins.add(&machine, header_field(&text, "commit").as_deref(), is_cut_short);
    }
    Ok(origins.append_to(&table.markdown()))
}

/// Returns README's sentence about the speedup on a CPU.
///
/// # Errors
///
/// Fails if `read` fails, or if the file is malformed, has a wrong result or has no default calls.
pub fn cpu_sentence(read: impl Fn(&str) -> Result<String, String>) -> Result<String, String> {
    let text = read(&CPU.path())?;
    let speedups = Summary::new(CPU.ratios(&text)?);
    let speedups = speedups.ok_or_else(|| format!("{}: it has no default calls", CPU.path()))?;
    let note = if says_cut_short(&text) { ", in a run that was cut short" } else { "" };
    Ok(format!(
        "On one CPU thread, the speedup of `topk` over {} is {}{note}.\n",
        CPU.peer(&text)?,
        speed(&speedups)
    ))
}
