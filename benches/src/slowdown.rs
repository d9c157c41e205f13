//! How much longer our calls take with options, or with other keys than normal ones.

use crate::options::Options;
use crate::ratios::geometric_mean;
use crate::results::{Name, Row};

/// What an option or a distribution costs on the shapes that it was measured with.
#[derive(Debug)]
pub struct Slowdown<'a> {
    /// The options or the distribution.
    pub name: &'a str,
    /// The geometric mean of the times over those without it.
    pub mean: f64,
    /// The greatest of these ratios.
    pub greatest: f64,
    /// The row that has it.
    pub worst: &'a Row,
}

impl<'a> Slowdown<'a> {
    /// One for each set of options in the rows of a run.
    #[must_use]
    pub fn of_options(rows: &'a [Row]) -> Vec<Self> {
        Self::all(rows, |row| {
            let (plain, options) = row.name.split_once('+')?;
            Some((options, Row { name: plain.into(), ..row.clone() }))
        })
    }

    /// One for each distribution in the rows of a run, of calls without options.
    #[must_use]
    pub fn of_distributions(rows: &'a [Row]) -> Vec<Self> {
        Self::all(rows, |row| {
            let counts = row.distribution != "normal" && Name::parse(&row.name)?.options == Options::NONE;
            counts.then(|| (row.distribution.as_str(), Row { distribution: "normal".into(), ..row.clone() }))
        })
    }

    /// `variant` gives what is special about a row, and the row without it.
    fn all(rows: &'a [Row], variant: impl Fn(&'a Row) -> Option<(&'a str, Row)>) -> Vec<Self> {
        let ratio = |row: &'a Row| {
            let (name, plain) = variant(row)?;
            let plain = rows.iter().find(|other| other.name == plain.name && other.case() == plain.case())?;
            Some((name, row.microseconds / plain.microseconds, row))
        };
        let ratios: Vec<_> = rows.iter().filter(|row| row.is_ours()).filter_map(ratio).collect();
        let mut all: Vec<Self> = Vec::new();
        for &(name, ..) in &ratios {
            let own = || ratios.iter().filter(|(other, ..)| *other == name);
            let worst = own().max_by(|a, b| a.1.total_cmp(&b.1));
            if let Some(&(_, greatest, worst)) = worst.filter(|_| all.iter().all(|one| one.name != name)) {
                let mean = geometric_mean(&own().map(|(_, ratio, _)| *ratio).collect::<Vec<_>>());
                all.push(Self { name, mean, greatest, worst });
            }
        }
        all
    }
}
