//! `soak`.

use crate::{device, process};
use anyhow::Result;
use clap::Args;
use std::time::{SystemTime, UNIX_EPOCH};

#[derive(Args)]
pub(crate) struct Soak {
    /// For how long new seeds are tried.
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    /// The first seed; by default one that depends on the time.
    #[arg(long)]
    from: Option<u64>,
}

/// Runs what the usual tests and checks leave out, then new seeds. A failure prints the seed to replay it from.
pub(crate) fn run(arguments: &Soak) -> Result<()> {
    process::run(process::cargo().args(["test", "--workspace"]).env("CLUSTER_TOPK_ALL_SEEDS", "1"))?;
    device::run(device::Command::Check { bless: false, all: true })?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    // Apart from the first seeds, which every test run covers.
    let from = arguments.from.unwrap_or(now % 1_000_000 * 1_000_000);
    println!("{} minutes, from seed {from}", arguments.minutes);
    let mut cargo = process::cargo();
    cargo
        .args(["test", "--workspace", "--test", "emulated"])
        .args(["soak", "--", "--ignored", "--nocapture"])
        .env("EMULATED_MINUTES", arguments.minutes.to_string())
        .env("EMULATED_FROM", from.to_string());
    process::run(&mut cargo)
}
