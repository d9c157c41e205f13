//! How much longer our calls take with options, or with other keys than normal ones.

use super::{Line, Pair, Summary};
use crate::results::Row;

/// What an option or a distribution costs on the shapes that it was measured with.
#[derive(Debug)]
pub(super) struct Slowdown<'a> {
    /// The options or the distribution.
    pub(super) name: &'a str,
    /// The times without it over those with it, so that less is worse, as beside a peer.
    pub(super) ratios: Summary<Pair<'a>>,
}

impl<'a> Slowdown<'a> {
    /// One for each set of options in the rows of a run.
    pub(super) fn of_options(rows: &'a [Row]) -> Vec<Self> {
        let options = |row: &'a Row| row.name.split_once('+').map_or("", |(_, options)| options);
        Self::grouped(&Line::beside_plain_calls(rows), options)
    }

    /// One for each distribution in the rows of a run.
    pub(super) fn of_distributions(rows: &'a [Row]) -> Vec<Self> {
        Self::grouped(&Line::beside_normal_keys(rows), |row| &row.distribution)
    }

    /// The one with the least single ratio.
    pub(super) fn worst(all: impl IntoIterator<Item = Self>) -> Option<Self> {
        all.into_iter().min_by(|a, b| a.ratios.least().value.total_cmp(&b.ratios.least().value))
    }

    /// One for each name, in the order in which they first appear.
    fn grouped(lines: &[Line<'a>], name_of: impl Fn(&'a Row) -> &'a str) -> Vec<Self> {
        let pairs: Vec<Pair<'a>> = lines.iter().filter_map(Line::first).collect();
        let mut all: Vec<Self> = Vec::new();
        for name in pairs.iter().map(|pair| name_of(pair.ours)) {
            if all.iter().all(|known| known.name != name) {
                let of_name = pairs.iter().filter(|pair| name_of(pair.ours) == name);
                all.extend(
                    Summary::of(of_name.map(|pair| pair.speedup())).map(|ratios| Self { name, ratios }),
                );
            }
        }
        all
    }
}
