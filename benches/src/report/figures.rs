//! The text of each table of the documentation.

use super::slowdown::Slowdown;
use super::{Line, Pair, Ratio, Summary, Table, serving};
use crate::options::Options;
use crate::results::{INDEXER, INDICES, LIBRARIES, PAGED, Row, Run, SERVERS, USUAL, library, rounded};
use std::collections::BTreeSet;

/// The head of a column of shapes.
const SHAPE: &str = "segments × keys, k";

/// Segments, length and `k` of the table `times`: routing, sampling, sparse attention and long segments.
const TIMES: &[(usize, usize, usize)] = &[
    (4096, 128, 8),
    (65_536, 256, 8),
    (1, 151_936, 20),
    (256, 151_936, 20),
    (64, 1024, 512),
    (64, 8192, 2048),
    (1, 131_072, 2048),
    (64, 131_072, 2048),
    (1, 1_048_576, 100_000),
    (128, 1_048_576, 1024),
    (1, 16_777_216, 1024),
];

/// Those of the table `indexer`.
const INDEXER_TIMES: &[(usize, usize, usize)] =
    &[(1, 4096, 512), (1, 131_072, 2048), (64, 131_072, 2048), (64, 1_048_576, 2048)];

/// The servers' kernels are not made for shorter rows, on which they would lose by so much that it hides all
/// else in a mean.
const SHORTEST: usize = 1024;

/// From this length on a row counts as long. A call of shorter ones counts as few if it has at most [`FEW`]
/// keys.
const LONG: usize = 1 << 19;
const FEW: usize = 1 << 20;

