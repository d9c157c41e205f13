//! One of our rows beside those that it is held against.

use super::Ratio;
use crate::options::Options;
use crate::results::{Row, library};
use std::collections::BTreeSet;

/// One of our rows, and the rows of the same run that it is held against.
#[derive(Debug)]
pub struct Line<'a> {
    /// Our row.
    pub ours: &'a Row,
    others: Vec<&'a Row>,
}

/// One of our rows, and one that it is held against.
#[derive(Clone, Copy, Debug)]
pub struct Pair<'a> {
    /// Our row.
    pub ours: &'a Row,
    /// The other.
    pub other: &'a Row,
}

impl<'a> Line<'a> {
    /// A line for each of our rows that `counts`, in their order. `belongs` says of our row and any other
    /// whether the line has that one.
    pub fn all(
        rows: &'a [Row],
        counts: impl Fn(&Row) -> bool,
        belongs: impl Fn(&Row, &Row) -> bool,
    ) -> Vec<Self> {
        let line =
            |ours: &'a Row| Self { ours, others: rows.iter().filter(|row| belongs(ours, row)).collect() };
        rows.iter().filter(|row| row.is_ours() && counts(row)).map(line).collect()
    }

    /// Our calls and jobs beside those of other libraries that do all that ours do.
    #[must_use]
    pub fn beside_peers(rows: &'a [Row]) -> Vec<Self> {
        Self::beside_peers_without(rows, Options::NONE)
    }

    /// The same, but a peer need not have the options `waived`.
    #[must_use]
    pub fn beside_peers_without(rows: &'a [Row], waived: Options) -> Vec<Self> {
        let belongs = |ours: &Row, peer: &Row| {
            !peer.is_ours() && peer.case() == ours.case() && peer.includes(ours, waived)
        };
        Self::all(rows, |row| row.who().is_some(), belongs)
    }

    /// Our calls with options beside the same calls without.
    #[must_use]
    pub fn beside_plain_calls(rows: &'a [Row]) -> Vec<Self> {
        let belongs = |ours: &Row, other: &Row| {
            other.case() == ours.case()
                && ours.name.split_once('+').is_some_and(|(plain, _)| other.name == plain)
        };
        Self::all(rows, |row| row.name.contains('+'), belongs)
    }

    /// Our calls on other keys than normal ones, beside the same calls on normal ones.
    #[must_use]
    pub fn beside_normal_keys(rows: &'a [Row]) -> Vec<Self> {
        let belongs = |ours: &Row, other: &Row| {
            let (dtype, segments, length, k, _, lengths) = ours.case();
            other.name == ours.name && other.case() == (dtype, segments, length, k, "normal", lengths)
        };
        Self::all(rows, |row| row.distribution != "normal", belongs)
    }

    /// [Whose](Row::who) the other rows are.
    #[must_use]
    pub fn peers(&self) -> BTreeSet<&'a str> {
        self.others.iter().filter_map(|row| row.who()).collect()
    }

    /// With the other row that was measured first.
    #[must_use]
    pub fn first(&self) -> Option<Pair<'a>> {
        Some(Pair { ours: self.ours, other: self.others.first()? })
    }

    /// With the fastest of the other rows.
    #[must_use]
    pub fn fastest(&self) -> Option<Pair<'a>> {
        self.fastest_where(|_| true)
    }

    /// With the fastest row of one of the [`peers`](Self::peers).
    #[must_use]
    pub fn fastest_of_peer(&self, who: &str) -> Option<Pair<'a>> {
        self.fastest_where(|row| row.who() == Some(who))
    }

    /// With the fastest row of some [libraries](library).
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
    /// The other time over ours.
    #[must_use]
    pub fn speedup(self) -> Ratio<Self> {
        Ratio { value: self.other.microseconds / self.ours.microseconds, of: self }
    }
}
