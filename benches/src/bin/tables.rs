//! Writes the documentation's tables of GPU times: `cargo xtask tables`.

use clap::Parser;
use cluster_topk_benches::report::pages::stale_pages;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::ExitCode;

#[derive(Parser)]
#[command(about = "Writes the documentation's tables from the files in benches/results")]
struct Arguments {
    /// Write nothing, and fail if a table differs.
    #[arg(long)]
    check: bool,
}

fn run(arguments: &Arguments) -> Result<(), Box<dyn Error>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for (page, text) in stale_pages(&root)? {
        if arguments.check {
            return Err(format!("{page} differs from benches/results: run `cargo xtask tables`").into());
        }
        fs::write(root.join(page), text)?;
        println!("wrote {page}");
    }
    Ok(())
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
