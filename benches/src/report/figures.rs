//! Generates the documentation's tables of GPU times.
//!
//! Each figure comes from a single *part* of a run, that is, from one file in `benches/results`. A baseline
//! library's time was therefore always measured within minutes of ours.

use super::origins::{Origins, marked, peer_of_run, torch_of};
use super::python::AgainstTorch;
use super::slowdown::Slowdown;
use super::standing::{self, KINDS, Standing, WAIVED_FOR_SERVERS};
use super::{Line, Ratio, Summary, Table};
use crate::options::Options;
use crate::results::{ASCENDING, INDICES, PAGED, PREFILL, Row, Run, SERVERS, USUAL, library, rounded};
use std::collections::{BTreeMap, BTreeSet};

/// Segments, length and `k`.
type Shapes = &'static [(usize, usize, usize)];

/// Those of the table `times`: routing, sampling, sparse attention and long segments.
const TIMES: Shapes =
    &[(65_536, 256, 8), (64, 1024, 512), (1, 151_936, 20), (64, 131_072, 2048), (1, 16_777_216, 1024)];
const INDEXER_TIMES: Shapes = &[(1, 131_072, 2048), (64, 131_072, 2048)];
const PREFILL_TIMES: Shapes = &[(8192, 2048, 512), (8192, 8192, 2048), (1024, 131_072, 2048)];
const JOB_TIMES: Shapes = &[(1, 256, 8), (65_536, 256, 8), (32, 151_936, 50), (32, 151_936, 151_936)];

/// A time as a cell, which is empty if there is none.
fn cell(row: Option<&Row>) -> String {
    row.map(|row| rounded(row.microseconds)).unwrap_or_default()
}

/// The part of a run that a file of `benches/results` holds: `peers` for `h200-peers.csv`.
fn part_of(file: &str) -> &str {
    file.trim_start_matches("h200-").trim_end_matches(".csv")
}

/// A table of times: ours and those of each library that has the call.
struct Times<'a> {
    /// The calls, and the shapes of those that are shown for normal f32 keys.
    counts: fn(&Row) -> bool,
    shapes: Shapes,
    /// Our options that the peers need not have.
    waived: Options,
    /// The name of a like call, and its words. It gets a column, and so does the best server that has it.
    like_call: Option<(&'a str, &'a str)>,
}

impl Times<'_> {
    const fn of(counts: fn(&Row) -> bool, shapes: Shapes) -> Self {
        Self { counts, shapes, waived: Options::NONE, like_call: None }
    }

    fn shows(&self, row: &Row) -> bool {
        let is_plain = row.dtype == "f32" && row.distribution == "normal";
        (self.counts)(row) && is_plain && self.shapes.contains(&(row.segments, row.length, row.k))
    }

    /// An empty text if the part has no `run`.
    fn markdown(&self, run: Option<&Run>) -> String {
        let Some(run) = run else { return String::new() };
        let all = Line::beside_peers_without(&run.rows, self.waived);
        let mut lines = Vec::from_iter(all.iter().filter(|line| self.shows(line.ours)));
        lines.sort_by_key(|line| (&line.ours.lengths, line.ours.length, line.ours.k, line.ours.segments));
        let like = |line: &Line<'_>| {
            let (name, _) = self.like_call?;
            all.iter().find(|like| like.ours.name == name && like.ours.case() == line.ours.case())
        };
        let best_server = |line: &Line<'_>| Some(like(line)?.fastest_of(SERVERS)?.other);
        let has_servers = lines.iter().any(|line| best_server(line).is_some());
        let libraries: BTreeSet<&str> = lines.iter().flat_map(|line| line.peers()).map(library).collect();

        let mut like_heads = Vec::new();
        if let Some((_, words)) = self.like_call {
            like_heads.push(format!("ours, {words}"));
            like_heads.extend(has_servers.then(|| format!("best server, {words}")));
        }
        let peers = Vec::from_iter(libraries.iter().map(|library| peer_of_run(library, run)));
        let mut head = vec!["rows × keys, k", "ours"];
        head.extend(peers.iter().chain(&like_heads).map(String::as_str));

        let mut table = Table::new(&head);
        for line in lines {
            let mut row = vec![line.ours.case_in_words(), cell(Some(line.ours))];
            for library in &libraries {
                row.push(cell(line.fastest_of(&[library]).map(|pair| pair.other)));
            }
            if self.like_call.is_some() {
                row.push(cell(like(line).map(|like| like.ours)));
            }
            if has_servers {
                row.push(cell(best_server(line)));
            }
            table.push(row);
        }
        Origins::from_runs([run]).append_to(&table.markdown())
    }
}

/// All measurements from which the tables are generated.
#[derive(Debug)]
pub struct Figures<'a> {
    runs: &'a [(String, Run)],
    python: Option<&'a AgainstTorch>,
}

impl<'a> Figures<'a> {
    /// Takes the runs in `benches/results`, each with the name of its file.
    ///
    /// # Errors
    ///
    /// Fails if a run does not name its machine, commit and command, or has timed torch without naming its
    /// version.
    pub fn new(runs: &'a [(String, Run)]) -> Result<Self, String> {
        for (file, run) in runs {
            let fields = [("machine", &run.machine), ("commit", &run.commit), ("command", &run.command)];
            if let Some((field, _)) = fields.iter().find(|(_, value)| value.is_none()) {
                return Err(format!("{file} needs a line `# {field}: …`"));
            }
            if run.rows.iter().any(|row| row.who() == Some("torch")) && torch_of(run).is_none() {
                return Err(format!("{file} needs the version of torch in its line `# peers: …`"));
            }
        }
        Ok(Self { runs, python: None })
    }

