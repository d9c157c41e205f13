//! The table of a comparison: the time of the fastest peer over ours.

use super::{Line, Measured};
use crate::ratios::geometric_mean;
use crate::results::rounded;
use std::fmt;

/// Prints a row for each of ours: our time, that of each peer, and the ratio; then what was left out.
#[derive(Debug)]
pub struct Table<'a>(pub &'a Measured);

fn label(line: &Line<'_>) -> String {
    let start = format!("{}  {}", line.ours.shape(), line.ours.name.trim_start_matches("ours-"));
    line.ours.unusual().fold(start, |label, word| label + " " + word)
}

impl fmt::Display for Table<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = Line::all(&self.0.rows);
        let mut names: Vec<&str> = lines.iter().flat_map(|line| line.peers.keys().copied()).collect();
        names.sort_unstable();
        names.dedup();
        let width = lines.iter().map(|line| label(line).chars().count()).max().unwrap_or(0).max(24);

        writeln!(f, "Microseconds per call; the ratio is the fastest peer's time over ours.\n")?;
        write!(f, "{:width$} {:>10}", "segments × keys, k", "ours")?;
        names.iter().try_for_each(|name| write!(f, " {name:>10}"))?;
        writeln!(f, " {:>7}", "ratio")?;
        for line in &lines {
            write!(f, "{:width$} {:>10}", label(line), rounded(line.ours.microseconds))?;
            for name in &names {
                let time = line.peers.get(name).map_or("-".into(), |time| rounded(*time));
                write!(f, " {time:>w$}", w = name.len().max(10))?;
            }
            writeln!(f, " {:>7}", line.ratio().map_or("-".into(), |ratio| format!("{ratio:.2}")))?;
        }

        let ratios: Vec<f64> = lines.iter().filter_map(Line::ratio).collect();
        if let Some(least) = ratios.iter().copied().min_by(f64::total_cmp) {
            let mean = geometric_mean(&ratios);
            let slower = ratios.iter().filter(|ratio| **ratio < 1.0).count();
            writeln!(
                f,
                "\n{} ratios: geometric mean {mean:.2}, least {least:.2}, {slower} below 1",
                ratios.len()
            )?;
        }
        if !self.0.notes.is_empty() {
            writeln!(f, "\nLeft out:")?;
        }
        self.0.notes.iter().try_for_each(|(name, why)| writeln!(f, "  {name}: {why}"))
    }
}
