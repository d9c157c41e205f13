//! This program and those of other libraries, one after the other.

use super::Arguments;
use cluster_topk_benches::comparison::{self, Program, Table};
use cluster_topk_benches::contract::Contract;
use cluster_topk_benches::results;
use std::error::Error;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Runs the programs, writes the CSV file, and prints the table.
pub(crate) fn run(arguments: &Arguments, peers: &Path) -> Result<(), Box<dyn Error>> {
    if arguments.device != 0 {
        return Err(
            "the peers run on the first GPU: choose another for all programs by CUDA_VISIBLE_DEVICES".into(),
        );
    }
    // A process of its own gives its memory back before the next one starts.
    let mut ours = Command::new(std::env::current_exe()?);
    ours.args(std::env::args_os().skip(1)).arg("--alone");
    let mut programs = vec![Program { name: "ours".into(), command: Ok(ours) }];
    let contracts = peer_contracts(&arguments.contract);
    for distribution in arguments.distributions()? {
        let mut options: Vec<String> = vec!["--distribution".into(), distribution.name().into()];
        options.extend(["--lengths".into(), arguments.lengths.name().into()]);
        options.extend(contracts.iter().flat_map(|contract| ["--contract".into(), (*contract).into()]));
        options.extend(arguments.shapes().iter().map(ToString::to_string));
        if !contracts.is_empty() {
            programs.extend(comparison::programs(peers, &options).unwrap_or_else(|error| {
                let why = format!("{}: {error}; `cargo xtask gather --peers` builds them", peers.display());
                vec![Program { name: "peers".into(), command: Err(why) }]
            }));
        }
    }
    let limit = Duration::from_secs(arguments.time_limit);
    let measured = comparison::measure(programs, arguments.lengths.name(), limit);
    let mut file = File::create(&arguments.csv)?;
    let options: Vec<String> = std::env::args().skip(1).collect();
    // The fields of a `results::Run`. This program does not know its commit, nor the versions of the peers.
    writeln!(file, "# machine: {}\n# commit:", machine())?;
    writeln!(file, "# command: `./gpu-bench {}`\n# peers:", options.join(" "))?;
    results::write(&measured.rows, file)?;
    println!("{}", Table(&measured));
    println!("All {} rows are in {}.", measured.rows.len(), arguments.csv.display());
    Ok(())
}

/// The GPU and its driver, as `nvidia-smi` calls them.
pub(crate) fn machine() -> String {
    let query = ["--query-gpu=name,driver_version", "--format=csv,noheader"];
    let answer =
        Command::new("nvidia-smi").args(query).output().ok().filter(|answer| answer.status.success());
    let text = answer.map(|answer| String::from_utf8_lossy(&answer.stdout).into_owned()).unwrap_or_default();
    // A line for each GPU.
    text.lines().next().map_or("a GPU".into(), |gpu| gpu.replace(", ", ", driver "))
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
