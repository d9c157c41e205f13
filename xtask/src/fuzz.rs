//! `cargo xtask fuzz`: runs the fuzzer in `tests/tests/gpu/fuzz.rs` with more seeds, on the emulated driver.

use crate::process;
use anyhow::{Result, ensure};
use clap::Args;
use rayon::prelude::*;

#[derive(Args)]
pub(crate) struct Fuzz {
    /// The number of seeds.
    #[arg(long, default_value_t = 2000)]
    cases: u64,
    /// The first seed. `--from SEED --cases 1` replays a failure.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Only an indexer's calls: rows of up to 1 Mi keys, mixed lengths, page tables and adversarial keys.
    #[arg(long)]
    indexer: bool,
    /// Only calls for indices in ascending order, most of them an indexer's.
    #[arg(long, conflicts_with = "indexer")]
    ascending: bool,
    /// Only calls for the fast path of the serving kernel, most of them with long rows or starts.
    #[arg(long, conflicts_with_all = ["indexer", "ascending"])]
    fast: bool,
    /// Only calls for the prefill kernel.
    #[arg(long, conflicts_with_all = ["indexer", "ascending", "fast"])]
    prefill: bool,
    /// Only calls for the kernel that sorts short rows whole.
    #[arg(long, conflicts_with_all = ["indexer", "ascending", "fast", "prefill"])]
    network: bool,
}

/// Seeds of one process. The emulated driver never reuses an address, so a process does not run for ever.
const BATCH: u64 = 100;

pub(crate) fn run(&Fuzz { cases, from, indexer, ascending, fast, prefill, network }: &Fuzz) -> Result<()> {
    let tests = || {
        let mut cargo = process::cargo();
        cargo.args(["test", "--quiet", "--package", "cluster-topk-tests", "--test", "gpu"]);
        cargo
    };
    let names = if indexer {
        "fuzz::indexer_on_"
    } else if ascending {
        "fuzz::ascending_on_"
    } else if fast {
        "fuzz::fast_on_"
    } else if prefill {
        "fuzz::prefill_on_"
    } else if network {
        "fuzz::network_on_"
    } else {
        "fuzz::on_"
    };
    let listed = process::stdout(tests().args(["--", "--emulated", "--list", names]))?;
    let gpus: Vec<&str> = listed.lines().filter_map(|line| line.strip_suffix(": test")).collect();
    ensure!(!gpus.is_empty(), "the GPU tests list no fuzzer");
    let end = from.saturating_add(cases);
    (from / BATCH..end.div_ceil(BATCH)).par_bridge().try_for_each(|batch| {
        // It follows from the seed, so that a failure is replayed on the same GPU.
        let test = gpus[batch as usize % gpus.len()];
        let seeds = format!("{}..{}", from.max(batch * BATCH), end.min((batch + 1) * BATCH));
        process::output(
            tests()
                .args(["--", "--emulated", "--include-ignored", "--exact", test])
                .env("CLUSTER_TOPK_SEEDS", &seeds),
        )?;
        println!("seeds {seeds} pass {test}");
        Ok(())
    })
}
