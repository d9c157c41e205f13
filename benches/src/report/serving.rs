//! The table `serving`: the serving kernel's times in both orders of the indices.

use super::{Line, Pair, Summary, Table};
use crate::results::{ASCENDING, PAGED, Run, grouped, rounded};

/// Segments and length of its rows.
const SHAPES: [(usize, usize); 4] = [(1, 131_072), (1, 1_048_576), (64, 131_072), (64, 1_048_576)];
const K: usize = 2048;
/// The cases in which the ascending order takes more than this multiple of any order are counted.
const NOTABLE: f64 = 1.1;

/// The table and what the ascending order costs, from one run of the indexer's calls. It is empty without
/// such a run. One without peers comes first: `cargo xtask results` keeps it only while it is the newest.
pub(super) fn table<'a>(runs: impl Iterator<Item = &'a Run>) -> String {
    let ascending = format!("{PAGED}{ASCENDING}");
    let of_indexer = runs.filter(|run| run.rows.iter().any(|row| row.name == ascending));
    let Some(run) = of_indexer.min_by_key(|run| run.has_peers()) else { return String::new() };
    let pairs = Vec::from_iter(Line::beside_any_order(&run.rows).iter().filter_map(Line::first));
    let Some(ratios) = Summary::of(pairs.iter().copied().map(Pair::slowdown)) else { return String::new() };

    let mut table = Table::new(&[
        "segments × keys",
        "full lengths, any order",
        "ascending",
        "mixed lengths, any order",
        "ascending",
    ]);
    for (segments, length) in SHAPES {
        let mut cells = vec![format!("{} × {}", grouped(segments), grouped(length))];
        for lengths in ["full-on-device", "mixed"] {
            let case = ("f32", segments, length, K, "normal", lengths);
            let pair = pairs.iter().find(|pair| pair.ours.name == ascending && pair.ours.case() == case);
            let times = pair.map(|pair| [pair.other, pair.ours].map(|row| rounded(row.microseconds)));
            cells.extend(times.unwrap_or_default());
        }
        table.push(cells);
    }
    format!(
        "{}\nOver all {} cases of that run, the ascending order takes **{:.2}** times as long as any order in the \
         geometric mean.\nIn {} it takes more than {NOTABLE} times, and at worst {:.2}. ({}.)\n",
        table.markdown(),
        ratios.count(),
        ratios.mean(),
        pairs.iter().filter(|pair| pair.slowdown().value > NOTABLE).count(),
        ratios.greatest().value,
        run.origin(),
    )
}
