//! The table that `gpu-bench --peers` prints at the end, which compares our times with the baseline
//! libraries'.

use super::{Align, Line, Pair, Summary, Table};
use crate::programs::Measured;
use crate::results::{Row, rounded};
use std::collections::BTreeSet;
use std::fmt;

/// Displays a row for each of our calls, with our time, each peer's time and our speedup over the fastest
/// peer. A list of skipped calls follows.
#[derive(Debug)]
pub struct Comparison<'a>(pub &'a Measured);

impl fmt::Display for Comparison<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Measured { rows, notes, .. } = self.0;
        let lines = Line::beside_peers(rows);
        writeln!(f, "Microseconds per call; the ratio is the fastest peer's time over ours.\n")?;
        write!(f, "{}", times(&lines))?;
        if let Some(ratios) = Summary::new(lines.iter().filter_map(Line::fastest).map(Pair::speedup)) {
            writeln!(
                f,
                "\n{} ratios: geometric mean {:.2}, least {:.2}, {} below 1",
                ratios.count(),
                ratios.mean(),
                ratios.min().value,
                ratios.below(1.0).count()
            )?;
        }
        if !notes.is_empty() {
            writeln!(f, "\nLeft out:")?;
        }
        notes.iter().try_for_each(|(name, why)| writeln!(f, "  {name}: {why}"))
    }
}

fn times(lines: &[Line<'_>]) -> String {
    let peers: BTreeSet<&str> = lines.iter().flat_map(Line::peers).collect();
    let widest_label = lines.iter().map(|line| label(line.ours).chars().count()).max().unwrap_or(0);

    let mut head = vec!["rows × keys, k", "ours"];
    let mut columns = vec![Align::Left(widest_label.max(24)), Align::Right(10)];
    for who in &peers {
        head.push(who);
        columns.push(Align::Right(who.len().max(10)));
    }
    head.push("ratio");
    columns.push(Align::Right(7));

    let mut table = Table::new(&head);
    for line in lines {
        let mut row = vec![label(line.ours), rounded(line.ours.microseconds)];
        for who in &peers {
            row.push(line.fastest_of_peer(who).map_or("-".into(), |pair| rounded(pair.other.microseconds)));
        }
        row.push(line.fastest().map_or("-".into(), |pair| format!("{:.2}", pair.speedup().value)));
        table.push(row);
    }
    table.text(&columns)
}

fn label(row: &Row) -> String {
    let start = format!("{}  {}", row.shape(), row.name.trim_start_matches("ours-"));
    row.unusual().fold(start, |label, word| label + " " + word)
}
