//! Runs this benchmark and the programs of the baseline libraries one after another, and compares their
//! times.

use super::Arguments;
use cluster_topk_benches::contract::Contract;
use cluster_topk_benches::options::Extra;
use cluster_topk_benches::programs::{self, Measured, Program};
use cluster_topk_benches::report::comparison::Comparison;
use cluster_topk_benches::results;
use cluster_topk_benches::shape::Shape;
use std::error::Error;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Runs the programs, writes the CSV file, and prints the table.
pub(crate) fn run(arguments: &Arguments) -> Result<(), Box<dyn Error>> {
    if arguments.device != 0 && arguments.peers.is_some() {
        return Err(
            "the peers run on the first GPU: choose another for all programs by CUDA_VISIBLE_DEVICES".into(),
        );
    }
    // A process of its own gives its memory back before the next one starts.
    let mut ours = Command::new(std::env::current_exe()?);
    ours.args(std::env::args_os().skip(1)).arg("--alone");
    let mut programs = vec![Program { name: "ours".into(), command: Ok(ours) }];
    let mut contracts = peer_contracts(&arguments.contract);
    // The rival of the ascending order is FlashInfer's deterministic mode.
    let has_ascending = arguments.options().iter().any(|options| options.has(Extra::ByIndex));
    if has_ascending && !contracts.contains(&"det") {
        contracts.push("det");
    }
    let texts = |shapes: Vec<Shape>| shapes.into_iter().map(|shape| shape.to_string());
    let mut words = Vec::from_iter(texts(arguments.shapes()).filter(|_| arguments.job.is_empty()));
    for &job in &arguments.job {
        words.extend(["--job".into(), job.name()].into_iter().chain(texts(arguments.shapes_of(job))));
    }
    words.extend(arguments.dependent_launches.then(|| "--dependent-launches".into()));
    let mut add = |option: &str, value: &str| words.extend([option.into(), value.into()]);
    arguments.distributions()?.iter().for_each(|distribution| add("--distribution", distribution.name()));
    if arguments.job.is_empty() {
        arguments.lengths.iter().for_each(|lengths| add("--lengths", lengths.name()));
        arguments.options().iter().for_each(|options| add("--options", &options.to_string()));
        contracts.iter().for_each(|contract| add("--contract", contract));
    }
    if let Some(peers) = arguments.peers.as_ref().filter(|_| !contracts.is_empty()) {
        programs.extend(programs::in_folder(peers, &words).unwrap_or_else(|error| {
            let why = format!("{}: {error}; `cargo xtask gather --peers` builds them", peers.display());
            vec![Program { name: "peers".into(), command: Err(why) }]
        }));
    }

    let csv = arguments.csv.as_deref().unwrap_or(Path::new("comparison.csv"));
    let head = origin();
    let save = |measured: &Measured, has_ended: bool| -> Result<(), Box<dyn Error>> {
        let versions = Vec::from_iter(measured.versions.iter().cloned()).join(", ");
        let mut text = format!("{head}\n# peers: {versions}\n").into_bytes();
        measured.failures.iter().try_for_each(|why| writeln!(text, "{} {why}", results::CUT_SHORT))?;
        if !has_ended {
            writeln!(text, "{} gpu-bench ended early", results::CUT_SHORT)?;
        }
        results::write(&measured.rows, &mut text)?;
        fs::write(csv, text)?;
        Ok(arguments.log.iter().try_for_each(|log| fs::write(log, &measured.log))?)
    };
    // An error shows before the first program, and after the last.
    save(&Measured::default(), false)?;
    let measured = programs::measure(programs, Duration::from_secs(arguments.time_limit), |so_far| {
        drop(save(so_far, false))
    });
    println!("{}", Comparison(&measured));
    save(&measured, true)?;
    println!("All {} rows are in {}.", measured.rows.len(), csv.display());
    Ok(())
}

/// The GPU and its driver, as `nvidia-smi` calls them.
fn machine() -> String {
    let query = ["--query-gpu=name,driver_version", "--format=csv,noheader"];
    let answer =
        Command::new("nvidia-smi").args(query).output().ok().filter(|answer| answer.status.success());
    let text = answer.map(|answer| String::from_utf8_lossy_owned(answer.stdout)).unwrap_or_default();
    // A line for each GPU.
    text.lines().next().map_or("a GPU".into(), |gpu| gpu.replace(", ", ", driver "))
}

/// Returns the header comments of a results file, which name the machine, the commit and the command.
/// `results::Run` reads them.
pub(crate) fn origin() -> String {
    // `cargo xtask gather` writes this file.
    let commit =
        std::env::current_exe().and_then(|program| fs::read_to_string(program.with_file_name("commit.txt")));
    let command = Vec::from_iter(std::env::args().skip(1)).join(" ");
    format!(
        "# machine: {}\n# commit: {}\n# command: `./gpu-bench {command}`",
        machine(),
        commit.unwrap_or_default().trim()
    )
}

/// For each of our contracts the weakest that serves it, of those that the peers' programs know.
fn peer_contracts(ours: &[Contract]) -> Vec<&'static str> {
    const KNOWN: [&str; 5] = ["nondet", "det", "smaller", "nondet-sorted", "smaller-stable"];
    let serves = |name: &str, ours: Contract| name.parse().is_ok_and(|known: Contract| known.includes(ours));
    let mut wanted: Vec<_> =
        ours.iter().filter_map(|&ours| KNOWN.into_iter().find(|name| serves(name, ours))).collect();
    wanted.sort_unstable();
    wanted.dedup();
    wanted
}
