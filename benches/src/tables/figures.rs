//! The text of each table.

use crate::comparison::Line;
use crate::options::Options;
use crate::ratios::geometric_mean;
use crate::results::{Name, Row, Run, USUAL, library, rounded};
use crate::slowdown::Slowdown;
use std::collections::BTreeSet;

/// The name of our call that does what the indexers of SGLang and vLLM do.
pub const INDEXER: &str = "ours-index-nondet+fill";
/// Our other calls that write indices only: the plain one, and that of SGLang with a page table.
const INDICES: &str = "ours-index-nondet";
const PAGED: &str = "ours-index-nondet+pages+fill";

/// The peers that write keys, too, and those that do not.
const LIBRARIES: &[&str] = &["CUB", "FlashInfer", "RAFT", "torch"];
const SERVERS: &[&str] = &["DeepSelect", "SGLang", "vLLM"];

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

fn markdown(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut rows = rows.peekable();
    if rows.peek().is_none() {
        return String::new();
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
            // A run without peers is for the tables `slowdowns` and `first-calls`.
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

    /// The table `standing`, `losses`, `times`, `indexer`, `jobs`, `slowdowns`, `first-calls` or `runs`. A
    /// table without rows is an empty text.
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
    fn times(&self, shows: impl Fn(&Row) -> bool, variant: Option<(&str, &str)>) -> String {
        let lines = Vec::from_iter(self.all().filter(|line| shows(line.ours)));
        let peers: BTreeSet<&str> =
            lines.iter().flat_map(|line| line.peers.keys().map(|who| library(who))).collect();
        let further = variant.map(|(_, words)| [format!("ours, {words}"), format!("best server, {words}")]);
        let further = further.iter().flatten().map(String::as_str);
        let head = Vec::from_iter([SHAPE, "ours"].into_iter().chain(peers.clone()).chain(further));
        let row = |line: &&Line<'_>| {
            let further = variant.map(|(name, _)| {
                let like =
                    self.all().find(|like| like.ours.name == name && like.ours.case() == line.ours.case());
                [like.map(|like| like.ours.microseconds), like.and_then(|like| least(like, SERVERS))]
            });
            let theirs = peers.iter().map(|peer| least(line, &[peer]));
            let times = [Some(line.ours.microseconds)].into_iter().chain(theirs);
            let times = times.chain(further.into_iter().flatten());
            [label(line.ours)]
                .into_iter()
                .chain(times.map(|time| time.map(rounded).unwrap_or_default()))
                .collect()
        };
        markdown(&head, lines.iter().map(row))
    }

    /// The lines of a kind of call that one of its rivals serves, each with the time of the fastest over
    /// ours.
    fn ratios(&self, (_, rivals, counts): Kind) -> Vec<(&Line<'a>, f64)> {
        let lines = self.all().filter(|line| counts(line.ours));
        lines.filter_map(|line| Some((line, least(line, rivals)? / line.ours.microseconds))).collect()
    }

    /// Who is faster in each kind of call, in the geometric mean. It names only the rivals that were timed.
    fn standing(&self) -> String {
        let row = |kind @ (call, rivals, _): Kind| {
            let (lines, ratios): (Vec<_>, Vec<_>) = self.ratios(kind).into_iter().unzip();
            let (mean, lost) = (geometric_mean(&ratios), ratios.iter().filter(|ratio| **ratio < 1.0).count());
            let verdict = match mean {
                ..0.95 => "behind",
                1.05.. => "ahead",
                _ => "level",
            };
            let is_timed = |rival: &&str| lines.iter().any(|line| least(line, &[rival]).is_some());
            let (rivals, cases) =
                (Vec::from_iter(rivals.iter().copied().filter(is_timed)).join(", "), lines.len());
            (cases > 0).then(|| {
                vec![call.into(), rivals, format!("**{verdict}**: {mean:.2}"), format!("{lost} of {cases}")]
            })
        };
        let head =
            ["call", "compared with the fastest of", "its time ÷ ours, geometric mean", "cases that we lose"];
        let origins = BTreeSet::from_iter(self.lines.iter().map(|(_, run)| run.origin()));
        format!(
            "{}\n({}.)\n",
            markdown(&head, KINDS.into_iter().filter_map(row)),
            Vec::from_iter(origins).join("; ")
        )
    }

    /// The worst case of each kind of call, if a rival is faster in it.
    fn losses(&self) -> String {
        let row = |kind @ (call, rivals, _): Kind| {
            let (line, ratio) = self.ratios(kind).into_iter().min_by(|a, b| a.1.total_cmp(&b.1))?;
            let rival = rivals.iter().find(|rival| least(line, &[rival]) == least(line, rivals))?;
            (ratio < 1.0).then(|| {
                vec![call.into(), label(line.ours), (*rival).into(), format!("{:.2}", ratio.recip())]
            })
        };
        markdown(&["call", SHAPE, "peer", "our time ÷ its time"], KINDS.into_iter().filter_map(row))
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
        let row = |what: &str, of: fn(&'a [Row]) -> Vec<Slowdown<'a>>| {
            let all = self.alone().flat_map(|run| of(&run.rows));
            let single = Vec::from_iter(all.filter(|one| one.name.parse() != Ok(Options::ALL)));
            let means = || single.iter().map(|one| one.mean);
            let (least, most) = (means().min_by(f64::total_cmp)?, means().max_by(f64::total_cmp)?);
            let Slowdown { name, greatest, worst, .. } =
                single.iter().max_by(|a, b| a.greatest.total_cmp(&b.greatest))?;
            Some(vec![
                format!("one of {} {what}", single.len()),
                format!("{least:.2} to {most:.2}"),
                format!("{greatest:.2}: `{name}`, {}", worst.shape()),
            ])
        };
        let rows = [row("options", Slowdown::of_options), row("distributions", Slowdown::of_distributions)];
        markdown(&["with", "range of the geometric means", "worst case"], rows.into_iter().flatten())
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
