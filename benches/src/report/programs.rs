//! Generates the table that compares whole programs with and without the patch of `torch.topk`, from the
//! output of `against_torch.py --programs`.

use super::Table;
use super::origins::{Origins, peer_of_script, says_cut_short};
use crate::results::header_field;
use serde::Deserialize;
use std::error::Error;
use std::path::Path;
use std::{fs, io};

/// The script's files, from the root of the workspace, each after what the table calls its device.
const FILES: [(&str, &str); 2] =
    [("one CPU thread", "python/benches/cpu-programs.csv"), ("a GPU", "python/benches/h200-programs.csv")];

/// A row of the script's file.
#[derive(Debug, Deserialize)]
struct Timing {
    program: String,
    ours: f64,
    torch: f64,
    /// The time of the program's calls of torch's `topk`.
    topk: f64,
    verdict: String,
}

impl Timing {
    /// The share of `topk`, and the speedup.
    fn cells(&self) -> [String; 2] {
        // The calls were timed apart from their program, so they may seem to take longer than all of it.
        let share = (100.0 * self.topk / self.torch).clamp(0.0, 100.0);
        let note = if self.verdict == "right" { String::new() } else { format!(", {}", self.verdict) };
        // A second decimal would be noise: it can show a gain that exceeds the whole share.
        [format!("{share:.1} %"), format!("**{:.1}**{note}", self.torch / self.ours)]
    }
}

/// The parsed output of one run of the script.
#[derive(Debug)]
pub struct Programs {
    /// The device, as a link to the file.
    link: String,
    /// With the version of torch.
    machine: String,
    commit: String,
    is_cut_short: bool,
    timings: Vec<Timing>,
}

impl Programs {
    /// Parses `text`, the contents of `file`. `device` is the name of the hardware in the table's heading.
    ///
    /// # Errors
    ///
    /// Fails if `text` lacks the machine, the commit or torch's version, or if a program gave a wrong result.
    pub fn parse(device: &str, file: &str, text: &str) -> Result<Self, Box<dyn Error>> {
        let field = |name| header_field(text, name).ok_or_else(|| format!("it needs a line `# {name}: …`"));
        let machine = format!("{}, {}", field("machine")?, peer_of_script("torch", text)?);
        let mut reader = csv::ReaderBuilder::new().comment(Some(b'#')).from_reader(text.as_bytes());
        let timings: Vec<Timing> = reader.deserialize().collect::<Result<_, _>>()?;
        if let Some(wrong) = timings.iter().find(|timing| timing.verdict == "WRONG") {
            return Err(format!("`{}` has the verdict `WRONG`", wrong.program).into());
        }
        let link = format!("[{device}](../{file})");
        Ok(Self { link, machine, commit: field("commit")?, is_cut_short: says_cut_short(text), timings })
    }
}

/// Returns the [`table`] for the workspace at `root`, omitting any device on which the script has not run.
pub(super) fn published(root: &Path) -> Result<String, String> {
    let mut runs = Vec::new();
    for (device, file) in FILES {
        match fs::read_to_string(root.join(file)) {
            Ok(text) => {
                runs.push(Programs::parse(device, file, &text).map_err(|error| format!("{file}: {error}"))?)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(format!("{file}: {error}")),
        }
    }
    Ok(table(&runs))
}

/// Returns a Markdown table with a row for each program, and two columns for each run.
#[must_use]
pub fn table(runs: &[Programs]) -> String {
    let mut head = vec!["program".to_owned()];
    let mut names: Vec<&str> = Vec::new();
    let mut origins = Origins::default();
    for run in runs {
        head.extend([format!("time spent in `topk` on {}", run.link), "speedup".to_owned()]);
        origins.add(&run.machine, Some(&run.commit), run.is_cut_short);
        for timing in &run.timings {
            if !names.contains(&timing.program.as_str()) {
                names.push(&timing.program);
            }
        }
    }

    let mut table = Table::new(&Vec::from_iter(head.iter().map(String::as_str)));
    for name in names {
        let mut row = vec![name.to_owned()];
        for run in runs {
            let timing = run.timings.iter().find(|timing| timing.program == name);
            row.extend(timing.map(Timing::cells).unwrap_or_default());
        }
        table.push(row);
    }
    origins.append_to(&table.markdown())
}
