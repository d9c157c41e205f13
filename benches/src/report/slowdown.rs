//! Computes how much an option, or a distribution other than the normal one, slows down our calls.

use super::{Line, Pair, Summary};
use crate::results::Row;

/// The cost of one set of options or one distribution, on the shapes that it was measured with.
#[derive(Debug)]
pub(super) struct Slowdown<'a> {
    /// The name of the options or of the distribution.
    pub(super) name: &'a str,
    /// The plain call's time divided by the time with this option or distribution. As with speedups, lower is
    /// worse.
    pub(super) ratios: Summary<Pair<'a>>,
}

impl<'a> Slowdown<'a> {
    /// Returns the slowdown of each set of options in a run's `rows`.
    pub(super) fn for_options(rows: &'a [Row]) -> Vec<Self> {
        let options = |row: &'a Row| row.name.split_once('+').map_or("", |(_, options)| options);
        Self::grouped(&Line::beside_plain_calls(rows), options)
    }

    /// Returns the slowdown of each distribution in a run's `rows`, relative to normal keys.
    pub(super) fn for_distributions(rows: &'a [Row]) -> Vec<Self> {
        Self::grouped(&Line::beside_normal_keys(rows), |row| &row.distribution)
    }

    /// Returns the slowdown that contains the lowest single ratio.
    pub(super) fn worst(all: impl IntoIterator<Item = Self>) -> Option<Self> {
        all.into_iter().min_by(|a, b| a.ratios.min().value.total_cmp(&b.ratios.min().value))
    }

    /// One for each name, in the order in which they first appear.
    fn grouped(lines: &[Line<'a>], name_of: impl Fn(&'a Row) -> &'a str) -> Vec<Self> {
        let pairs: Vec<Pair<'a>> = lines.iter().filter_map(Line::first).collect();
        let mut all: Vec<Self> = Vec::new();
        for name in pairs.iter().map(|pair| name_of(pair.ours)) {
            if all.iter().all(|known| known.name != name) {
                let of_name = pairs.iter().filter(|pair| name_of(pair.ours) == name);
                all.extend(
                    Summary::new(of_name.map(|pair| pair.speedup())).map(|ratios| Self { name, ratios }),
                );
            }
        }
        all
    }
}
