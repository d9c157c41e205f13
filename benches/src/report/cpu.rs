//! The table that the benchmark `cpu` prints at the end, with our speedups over the standard library.

use super::{Align, Ratio, Summary, Table};
use core::fmt;
use std::collections::HashMap;
use std::time::Duration;

/// The input and outputs of a measurement, apart from `k`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Case {
    /// `1 thread`, `2 threads`, …
    pub threads: String,
    /// The name of the key type.
    pub key: &'static str,
    /// The name of the keys' distribution.
    pub distribution: &'static str,
    /// `keys` or `keys+indices`.
    pub outputs: &'static str,
    /// The number of keys per segment.
    pub length: usize,
}

/// The implementation that was measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Who {
    /// This library. The field is the index of `k` in the list passed to [`Samples::new`].
    Ours(usize),
    /// `select_nth_unstable` followed by a sort of the k best keys. The field is the index of `k`.
    SelectNth(usize),
    /// A full sort, which does not depend on `k`.
    Sort,
}

/// The fastest sample of each measurement, which is the one least disturbed by other work on the machine.
#[derive(Debug)]
pub struct Samples {
    ks: &'static [&'static str],
    order: Vec<Case>,
    fastest: HashMap<(Case, Who), f64>,
}

impl Samples {
    /// Creates an empty set of samples. `ks` has a column heading for each value of `k`.
    #[must_use]
    pub fn new(ks: &'static [&'static str]) -> Self {
        Self { ks, order: Vec::new(), fastest: HashMap::new() }
    }

    /// Records a sample in which `iterations` calls took `elapsed` in total.
    pub fn add(&mut self, case: &Case, who: Who, iterations: u64, elapsed: Duration) {
        if !self.order.contains(case) {
            self.order.push(case.clone());
        }
        let each = elapsed.as_secs_f64() / iterations.max(1) as f64;
        let fastest = self.fastest.entry((case.clone(), who)).or_insert(each);
        if each < *fastest {
            *fastest = each;
        }
    }

    fn seconds(&self, case: &Case, who: Who) -> Option<f64> {
        self.fastest.get(&(case.clone(), who)).copied()
    }

    /// The time of each peer over ours with the `k` of a column, and in words what that is of.
    fn ratios(&self, case: &Case, column: usize) -> [Option<Ratio<String>>; 2] {
        let Case { threads, key, distribution, outputs, length } = case;
        let k = self.ks[column];
        [(Who::SelectNth(column), "select_nth_unstable"), (Who::Sort, "sort_unstable")].map(|(peer, name)| {
            let value = self.seconds(case, peer)? / self.seconds(case, Who::Ours(column))?;
            Some(Ratio {
                value,
                subject: format!("{name}: {threads} {key} {distribution} {outputs} n={length} k={k}"),
            })
        })
    }

    /// Our time with the `k` of a column, and the ratios. Those below 1 are marked.
    fn cell(&self, case: &Case, column: usize) -> String {
        let ours =
            self.seconds(case, Who::Ours(column)).map_or("-".into(), |time| format!("{:.1}", time * 1e6));
        let [select_nth, sort] = self.ratios(case, column).map(|ratio| match ratio {
            Some(Ratio { value, .. }) if value < 1.0 => format!("!{value:.2}"),
            Some(Ratio { value, .. }) => format!("{value:.2}"),
            None => "-".into(),
        });
        format!("| {ours:>9} {select_nth:>8} {sort:>8}")
    }

    fn table(&self) -> String {
        let k_heads = Vec::from_iter(self.ks.iter().map(|k| format!("| {:>26}", format!("k = {k}"))));
        let mut head = vec!["threads", "key", "distribution", "outputs", "n"];
        let mut columns =
            vec![Align::Left(9), Align::Left(4), Align::Left(12), Align::Left(12), Align::Right(7)];
        head.extend(k_heads.iter().map(String::as_str));
        columns.resize(head.len(), Align::Left(0));

        let mut table = Table::new(&head);
        for case in &self.order {
            let &Case { ref threads, key, distribution, outputs, length } = case;
            let mut row =
                vec![threads.clone(), key.into(), distribution.into(), outputs.into(), length.to_string()];
            row.extend((0..self.ks.len()).map(|column| self.cell(case, column)));
            table.push(row);
        }
        table.text(&columns)
    }
}

impl fmt::Display for Samples {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "Ratios: the time of the standard library over ours, fastest samples; above 1 we are faster."
        )?;
        writeln!(
            f,
            "For each k: ours in microseconds, select_nth_unstable + sort of the k best, full sort_unstable.\n"
        )?;
        write!(f, "{}", self.table())?;

        let of_case = |case| (0..self.ks.len()).flat_map(move |column| self.ratios(case, column));
        let Some(ratios) = Summary::new(self.order.iter().flat_map(of_case).flatten()) else { return Ok(()) };
        let mut lost =
            Vec::from_iter(ratios.below(1.0).map(|ratio| format!("{:.2} {}", ratio.value, ratio.subject)));
        lost.sort();
        writeln!(
            f,
            "\n{} ratios, geometric mean {:.2}, least {:.2}; {} below 1.0",
            ratios.count(),
            ratios.mean(),
            ratios.min().value,
            lost.len()
        )?;
        lost.iter().try_for_each(|line| writeln!(f, "  below 1.0: {line}"))
    }
}
