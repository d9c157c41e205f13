//! One of our measurements beside those of the peers.

use crate::results::{Name, Row};
use std::collections::BTreeMap;

/// One of our rows, and what the peers took for the same.
#[derive(Debug)]
pub struct Line<'a> {
    /// Our row.
    pub ours: &'a Row,
    /// The peers by name, with the fastest call of each that does all that ours does.
    pub peers: BTreeMap<&'a str, f64>,
}

impl<'a> Line<'a> {
    /// A line for each of our rows, in their order.
    #[must_use]
    pub fn all(rows: &'a [Row]) -> Vec<Self> {
        let named = rows.iter().map(|row| (row, Name::parse(&row.name)));
        let named = named.filter(|(row, name)| name.is_some() || row.job().is_some());
        let (ours, peers): (Vec<_>, Vec<_>) = named.partition(|(row, _)| row.is_ours());
        let line = |(ours, name): (&'a Row, Option<Name<'_>>)| {
            let mut fastest = BTreeMap::new();
            for (peer, theirs) in peers.iter().filter(|(peer, _)| peer.case() == ours.case()) {
                let who = match (theirs.zip(name), peer.job().zip(ours.job())) {
                    (Some((theirs, name)), _) if theirs.includes(name) => theirs.who,
                    (_, Some(((who, theirs), (_, job)))) if theirs == job => who,
                    _ => continue,
                };
                let time = fastest.entry(who).or_insert(peer.microseconds);
                if peer.microseconds < *time {
                    *time = peer.microseconds;
                }
            }
            Self { ours, peers: fastest }
        };
        ours.into_iter().map(line).collect()
    }

    /// The fastest peer, and its time over ours.
    #[must_use]
    pub fn fastest(&self) -> Option<(&'a str, f64)> {
        let (who, time) = self.peers.iter().min_by(|a, b| a.1.total_cmp(b.1))?;
        Some((who, time / self.ours.microseconds))
    }

    /// The time of the fastest peer over ours.
    #[must_use]
    pub fn ratio(&self) -> Option<f64> {
        self.fastest().map(|(_, ratio)| ratio)
    }
}