    /// Adds the times from Python, which become the first row of README's table.
    #[must_use]
    pub const fn with_python(self, python: &'a AgainstTorch) -> Self {
        Self { python: Some(python), ..self }
    }

    /// Returns the Markdown of the table `standing`, `headlines`, `times`, `indexer`, `prefill`, `jobs`,
    /// `slowdowns`, `first-calls` or `runs`. The result is empty if the table has no rows.
    ///
    /// # Errors
    ///
    /// Fails if there is no table named `name`.
    pub fn table(&self, name: &str) -> Result<String, String> {
        Ok(match name {
            "standing" => standing::summary(&self.standings()),
            "headlines" => standing::headlines(self.python, &self.standings()),
            "times" => {
                let times = Times::of(|row| row.name == USUAL, TIMES);
                Times { like_call: Some((INDICES, "indices only")), ..times }.markdown(self.run("peers"))
            }
            "indexer" => {
                let ascending = format!("{PAGED}{ASCENDING}");
                let times = Times::of(|row| row.name == PAGED, INDEXER_TIMES);
                Times { like_call: Some((&ascending, "ascending")), ..times }.markdown(self.run("indexer"))
            }
            "prefill" => {
                let is_shown = |row: &Row| row.name == PREFILL && row.lengths == "causal";
                let times = Times::of(is_shown, PREFILL_TIMES);
                Times { waived: WAIVED_FOR_SERVERS, ..times }.markdown(self.run("prefill"))
            }
            "jobs" => Times::of(|row| row.job().is_some(), JOB_TIMES).markdown(self.run("jobs")),
            "slowdowns" => self.slowdowns(),
            "first-calls" => self.first_calls().unwrap_or_default(),
            "runs" => self.runs(),
            _ => return Err(format!("there is no table `{name}`")),
        })
    }

    /// That of a part, if it has run.
    fn run(&self, part: &str) -> Option<&'a Run> {
        self.runs.iter().find(|(file, _)| part_of(file) == part).map(|(_, run)| run)
    }

    fn standings(&self) -> Vec<Standing<'a>> {
        KINDS.iter().filter_map(|&kind| Standing::new(kind, self.run(kind.part)?)).collect()
    }

    /// The files of each machine and commit, the versions of the peers, and how fast the memory is.
    fn runs(&self) -> String {
        let mut links: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (file, run) in self.runs {
            let link = format!("[{}](../benches/results/{file})", part_of(file));
            links.entry(run.origin()).or_default().push(link);
        }
        let mut table = Table::new(&["run", "files"]);
        for (origin, links) in links {
            table.push(vec![origin, links.join(", ")]);
        }
        let mut text = format!("{}\n", table.markdown());
        let runs = || self.runs.iter().map(|(_, run)| run);
        let versions = runs().filter_map(|run| run.peers.as_deref()).flat_map(|peers| peers.split(", "));
        text += &format!("* Versions: {}.\n", Vec::from_iter(BTreeSet::from_iter(versions)).join(", "));
        if let Some(speed) = runs().find_map(Run::read_ceiling) {
            text += &format!("* Memory bandwidth of a plain read: {:.1} TB/s.\n", speed * 1e-6);
        }
        text
    }

    /// What single options cost, and other keys than normal ones.
    fn slowdowns(&self) -> String {
        let mut table = Table::new(&["call", "relative speed: range of the geometric means", "worst case"]);
        let mut shown = Vec::new();
        for (call, what, part) in [
            ("keys and indices", "options", "options"),
            ("keys and indices", "distributions", "slowdowns"),
            ("indexer", "distributions", "indexer-distributions"),
        ] {
            let Some(run) = self.run(part) else { continue };
            let all = if what == "options" {
                let mut options = Slowdown::for_options(&run.rows);
                options.retain(|one| one.name.parse() != Ok(Options::ALL));
                options
            } else {
                Slowdown::for_distributions(&run.rows)
            };
            let means =
                Summary::new(all.iter().map(|one| Ratio { value: one.ratios.mean(), subject: one.name }));
            let (Some(means), Some(Slowdown { name, ratios })) = (means, Slowdown::worst(all)) else {
                continue;
            };
            let Ratio { value, subject: worst } = ratios.min();
            table.push(vec![
                marked(&format!("{call}, {} {what}", means.count()), run.is_cut_short),
                format!("{:.2} to {:.2}", means.min().value, means.max().value),
                format!("{value:.2}: `{name}`, {}", worst.ours.shape()),
            ]);
            shown.push(run);
        }
        Origins::from_runs(shown).append_to(&table.markdown())
    }

    /// What loading a kernel takes, and what a call costs the host.
    fn first_calls(&self) -> Option<String> {
        let run = self.run("first-calls")?;
        let loads = run.rows.iter().filter(|row| row.name.starts_with("ours-load-"));
        let milliseconds =
            Summary::new(loads.map(|row| Ratio { value: row.microseconds * 1e-3, subject: () }))?;
        let host = run.rows.iter().find(|row| row.name == "ours-host-cost")?;
        let text = format!(
            "A call from Rust takes {} µs of host time. Without the driver's cache, loading one of {} \
             kernels took {:.1} to {:.1} ms.\n",
            rounded(host.microseconds),
            milliseconds.count(),
            milliseconds.min().value,
            milliseconds.max().value,
        );
        Some(Origins::from_runs([run]).append_to(&text))
    }
}
