//! The text of each table.

use crate::comparison::Line;
use crate::contract::Outputs;
use crate::ratios::geometric_mean;
use crate::results::{Name, Row, Run, USUAL, library, rounded};
use crate::sets::Set;
use crate::slowdown::Slowdown;
use std::collections::BTreeSet;

/// The rows that the table `indexer` shows: the call that SGLang and vLLM both have.
const INDEXER: &str = "ours-index-nondet+fill";

/// The most rows of the table `losses`.
const MOST_LOSSES: usize = 20;

/// Segments, length and `k` of README's f32 rows: routing, sampling for one row and for many, sparse attention, long segments.
const HEADLINE: [(usize, usize, usize); 5] =
    [(65_536, 256, 8), (1, 131_072, 64), (256, 131_072, 64), (64, 131_072, 2048), (128, 1_048_576, 1024)];

/// The tables of times. [`group`] puts each line into one of them.
const GROUPS: [&str; 8] =
    ["attention", "routing", "sampling", "others", "distributions", "lengths", "indexer", "indices"];

fn group(row: &Row) -> &'static str {
    match row {
        _ if row.name.ends_with("+fill") && row.is_in(Set::Indexer) => "indexer",
        _ if Name::parse(&row.name).is_some_and(|name| name.outputs == Outputs::Index) => "indices",
        _ if row.lengths != "full" => "lengths",
        _ if row.distribution != "normal" => "distributions",
        _ if row.is_in(Set::Attention) => "attention",
        _ if row.is_in(Set::Routing) => "routing",
        _ if row.is_in(Set::Sampling) => "sampling",
        _ => "others",
    }
}

fn markdown(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut rows = rows.peekable();
    if rows.peek().is_none() {
        return "None was measured.\n".into();
    }
    let start = format!("| {} |\n|{}\n", head.join(" | "), " --- |".repeat(head.len()));
    rows.fold(start, |text, row| text + &format!("| {} |\n", row.join(" | ")))
}

/// Our time and that of each library that serves one of the lines.
fn times(lines: &[&Line<'_>]) -> String {
    let peers: BTreeSet<&str> =
        lines.iter().flat_map(|line| line.peers.keys().map(|who| library(who))).collect();
    let head: Vec<&str> = ["segments × keys, k", library("ours")].into_iter().chain(peers.clone()).collect();
    let row = |line: &&Line<'_>| {
        let time = |peer: &&str| {
            let times = line.peers.iter().filter(|(who, _)| library(who) == *peer).map(|(_, time)| *time);
            times.min_by(f64::total_cmp).map(rounded).unwrap_or_default()
        };
        let label = line.ours.label();
        let label = label.strip_suffix(&INDEXER.replace("ours-", ", ")).unwrap_or(&label).to_owned();
        [label, rounded(line.ours.microseconds)].into_iter().chain(peers.iter().map(time)).collect()
    };
    markdown(&head, lines.iter().map(row))
}

/// All measurements, each case once.
#[derive(Debug)]
pub struct Figures<'a> {
    runs: &'a [(String, Run)],
    /// Each with the run that it is from. A peer's time is always from the same run as ours.
    lines: Vec<(Line<'a>, &'a Run)>,
}

impl<'a> Figures<'a> {
    /// Takes runs with the names of their files. Of several measurements of a case the first counts.
    ///
    /// # Errors
    ///
    /// If a run does not name its machine, commit and command.
    pub fn of(runs: &'a [(String, Run)]) -> Result<Self, String> {
        let (mut lines, mut seen) = (Vec::new(), BTreeSet::new());
        for (file, run) in runs {
            let fields = [("machine", &run.machine), ("commit", &run.commit), ("command", &run.command)];
            if let Some((field, _)) = fields.iter().find(|(_, value)| value.is_none()) {
                return Err(format!("{file} needs a line `# {field}: …`"));
            }
            // A run without peers is for the tables `options`, `slowdowns` and `first-calls`.
            let all = Line::all(&run.rows).into_iter().filter(|_| run.has_peers());
            let new = all.filter(|line| seen.insert((&line.ours.name, line.ours.case())));
            lines.extend(new.map(|line| (line, run)));
        }
        lines.sort_by_key(|(Line { ours, .. }, _)| {
            let Row { dtype, lengths, length, segments, k, .. } = *ours;
            (lengths, dtype != "f32", dtype, *length, *segments, *k)
        });
        Ok(Self { runs, lines })
    }

    /// The table `headline`, `runs`, `means`, `losses`, `options`, `slowdowns` or `first-calls`, or the times of `attention`, `routing`,
    /// `sampling`, `others`, `distributions`, `lengths`, `indexer` or `indices`.
    ///
    /// # Errors
    ///
    /// If there is no such table, or a shape of the headline was not measured.
    pub fn table(&self, name: &str) -> Result<String, String> {
        match name {
            "headline" => self.headline(),
            "runs" => Ok(self.runs()),
            "means" => Ok(self.means()),
            "losses" => Ok(self.losses()),
            "options" => Ok(self.slowdowns("options", Slowdown::of_options)),
            "slowdowns" => Ok(self.slowdowns("distribution", Slowdown::of_distributions)),
            "first-calls" => Ok(self.first_calls()),
            "indexer" => {
                Ok(times(&self.of_group(name).filter(|line| line.ours.name == INDEXER).collect::<Vec<_>>()))
            }
            _ if GROUPS.contains(&name) => Ok(times(&self.of_group(name).collect::<Vec<_>>())),
            _ => Err(format!("there is no table `{name}`")),
        }
    }