/// A kind of call in words, the libraries that it stands beside, and which of our rows are of it.
type Kind = (&'static str, &'static [&'static str], fn(&Row) -> bool);

const KINDS: [Kind; 9] = [
    ("keys and indices", LIBRARIES, |row| row.name == USUAL),
    ("indices of long rows", SERVERS, |row| is_served(row, "full") && row.length >= LONG),
    ("indices of many shorter rows", SERVERS, |row| is_shorter(row) && row.segments * row.length > FEW),
    ("indices of few shorter rows", SERVERS, |row| is_shorter(row) && row.segments * row.length <= FEW),
    ("indexer, full lengths", SERVERS, |row| is_served(row, "full-on-device")),
    ("indexer, mixed lengths", SERVERS, |row| is_served(row, "mixed")),
    ("indexer, short lengths", SERVERS, |row| is_served(row, "short")),
    ("indexer with a page table", SERVERS, |row| row.name == PAGED),
    // Its authors do not offer it for this GPU, so no server runs it there.
    ("indexer, all cases above", &["GVR V2"], |row| [INDEXER, PAGED].contains(&&*row.name)),
];

fn is_served(row: &Row, lengths: &str) -> bool {
    [INDICES, INDEXER].contains(&&*row.name) && row.length >= SHORTEST && row.lengths == lengths
}

fn is_shorter(row: &Row) -> bool {
    is_served(row, "full") && row.length < LONG
}

/// The shape, and in plain words what is unusual about the row.
fn label(row: &Row) -> String {
    let keys = (row.distribution != "normal").then(|| format!("{} keys", row.distribution));
    let lengths =
        (row.lengths != "full").then(|| format!("{} lengths", row.lengths.trim_end_matches("-on-device")));
    let job = row.job().map(|(_, job)| job.to_owned());
    [keys, lengths, job].into_iter().flatten().fold(row.shape(), |label, words| label + ", " + &words)
}

/// A time as a cell, which is empty if there is none.
fn cell(row: Option<&Row>) -> String {
    row.map(|row| rounded(row.microseconds)).unwrap_or_default()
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
            // A run without peers is for the tables `serving`, `slowdowns` and `first-calls`.
            let all = Line::beside_peers(&run.rows).into_iter().filter(|_| run.has_peers());
            let new = all.filter(|line| seen.insert((&line.ours.name, line.ours.case())));
            lines.extend(new.map(|line| (line, run)));
        }
        lines.sort_by_key(|(Line { ours, .. }, _)| {
            let Row { dtype, lengths, length, segments, k, .. } = *ours;
            (lengths, dtype != "f32", dtype, *length, *segments, *k)
        });
        Ok(Self { runs, lines })
    }

    /// The table `standing`, `losses`, `times`, `indexer`, `serving`, `jobs`, `slowdowns`, `first-calls` or
    /// `runs`. A table without rows is an empty text.
    ///
    /// # Errors
    ///
    /// If there is no such table.
    pub fn table(&self, name: &str) -> Result<String, String> {
        let is_of = |row: &Row, name: &str, shapes: &[(usize, usize, usize)]| {
            let is_plain = row.dtype == "f32" && row.distribution == "normal";
            row.name == name && is_plain && shapes.contains(&(row.segments, row.length, row.k))
        };
        Ok(match name {
            "standing" => self.standing(),
            "losses" => self.losses(),
            "times" => self.times(
                |row| is_of(row, USUAL, TIMES) && row.lengths == "full",
                Some((INDICES, "indices only")),
            ),
            "indexer" => self.times(|row| is_of(row, INDEXER, INDEXER_TIMES), Some((PAGED, "page table"))),
            "serving" => serving::table(self.runs.iter().map(|(_, run)| run)),
            "jobs" => self.times(|row| row.job().is_some(), None),
            "slowdowns" => self.slowdowns(),
            "first-calls" => self.first_calls(),
            "runs" => self.runs(),
            _ => return Err(format!("there is no table `{name}`")),
        })
    }

    fn all(&self) -> impl Iterator<Item = &Line<'a>> {
        self.lines.iter().map(|(line, _)| line)
    }

    /// Our time and that of each library that serves one of the lines. Then a like call that only the servers
    /// have: its name, and its words.
    fn times(&self, shows: impl Fn(&Row) -> bool, like_call: Option<(&str, &str)>) -> String {
        let lines = Vec::from_iter(self.all().filter(|line| shows(line.ours)));
        let libraries: BTreeSet<&str> = lines.iter().flat_map(|line| line.peers()).map(library).collect();
        let like_heads =
            like_call.map(|(_, words)| [format!("ours, {words}"), format!("best server, {words}")]);
        let mut head = vec![SHAPE, "ours"];
        head.extend(&libraries);
        head.extend(like_heads.iter().flatten().map(String::as_str));

        let mut table = Table::new(&head);
        for line in lines {
            let mut row = vec![label(line.ours), cell(Some(line.ours))];
            for library in &libraries {
                row.push(cell(line.fastest_of(&[library]).map(|pair| pair.other)));
            }
            if let Some((name, _)) = like_call {
                let like =
                    self.all().find(|like| like.ours.name == name && like.ours.case() == line.ours.case());
                row.push(cell(like.map(|like| like.ours)));
                row.push(cell(like.and_then(|like| like.fastest_of(SERVERS)).map(|pair| pair.other)));
            }
            table.push(row);
        }
        table.markdown()
    }

    /// The time of the fastest rival over ours, in the lines of a kind of call that one of them serves.
    fn speedups(&self, (_, rivals, counts): Kind) -> Option<Summary<Pair<'a>>> {
        let lines = self.all().filter(|line| counts(line.ours));
        Summary::of(lines.filter_map(|line| line.fastest_of(rivals)).map(Pair::speedup))
    }

    /// Who is faster in each kind of call, in the geometric mean. It names only the rivals that were timed.
    fn standing(&self) -> String {
        let mut table = Table::new(&[
            "call",
            "compared with the fastest of",
            "its time ÷ ours, geometric mean",
            "cases that we lose",
        ]);
        for kind @ (call, rivals, counts) in KINDS {
            let Some(ratios) = self.speedups(kind) else { continue };
            let is_timed = |rival: &&str| {
                self.all().any(|line| counts(line.ours) && line.fastest_of(&[rival]).is_some())
            };
            let mean = ratios.mean();
            let verdict = match mean {
                ..0.95 => "behind",
                1.05.. => "ahead",
                _ => "level",
            };
            table.push(vec![
                call.into(),
                Vec::from_iter(rivals.iter().copied().filter(is_timed)).join(", "),
                format!("**{verdict}**: {mean:.2}"),
                format!("{} of {}", ratios.below(1.0).count(), ratios.count()),
            ]);
        }
        let origins = BTreeSet::from_iter(self.lines.iter().map(|(_, run)| run.origin()));
        format!("{}\n({}.)\n", table.markdown(), Vec::from_iter(origins).join("; "))
    }

    /// The worst case of each kind of call, if a rival is faster in it.
    fn losses(&self) -> String {
        let mut table = Table::new(&["call", SHAPE, "peer", "our time ÷ its time"]);
        for kind @ (call, ..) in KINDS {
            let Some(ratios) = self.speedups(kind) else { continue };
            let Ratio { value, of: worst } = *ratios.least();
            if value < 1.0 {
                table.push(vec![
                    call.into(),
                    label(worst.ours),
                    worst.library().into(),
                    format!("{:.2}", value.recip()),
                ]);
            }
        }
        table.markdown()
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

    fn alone(&self) -> impl Iterator<Item = &'a Run> {
        self.runs.iter().map(|(_, run)| run).filter(|run| !run.has_peers())
    }

    /// What single options cost, and other keys than normal ones.
    fn slowdowns(&self) -> String {
        let options = self.alone().flat_map(|run| Slowdown::of_options(&run.rows));
        let single_options = Vec::from_iter(options.filter(|one| one.name.parse() != Ok(Options::ALL)));
        let distributions =
            Vec::from_iter(self.alone().flat_map(|run| Slowdown::of_distributions(&run.rows)));

        let mut table = Table::new(&["with", "range of the geometric means", "worst case"]);
        for (what, all) in [("options", single_options), ("distributions", distributions)] {
            let means = Summary::of(all.iter().map(|one| Ratio { value: one.ratios.mean(), of: one.name }));
            let (Some(means), Some(Slowdown { name, ratios })) = (means, Slowdown::worst(all)) else {
                continue;
            };
            let Ratio { value, of: worst } = ratios.greatest();
            table.push(vec![
                format!("one of {} {what}", means.count()),
                format!("{:.2} to {:.2}", means.least().value, means.greatest().value),
                format!("{value:.2}: `{name}`, {}", worst.ours.shape()),
            ]);
        }
        table.markdown()
    }

    /// The rows that time neither a call nor a job.
    fn first_calls(&self) -> String {
        let mut table = Table::new(&["what", "microseconds"]);
        for row in self.alone().flat_map(|run| &run.rows).filter(|row| row.who().is_none()) {
            table.push(vec![row.name.trim_start_matches("ours-").into(), rounded(row.microseconds)]);
        }
        table.markdown()
    }
}
