//! The tables of times in the documentation, written from the CSV files in `benches/results` and from
//! those in `python/benches`.
//!
//! A page marks the place of a table by the lines `<!-- table: NAME -->` and `<!-- end -->`.
//! [`Figures::table`] lists the names, but for `tested`, `anywhere`, `programs`, `python-on-gpu`,
//! `python-on-cpu` and `python-cpu`. With `<!-- table: NAME; HEADING -->` the table gets that
//! heading, and both are left out as long as nothing was measured.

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

/// The pages whose tables differ from the measurements, each with the text that it should have. `root` is the
/// root of the workspace.
///
/// # Errors
///
/// If a file cannot be read, a run is not described, or a page has a wrong marker.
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
    let (figures, tested) = (Figures::of(&runs)?.with_python(&python), Tested::of(root)?);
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

/// `page` with what `table` gives between each pair of markers.
///
/// # Errors
///
/// Those of `table`, and if a table has no end.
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
