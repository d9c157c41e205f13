//! The text of each table.

use crate::comparison::Line;
use crate::contract::Outputs;
use crate::options::Options;
use crate::ratios::geometric_mean;
use crate::results::{Name, Row, Run, USUAL, grouped, library, rounded};
use crate::sets::Set;
use crate::slowdown::Slowdown;
use std::collections::BTreeSet;

/// Our calls that write indices only: the plain one, that of SGLang and vLLM, and that of SGLang with a page table.
const INDICES: &str = "ours-index-nondet";
const INDEXER: &str = "ours-index-nondet+fill";
const PAGED: &str = "ours-index-nondet+pages+fill";

/// The peers that write keys, too, and those that do not.
const LIBRARIES: &[&str] = &["CUB", "FlashInfer", "RAFT", "torch"];
const SERVERS: &[&str] = &["DeepSelect", "GVR V2", "SGLang", "vLLM"];

/// The most rows of the table `losses`.
const MOST_LOSSES: usize = 20;

/// Segments, length and `k` of README's f32 rows: routing, sampling for one row and for many, sparse attention, long segments.
const HEADLINE: [(usize, usize, usize); 5] =
    [(65_536, 256, 8), (1, 131_072, 64), (256, 131_072, 64), (64, 131_072, 2048), (128, 1_048_576, 1024)];

/// Those of README's rows with a page table.
const HEADLINE_PAGED: [(usize, usize, usize); 2] = [(1, 131_072, 2048), (64, 131_072, 2048)];

/// The servers' kernels are not made for shorter rows, on which they would lose by so much that it hides all else in a mean.
const SHORTEST: usize = 1024;

/// From this length on a row counts as long. A call of shorter ones counts as few if it has at most [`FEW`] keys.
const LONG: usize = 1 << 19;
const FEW: usize = 1 << 20;

/// The tables of times.
const GROUPS: [&str; 8] =
    ["attention", "routing", "sampling", "others", "distributions", "lengths", "indexer", "jobs"];

/// The table in which a row has a line. Other calls that write indices only are further columns of such lines.
fn group(row: &Row) -> Option<&'static str> {
    Some(match row {
        _ if row.job().is_some() => "jobs",
        _ if row.name == INDEXER && row.is_in(Set::Indexer) => "indexer",
        _ if Name::parse(&row.name)?.outputs == Outputs::Index => return None,
        _ if row.lengths != "full" => "lengths",
        _ if row.distribution != "normal" => "distributions",
        _ if row.is_in(Set::Attention) => "attention",
        _ if row.is_in(Set::Routing) => "routing",
        _ if row.is_in(Set::Sampling) => "sampling",
        _ => "others",
    })
}

fn markdown(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut rows = rows.peekable();
    if rows.peek().is_none() {
        return "None was measured.\n".into();
    }
    let start = format!("| {} |\n|{}\n", head.join(" | "), " --- |".repeat(head.len()));
    rows.fold(start, |text, row| text + &format!("| {} |\n", row.join(" | ")))
}

