//! Reads the speedups of Python's default `topk` over `torch.topk`, from the output of
//! `python/benches/against_torch.py`.

use super::origins::{peer_of_script, says_cut_short};
use super::{Ratio, Summary};
use crate::results::header_field;
use serde::Deserialize;
use std::error::Error;

/// The columns of the script's output that are used.
#[derive(Deserialize)]
struct Timing {
    section: String,
    case: String,
    ours: f64,
    torch: f64,
    verdict: String,
}

/// The script's timings of the default call, and their origin.
#[derive(Debug)]
pub struct AgainstTorch {
    pub(super) machine: String,
    pub(super) commit: String,
    pub(super) is_cut_short: bool,
    /// The name of torch with its version, such as `torch 2.11`.
    pub(super) torch: String,
    /// For each shape, torch's time divided by ours.
    pub(super) speedups: Summary<()>,
}

impl AgainstTorch {
    /// Parses the script's output. The script does not know the commit, so `run-gpu.sh --release` fills in
    /// the line `# commit:`.
    ///
    /// # Errors
    ///
    /// Fails if `text` lacks the machine, the commit, torch's version or the default calls, or if one of
    /// those calls gave a wrong result.
    pub fn parse(text: &str) -> Result<Self, Box<dyn Error>> {
        let field = |name| header_field(text, name).ok_or_else(|| format!("it needs a line `# {name}: …`"));
        let (machine, commit, torch) = (field("machine")?, field("commit")?, peer_of_script("torch", text)?);

        let mut speedups = Vec::new();
        for timing in csv::ReaderBuilder::new().comment(Some(b'#')).from_reader(text.as_bytes()).deserialize()
        {
            let Timing { section, case, ours, torch, verdict } = timing?;
            if section == "dropin" && case == "default" {
                if verdict != "right" {
                    return Err(format!("a default call has the verdict `{verdict}`").into());
                }
                speedups.push(Ratio { value: torch / ours, subject: () });
            }
        }
        let speedups = Summary::new(speedups).ok_or("it has no default calls")?;
        Ok(Self { machine, commit, is_cut_short: says_cut_short(text), torch, speedups })
    }
}
