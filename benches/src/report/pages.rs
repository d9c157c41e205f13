//! Inserts generated tables into the documentation's pages. The data comes from the CSV files in
//! `benches/results` and `python/benches`.
//!
//! A page marks a table's position with the lines `<!-- table: NAME -->` and `<!-- end -->`. The name is one
//! that [`Figures::table`] lists, or `tested`, `anywhere`, `programs`, `python-on-gpu`, `python-on-cpu` or
//! `python-cpu`. With `<!-- table: NAME; HEADING -->` the table also gets a heading, and both are omitted
//! while there are no measurements.

use super::anywhere;
use super::figures::Figures;
use super::programs;
use super::python::AgainstTorch;
use super::python_times;
use super::tested::Tested;
use crate::results::Run;
use std::error::Error;
use std::fs;
use std::path::Path;

/// The pages with tables, from the root of the workspace.
const PAGES: [&str; 4] =
    ["README.md", "docs/status.md", "docs/gpu-performance.md", "docs/cpu-performance.md"];
const RESULTS: &str = "benches/results";
const AGAINST_TORCH: &str = "python/benches/h200.csv";
const END: &str = "<!-- end -->";

/// Returns the path and the up-to-date text of each page whose tables are stale. `root` is the workspace's
/// root.
///
/// # Errors
///
/// Fails if a file cannot be read, a run lacks its header comments, or a page has an invalid marker.
pub fn stale_pages(root: &Path) -> Result<Vec<(&'static str, String)>, Box<dyn Error>> {
    let read = |file: &str| fs::read_to_string(root.join(file)).map_err(|error| format!("{file}: {error}"));
    let mut runs = Vec::new();
    for entry in fs::read_dir(root.join(RESULTS))? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.ends_with(".csv") {
            let run = Run::parse(&read(&format!("{RESULTS}/{name}"))?);
            let run = run.map_err(|error| format!("{name}: {error}"))?;
            runs.push((name, run));
        }
    }
    runs.sort_by(|a, b| a.0.cmp(&b.0));
    let python =
        AgainstTorch::parse(&read(AGAINST_TORCH)?).map_err(|error| format!("{AGAINST_TORCH}: {error}"))?;
    let (figures, tested) = (Figures::new(&runs)?.with_python(&python), Tested::read(root)?);
    let table = |name: &str| match name {
        "tested" => Ok(tested.count() + &tested.details()),
        "python-on-gpu" => python_times::gpu_table(read),
        "python-on-cpu" => python_times::cpu_table(read),
        "python-cpu" => python_times::cpu_sentence(read),
        "programs" => programs::published(root),
        "anywhere" => anywhere::published(root),
        _ => figures.table(name),
    };

    let mut stale = Vec::new();
    for page in PAGES {
        let text = read(page)?;
        let filled = fill(&text, table).map_err(|error| format!("{page}: {error}"))?;
        if filled != text {
            stale.push((page, filled));
        }
    }
    Ok(stale)
}

/// Returns `page` with the text between each pair of markers replaced by `table(name)`.
///
/// # Errors
///
/// Fails if `table` fails, or if a table has no end marker.
pub fn fill(page: &str, table: impl Fn(&str) -> Result<String, String>) -> Result<String, String> {
    fn name_in(line: &str) -> Option<&str> {
        line.strip_circumfix("<!-- table: ", " -->")
    }
    let (mut text, mut lines) = (String::new(), page.lines());
    while let Some(line) = lines.next() {
        text += &format!("{line}\n");
        if let Some(marker) = name_in(line) {
            let (name, heading) = marker.split_once("; ").unzip();
            let name = name.unwrap_or(marker);
            // The end of the next table will not do: the prose between the two would be lost.
            if lines.find(|line| *line == END || name_in(line).is_some()) != Some(END) {
                return Err(format!("the table `{name}` has no line `{END}`"));
            }
            let table = table(name)?;
            if let Some(heading) = heading.filter(|_| !table.is_empty()) {
                text += &format!("{heading}\n\n");
            }
            text += &format!("{table}{END}\n");
        }
    }
    Ok(text)
}
