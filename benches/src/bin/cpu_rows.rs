//! Times the CPU engine for `cpu_peer.py`: `cpu_rows normal 4096x128x6`, where the shape is rows × keys ×
//! `k`. It selects sorted f32 keys and their indices, unless further words say otherwise:
//!
//! | word | effect |
//! | --- | --- |
//! | `columns` | the segments are the columns of the transposed matrix |
//! | `f64` | the keys are f64 |
//! | `unsorted` | the items may be in any order |
//! | `indices` | only indices are written |
//!
//! It writes a line with the milliseconds of one call and of a plain read of the keys. The keys, the selected
//! indices and any selected keys follow as raw bytes, so that the peers get the same input and the results
//! can be compared.

use cluster_topk::prelude::*;
use cluster_topk::requirement::{Contract, OutputOrdering};
use cluster_topk_benches::bench_key::BenchKey;
use cluster_topk_benches::distribution::Distribution;
use rayon::prelude::*;
use std::error::Error;
use std::hint::black_box;
use std::io::Write;
use std::time::{Duration, Instant};

const USAGE: &str = "usage: cpu_rows DISTRIBUTION ROWSxKEYSxK [columns] [f64] [unsorted] [indices]";

// `cpu_peer.py` times the peers by the same three numbers.
const MIN_CALLS: usize = 3;
const MAX_CALLS: usize = 30;
const BUDGET: Duration = Duration::from_millis(200);

/// What is timed, apart from the type of the keys.
struct Case {
    distribution: Distribution,
    rows: usize,
    length: usize,
    k: usize,
    are_columns: bool,
    ordering: OutputOrdering,
    writes_keys: bool,
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [name, shape, words @ ..] = &arguments[..] else { return Err(USAGE.into()) };
    let distribution = Distribution::ALL.into_iter().find(|one| one.name() == name);
    let distribution = distribution.ok_or_else(|| format!("`{name}` is no distribution"))?;
    let numbers: Vec<usize> = shape.split('x').map(str::parse).collect::<Result<_, _>>()?;
    let [rows, length, k] = numbers[..] else { return Err(format!("`{shape}` is no shape").into()) };

    let ordering = OutputOrdering::StableSorted;
    let mut case = Case { distribution, rows, length, k, are_columns: false, ordering, writes_keys: true };
    let mut is_f64 = false;
    for word in words {
        match word.as_str() {
            "columns" => case.are_columns = true,
            "f64" => is_f64 = true,
            "unsorted" => case.ordering = OutputOrdering::Unsorted,
            "indices" => case.writes_keys = false,
            _ => return Err(USAGE.into()),
        }
    }
    if is_f64 { measure::<f64>(&case) } else { measure::<f32>(&case) }
}

fn measure<K: BenchKey>(case: &Case) -> Result<(), Box<dyn Error>> {
    let Case { rows, length, k, ordering, .. } = *case;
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
