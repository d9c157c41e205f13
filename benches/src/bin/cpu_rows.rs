//! Times the CPU engine for `cpu_peer.py`. By default it selects sorted f32 keys and their indices.
//!
//! It first writes a line with the milliseconds of one call and of a plain read of the keys. The keys, the
//! selected indices and any selected keys follow as raw bytes, so that the baseline libraries get the same
//! input and the results can be compared.

use clap::Parser;
use cluster_topk::prelude::*;
use cluster_topk::requirement::{Contract, OutputOrdering};
use cluster_topk_benches::bench_key::BenchKey;
use cluster_topk_benches::distribution::Distribution;
use rayon::prelude::*;
use std::error::Error;
use std::hint::black_box;
use std::io::Write;
use std::time::{Duration, Instant};

// `cpu_peer.py` times the peers by the same three numbers.
const MIN_CALLS: usize = 3;
const MAX_CALLS: usize = 30;
const BUDGET: Duration = Duration::from_millis(200);

/// What is timed.
#[derive(Parser)]
struct Case {
    #[arg(value_parser = distribution)]
    distribution: Distribution,
    rows: usize,
    length: usize,
    k: usize,
    /// The segments are the columns of the transposed matrix.
    #[arg(long = "columns")]
    are_columns: bool,
    /// The keys are f64.
    #[arg(long = "f64")]
    is_f64: bool,
    /// The items may be in any order.
    #[arg(long = "unsorted")]
    is_unsorted: bool,
    /// Only indices are written.
    #[arg(long = "indices", action = clap::ArgAction::SetFalse)]
    writes_keys: bool,
}

fn distribution(name: &str) -> Result<Distribution, &'static str> {
    Distribution::ALL.into_iter().find(|one| one.name() == name).ok_or("there is no such distribution")
}

fn main() -> Result<(), Box<dyn Error>> {
    let case = Case::parse();
    if case.is_f64 { measure::<f64>(&case) } else { measure::<f32>(&case) }
}

fn measure<K: BenchKey>(case: &Case) -> Result<(), Box<dyn Error>> {
    let Case { rows, length, k, is_unsorted, .. } = *case;
    let ordering = if is_unsorted { OutputOrdering::Unsorted } else { OutputOrdering::StableSorted };
    let env = Env::cpu().require_contract(Contract { ordering, ..Contract::DEFAULT })?;
    let mut keys = case.distribution.keys::<K>(rows, length);
    if case.are_columns {
        keys = (0..keys.len()).map(|i| keys[i % rows * length + i / rows]).collect();
    }

    let (mut best, mut indices) = (Vec::new(), Vec::new());
    let call = milliseconds(|| {
        // The peers allocate their results within the call, too.
        indices = vec![0i64; rows * k];
        if case.writes_keys {
            best = vec![K::zeroed(); rows * k];
        }
        let by_column = Segments::axis(&keys, [1, length, rows]);
        let by_row = Segments::rows(&keys, rows, length);
        match (case.are_columns, case.writes_keys) {
            (true, true) => max_keys_and_indices(by_column, k, &mut best, &mut indices).run(&env),
            (true, false) => max_indices(by_column, k, &mut indices).run(&env),
            (false, true) => max_keys_and_indices(by_row, k, &mut best, &mut indices).run(&env),
            (false, false) => max_indices(by_row, k, &mut indices).run(&env),
        }
    })?;
    let words: &[u32] = bytemuck::cast_slice(&keys);
    let read = milliseconds(|| {
        words.par_chunks(1 << 16).for_each(|chunk| {
            black_box(chunk.iter().fold(0, |bits, word| bits ^ word));
        });
        Ok(())
    })?;

    let mut out = std::io::stdout().lock();
    writeln!(out, "{call} {read}")?;
    out.write_all(bytemuck::cast_slice(&keys))?;
    out.write_all(bytemuck::cast_slice(&indices))?;
    Ok(out.write_all(bytemuck::cast_slice(&best))?)
}

/// The fastest of [`MAX_CALLS`] calls, or of fewer once they have used up the [`BUDGET`].
fn milliseconds(
    mut call: impl FnMut() -> Result<(), cluster_topk::Error>,
) -> Result<f64, cluster_topk::Error> {
    let mut fastest = Duration::MAX;
    let deadline = Instant::now() + BUDGET;
    for calls in 1..=MAX_CALLS {
        let started = Instant::now();
        call()?;
        fastest = fastest.min(started.elapsed());
        if calls >= MIN_CALLS && Instant::now() > deadline {
            break;
        }
    }
    Ok(fastest.as_secs_f64() * 1e3)
}
