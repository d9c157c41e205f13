//! Generates the table that compares random calls from Python with the same work in torch, from the output of
//! `python/benches/anywhere.py`.

use super::{Ratio, Summary, Table};
use crate::results::header_field;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::{fs, io};

/// The script's file of a run on a GPU, from the root of the workspace.
const FILE: &str = "python/benches/h200-anywhere.csv";
/// The most that a call may take of torch's time without being lost. The script has it, too.
const LOSS: f64 = 1.05;

/// A row of the script's file. Only a right call has times.
#[derive(Deserialize)]
struct Timing {
    function: String,
    case: String,
    dtype: String,
    rows: u64,
    length: u64,
    k: u64,
    ours: Option<f64>,
    torch: Option<f64>,
    verdict: String,
    number: u64,
}

/// Returns the [`table`] for the workspace at `root`, or an empty string if the script has not run on a GPU.
pub(super) fn published(root: &Path) -> Result<String, String> {
    match fs::read_to_string(root.join(FILE)) {
        Ok(text) => table(&text).map_err(|error| format!("{FILE}: {error}")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(format!("{FILE}: {error}")),
    }
}

/// Converts the script's output to a Markdown table with a row per function, followed by a sentence about the
/// run. `run-gpu.sh --release` fills in the output's line `# commit:`.
///
/// # Errors
///
/// Fails if `text` lacks the machine or the commit, has no calls, or has a call whose result was not correct.
pub fn table(text: &str) -> Result<String, Box<dyn Error>> {
    let field = |name| header_field(text, name).ok_or_else(|| format!("it needs a line `# {name}: …`"));
    let (machine, commit) = (field("machine")?, field("commit")?);

    let mut speeds = BTreeMap::<String, Vec<Ratio<String>>>::new();
    for timing in csv::ReaderBuilder::new().comment(Some(b'#')).from_reader(text.as_bytes()).deserialize() {
        let Timing { function, case, dtype, rows, length, k, ours, torch, verdict, number } = timing?;
        let ("right", Some(ours), Some(torch)) = (verdict.as_str(), ours, torch) else {
            return Err(format!("call {number} has the verdict `{verdict}`, or no times").into());
        };
        let top_k = if k > 0 { format!(", {k}") } else { String::new() };
        let call = format!("{dtype} {rows} × {length}{top_k}, {case}");
        speeds.entry(function).or_default().push(Ratio { value: torch / ours, subject: call });
    }
    if speeds.is_empty() {
        return Err("it has no calls".into());
    }

    let mut table = Table::new(&["function", "calls", "speedup", "calls slower", "worst call"]);
    for (function, speeds) in speeds {
        let speeds = Summary::new(speeds).expect("each function has a call");
        let (worst, lost) = (speeds.min(), speeds.below(1.0 / LOSS).count());
        table.push(vec![
            format!("`{function}`"),
            speeds.count().to_string(),
            format!("**{:.2}**", speeds.mean()),
            format!("{lost} ({:.1} %)", 100.0 * lost as f64 / speeds.count() as f64),
            format!("{:.2}: {}", worst.value, worst.subject),
        ]);
    }
    Ok(format!(
        "{}\n[These calls](../{FILE}) were compared with plain PyTorch code ({machine}, commit {commit}). A call \
         counts as slower if it takes over {:.0} % longer.\n",
        table.markdown(),
        100.0 * (LOSS - 1.0),
    ))
}