    fn all(&self) -> impl Iterator<Item = &Line<'a>> {
        self.lines.iter().map(|(line, _)| line)
    }

    fn of_group(&self, name: &str) -> impl Iterator<Item = &Line<'a>> {
        self.all().filter(move |line| group(line.ours) == name)
    }

    /// The lines in which a peer is faster, the worst first: our row, that peer's library, and our time over its time.
    fn lost(&self) -> Vec<(&Row, &str, f64)> {
        let lost = self.all().filter_map(|line| {
            let (who, ratio) = line.fastest()?;
            (ratio < 1.0).then(|| (line.ours, library(who), ratio.recip()))
        });
        let mut lost: Vec<_> = lost.collect();
        lost.sort_by(|a, b| b.2.total_cmp(&a.2));
        lost
    }

    fn headline(&self) -> Result<String, String> {
        let (mut shown, mut origins) = (Vec::new(), BTreeSet::new());
        for (segments, length, k) in HEADLINE {
            let case = ("f32", segments, length, k, "normal", "full");
            let found =
                self.lines.iter().find(|(line, _)| line.ours.name == USUAL && line.ours.case() == case);
            let (line, run) = found.ok_or(format!("no run has f32,{segments},{length},{k}"))?;
            shown.push(line);
            origins.insert(run.origin());
        }
        let origins = Vec::from_iter(origins).join("; ");
        let ratios: Vec<f64> = self.all().filter_map(Line::ratio).collect();
        let (count, mean, lost) = (ratios.len(), geometric_mean(&ratios), self.lost());
        let losses = lost.first().map_or("No peer is faster in any of them.".into(), |(row, who, factor)| {
            format!(
                "A peer is faster in {} of them, by a factor of at most {factor:.2} ({who}: {}).",
                lost.len(),
                row.label()
            )
        });
        Ok(format!(
            "{}\n({origins}.) Over all {count} measured cases, the fastest peer takes {mean:.2} times as long, in the geometric mean.\n{losses}\n",
            times(&shown)
        ))
    }

    fn runs(&self) -> String {
        let item = |(file, run): &(String, Run)| {
            let command = run.command.as_deref().unwrap_or_default();
            let peers = run.peers.as_ref().map(|peers| format!(" Peers: {peers}.")).unwrap_or_default();
            let read = run.read_ceiling().map(|speed| format!(" A plain read: {:.1} TB/s.", speed * 1e-6));
            let (origin, read) = (run.origin(), read.unwrap_or_default());
            format!("* [{file}](../benches/results/{file}): {origin}; {command}.{peers}{read}\n")
        };
        self.runs.iter().map(item).collect()
    }

    fn means(&self) -> String {
        let row = |name: &str, lines: Vec<&Line<'_>>| {
            let ratios: Vec<f64> = lines.into_iter().filter_map(Line::ratio).collect();
            let greatest = ratios.iter().copied().max_by(f64::total_cmp)?;
            let mean = geometric_mean(&ratios);
            Some(vec![name.into(), ratios.len().to_string(), format!("{mean:.2}"), format!("{greatest:.2}")])
        };
        let groups =
            GROUPS.iter().map(|name| row(&format!("[{name}](#{name})"), self.of_group(name).collect()));
        let rows = groups.chain([row("all", self.all().collect())]).flatten();
        markdown(&["table", "cases", "geometric mean", "greatest"], rows)
    }

    fn losses(&self) -> String {
        let lost = self.lost();
        let rows = lost
            .iter()
            .take(MOST_LOSSES)
            .map(|(row, who, factor)| vec![row.label(), (*who).into(), format!("{factor:.3}")]);
        let table = markdown(&["segments × keys, k", "fastest peer", "our time over its time"], rows);
        if lost.len() > MOST_LOSSES {
            format!("{table}\nThese are the worst of {}.\n", lost.len())
        } else {
            table
        }
    }

    fn alone(&self) -> impl Iterator<Item = &'a Run> {
        self.runs.iter().map(|(_, run)| run).filter(|run| !run.has_peers())
    }

    fn slowdowns(&self, what: &str, of: fn(&'a [Row]) -> Vec<Slowdown<'a>>) -> String {
        let rows =
            self.alone().flat_map(|run| of(&run.rows)).map(|Slowdown { name, mean, greatest, worst }| {
                vec![name.into(), format!("{mean:.2}"), format!("{greatest:.2}"), worst.shape()]
            });
        markdown(&[what, "geometric mean", "greatest", "at segments × keys, k"], rows)
    }

    fn first_calls(&self) -> String {
        let rows = self.alone().flat_map(|run| &run.rows).filter(|row| Name::parse(&row.name).is_none());
        let rows =
            rows.map(|row| vec![row.name.trim_start_matches("ours-").into(), rounded(row.microseconds)]);
        markdown(&["what", "microseconds"], rows)
    }
}
