//! Prints each goal beside what was measured: `goals FILE.csv …`, with the files of one release.

use cluster_topk_benches::report::goals::goals;
use cluster_topk_benches::results::Run;
use std::error::Error;
use std::fs;

fn main() -> Result<(), Box<dyn Error>> {
    let mut runs = Vec::new();
    for file in std::env::args().skip(1) {
        runs.push(Run::parse(&fs::read_to_string(&file)?).map_err(|error| format!("{file}: {error}"))?);
    }
    for goal in goals(&runs) {
        let figure = goal.measured.as_ref().map(|(figure, _)| format!(" — {figure}")).unwrap_or_default();
        println!("{:12} {}{figure}", goal.verdict(), goal.wanted);
    }
    Ok(())
}