/// The least time of these libraries in a line.
fn least(line: &Line<'_>, libraries: &[&str]) -> Option<f64> {
    let times = line.peers.iter().filter(|(who, _)| libraries.contains(&library(who)));
    times.map(|(_, time)| *time).min_by(f64::total_cmp)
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

    /// The table `headline`, `headline-paged`, `standing`, `runs`, `losses`, `options`, `slowdowns` or `first-calls`, or the times of
    /// `attention`, `routing`, `sampling`, `others`, `distributions`, `lengths`, `indexer` or `jobs`.
    ///
    /// # Errors
    ///
    /// If there is no such table, or a shape of the headline was not measured.
    pub fn table(&self, name: &str) -> Result<String, String> {
        match name {
            "headline" => self.headline(USUAL, &HEADLINE, &["full"]),
            "headline-paged" => self.headline(PAGED, &HEADLINE_PAGED, &["full-on-device", "mixed"]),
            "standing" => Ok(self.standing()),
            "runs" => Ok(self.runs()),
            "losses" => Ok(self.losses()),
            "options" => Ok(self.slowdowns("options", Slowdown::of_options)),
            "slowdowns" => Ok(self.slowdowns("distribution", Slowdown::of_distributions)),
            "first-calls" => Ok(self.first_calls()),
            _ if GROUPS.contains(&name) => {
                Ok(self.times(&self.all().filter(|line| group(line.ours) == Some(name)).collect::<Vec<_>>()))
            }
            _ => Err(format!("there is no table `{name}`")),
        }
    }

    fn all(&self) -> impl Iterator<Item = &Line<'a>> {
        self.lines.iter().map(|(line, _)| line)
    }

    /// Our time and that of each library that serves one of the lines. Then, where it was measured, the like call that only the servers have.
    fn times(&self, lines: &[&Line<'_>]) -> String {
        let peers: BTreeSet<&str> =
            lines.iter().flat_map(|line| line.peers.keys().map(|who| library(who))).collect();
        let (plain, variant, further) = if lines.iter().all(|line| line.ours.name == INDEXER) {
            (INDEXER, PAGED, ["cluster-topk, page table", "SGLang, page table"])
        } else {
            (USUAL, INDICES, ["cluster-topk, indices only", "SGLang or vLLM, indices only"])
        };
        let variant_of = |line: &Line<'_>| {
            let is_it =
                |other: &&Line<'_>| other.ours.name == variant && other.ours.case() == line.ours.case();
            self.all().find(is_it).filter(|_| line.ours.name == plain)
        };
        let mut head: Vec<&str> =
            ["segments × keys, k", library("ours")].into_iter().chain(peers.clone()).collect();
        if lines.iter().any(|line| variant_of(line).is_some()) {
            head.extend(further);
        }
        let row = |line: &&Line<'_>| {
            let (ours, variant) = (line.ours, variant_of(line));
            let times = [Some(ours.microseconds)]
                .into_iter()
                .chain(peers.iter().map(|peer| least(line, &[peer])))
                .chain([
                    variant.map(|line| line.ours.microseconds),
                    variant.and_then(|line| least(line, SERVERS)),
                ]);
            // The page says which call these tables show.
            let name = if [INDEXER, PAGED].contains(&&*ours.name) { USUAL } else { &ours.name };
            let label = Row { name: name.into(), ..ours.clone() }.label();
            [label]
                .into_iter()
                .chain(times.map(|time| time.map(rounded).unwrap_or_default()))
                .take(head.len())
                .collect()
        };
        markdown(&head, lines.iter().map(row))
    }

    fn headline(
        &self,
        name: &str,
        shapes: &[(usize, usize, usize)],
        lengths: &[&str],
    ) -> Result<String, String> {
        let (mut shown, mut origins) = (Vec::new(), BTreeSet::new());
        for &(segments, length, k) in shapes {
            for &lengths in lengths {
                let case = ("f32", segments, length, k, "normal", lengths);
                let found =
                    self.lines.iter().find(|(line, _)| line.ours.name == name && line.ours.case() == case);
                let (line, run) = found.ok_or(format!("no run has f32,{segments},{length},{k}"))?;
                shown.push(line);
                origins.insert(run.origin());
            }
        }
        Ok(format!("{}\n({}.)\n", self.times(&shown), Vec::from_iter(origins).join("; ")))
    }

    /// Who is faster in each kind of call, in the geometric mean, and what options cost.
    fn standing(&self) -> String {
        let item = |calls: &str, rivals: &[&str], counts: &dyn Fn(&Row) -> bool| {
            let ratio = |line: &Line<'_>| Some(least(line, rivals)? / line.ours.microseconds);
            let ratios: Vec<f64> = self.all().filter(|line| counts(line.ours)).filter_map(ratio).collect();
            let (mean, lost) = (geometric_mean(&ratios), ratios.iter().filter(|ratio| **ratio < 1.0).count());
            let verdict = match mean {
                ..0.95 => "behind",
                1.05.. => "ahead",
                _ => "level",
            };
            let (rivals, cases) = (rivals.join(", "), ratios.len());
            (cases > 0).then(|| {
                vec![calls.into(), rivals, format!("**{verdict}**: {mean:.2}"), format!("{lost} of {cases}")]
            })
        };
        let is_served = |row: &Row| [INDICES, INDEXER].contains(&&*row.name) && row.length >= SHORTEST;
        let is_full = |row: &Row| is_served(row) && row.lengths == "full";
        let is_short = |row: &Row| is_full(row) && row.length < LONG;
        let (long, few) = (grouped(LONG), grouped(FEW));
        let rows = [
            item("keys and indices", LIBRARIES, &|row| row.name == USUAL),
            item(&format!("indices of long rows, from {long} keys on"), SERVERS, &|row| {
                is_full(row) && !is_short(row)
            }),
            item("indices of many shorter rows", SERVERS, &|row| {
                is_short(row) && row.segments * row.length > FEW
            }),
            item(&format!("indices of few shorter rows, up to {few} keys in all"), SERVERS, &|row| {
                is_short(row) && row.segments * row.length <= FEW
            }),
            item("indices, full lengths on the device", SERVERS, &|row| {
                is_served(row) && row.lengths == "full-on-device"
            }),
            item("indices, mixed lengths on the device", SERVERS, &|row| {
                is_served(row) && row.lengths == "mixed"
            }),
            item("indices, short lengths on the device", SERVERS, &|row| {
                is_served(row) && row.lengths == "short"
            }),
            item("indices, lengths on the device and a page table", &["SGLang"], &|row| row.name == PAGED),
        ];
        let head = [
            "call",
            "beside the fastest of",
            "its time over ours, geometric mean",
            "cases in which it is faster",
        ];
        markdown(&head, rows.into_iter().flatten()) + &self.cost_of_options().unwrap_or_default()
    }

    fn cost_of_options(&self) -> Option<String> {
        let slowdowns = self.alone().flat_map(|run| Slowdown::of_options(&run.rows));
        let (all, single): (Vec<_>, Vec<_>) = slowdowns.partition(|one| one.name.parse() == Ok(Options::ALL));
        let means = || single.iter().map(|one| one.mean);
        Some(format!(
            "\nWith one option a call takes {:.1} to {:.1} times as long as the plain call in the geometric mean, and at most {:.1} times. With all it takes {:.1} times as long.\n",
            means().min_by(f64::total_cmp)?,
            means().max_by(f64::total_cmp)?,
            single.iter().map(|one| one.greatest).max_by(f64::total_cmp)?,
            all.first()?.mean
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

    /// The lines in which a peer is faster, the worst first.
    fn losses(&self) -> String {
        let lost = self.all().filter_map(|line| {
            let (who, ratio) = line.fastest()?;
            (ratio < 1.0).then(|| (line.ours, library(who), ratio.recip()))
        });
        let mut lost: Vec<_> = lost.collect();
        lost.sort_by(|a, b| b.2.total_cmp(&a.2));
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
        let rows = self
            .alone()
            .flat_map(|run| &run.rows)
            .filter(|row| Name::parse(&row.name).is_none() && row.job().is_none());
        let rows =
            rows.map(|row| vec![row.name.trim_start_matches("ours-").into(), rounded(row.microseconds)]);
        markdown(&["what", "microseconds"], rows)
    }
}
