//! Matches each of our result rows with the rows that it is compared with.

use super::Ratio;
use crate::options::Options;
use crate::results::{Row, library};
use std::collections::BTreeSet;

/// One of our result rows, and the rows of the same run that it is compared with. It becomes a line of a
/// table.
#[derive(Debug)]
pub struct Line<'a> {
    /// The row that times this library.
    pub ours: &'a Row,
    others: Vec<&'a Row>,
}

/// One of our result rows, and one row that it is compared with.
#[derive(Clone, Copy, Debug)]
pub struct Pair<'a> {
    /// The row that times this library.
    pub ours: &'a Row,
    /// The baseline: a peer's row, or another of ours.
    pub other: &'a Row,
}

impl<'a> Line<'a> {
    /// Returns a line for each of our rows that `counts` accepts, in their original order. The line is
    /// compared with each row for which `belongs(ours, row)` is true.
    pub fn all(
        rows: &'a [Row],
        counts: impl Fn(&Row) -> bool,
        belongs: impl Fn(&Row, &Row) -> bool,
    ) -> Vec<Self> {
        let line =
            |ours: &'a Row| Self { ours, others: rows.iter().filter(|row| belongs(ours, row)).collect() };
        rows.iter().filter(|row| row.is_ours() && counts(row)).map(line).collect()
    }

    /// Matches our calls and jobs with the calls of other libraries that do at least the same work.
    #[must_use]
    pub fn beside_peers(rows: &'a [Row]) -> Vec<Self> {
        Self::beside_peers_without(rows, Options::NONE)
    }

    /// Like [`beside_peers`](Self::beside_peers), but a peer's call need not have the options in `waived`.
    #[must_use]
    pub fn beside_peers_without(rows: &'a [Row], waived: Options) -> Vec<Self> {
        let belongs = |ours: &Row, peer: &Row| {
            !peer.is_ours() && peer.case() == ours.case() && peer.includes(ours, waived)
        };
        Self::all(rows, |row| row.who().is_some(), belongs)
    }

    /// Matches our calls that have options with the same calls without options.
    #[must_use]
    pub fn beside_plain_calls(rows: &'a [Row]) -> Vec<Self> {
        let belongs = |ours: &Row, other: &Row| {
            other.case() == ours.case()
                && ours.name.split_once('+').is_some_and(|(plain, _)| other.name == plain)
        };
        Self::all(rows, |row| row.name.contains('+'), belongs)
    }

    /// Matches our calls on other distributions with the same calls on normally distributed keys.
    #[must_use]
    pub fn beside_normal_keys(rows: &'a [Row]) -> Vec<Self> {
        let belongs = |ours: &Row, other: &Row| {
            let (dtype, segments, length, k, _, lengths) = ours.case();
            other.name == ours.name && other.case() == (dtype, segments, length, k, "normal", lengths)
        };
        Self::all(rows, |row| row.distribution != "normal", belongs)
    }

    /// Returns the [programs](Row::who) that the compared rows come from.
    #[must_use]
    pub fn peers(&self) -> BTreeSet<&'a str> {
        self.others.iter().filter_map(|row| row.who()).collect()
    }

    /// Pairs our row with the compared row that was measured first.
    #[must_use]
    pub fn first(&self) -> Option<Pair<'a>> {
        Some(Pair { ours: self.ours, other: self.others.first()? })
    }

    /// Pairs our row with the fastest compared row.
    #[must_use]
    pub fn fastest(&self) -> Option<Pair<'a>> {
        self.fastest_where(|_| true)
    }

    /// Pairs our row with the fastest row of `who`, which is one of the [`peers`](Self::peers).
    #[must_use]
    pub fn fastest_of_peer(&self, who: &str) -> Option<Pair<'a>> {
        self.fastest_where(|row| row.who() == Some(who))
    }

    /// Pairs our row with the fastest row of any of these [libraries](library).
    #[must_use]
    pub fn fastest_of(&self, libraries: &[&str]) -> Option<Pair<'a>> {
        self.fastest_where(|row| row.who().is_some_and(|who| libraries.contains(&library(who))))
    }

    fn fastest_where(&self, counts: impl Fn(&Row) -> bool) -> Option<Pair<'a>> {
        let rows = self.others.iter().filter(|row| counts(row));
        // Of equal times the name decides, and not the order in which the programs ran.
        let other =
            rows.min_by(|a, b| a.microseconds.total_cmp(&b.microseconds).then(a.who().cmp(&b.who())))?;
        Some(Pair { ours: self.ours, other })
    }
}

impl<'a> Pair<'a> {
    /// Returns the other row's time divided by ours.
    #[must_use]
    pub fn speedup(self) -> Ratio<Self> {
        Ratio { value: self.other.microseconds / self.ours.microseconds, subject: self }
    }
}
