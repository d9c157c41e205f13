//! Times the CPU engine on rows of f32 keys, for `cpu_peer.py`: `cpu_rows normal 4096x128x6`, where the shape
//! is rows × keys × `k`. With the third argument `columns`, the segments are the columns of the transposed
//! matrix.
//!
//! It writes a line with the milliseconds of one call and of a plain read of the keys. The keys and the
//! selected keys follow as raw bytes, so that the peer gets the same input and its result can be compared.

use cluster_topk::prelude::*;
use cluster_topk_benches::distribution::Distribution;
use rayon::prelude::*;
use std::error::Error;
use std::hint::black_box;
use std::io::Write;
use std::time::{Duration, Instant};

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (name, shape, are_columns) = match &arguments[..] {
        [name, shape] => (name, shape, false),
        [name, shape, columns] if columns == "columns" => (name, shape, true),
        _ => return Err("usage: cpu_rows DISTRIBUTION ROWSxKEYSxK [columns]".into()),
    };
    let distribution = Distribution::ALL.into_iter().find(|one| one.name() == name);
    let distribution = distribution.ok_or_else(|| format!("`{name}` is no distribution"))?;
    let numbers: Vec<usize> = shape.split('x').map(str::parse).collect::<Result<_, _>>()?;
    let [rows, length, k] = numbers[..] else { return Err(format!("`{shape}` is no shape").into()) };

    let (env, mut keys) = (Env::cpu(), distribution.keys::<f32>(rows, length));
    if are_columns {
        keys = (0..keys.len()).map(|i| keys[i % rows * length + i / rows]).collect();
    }
    let (mut best, mut indices) = (vec![0.0; rows * k], vec![0i64; rows * k]);
    let call = milliseconds(|| {
        if are_columns {
            max_keys_and_indices(Segments::axis(&keys, [1, length, rows]), k, &mut best, &mut indices)
                .run(&env)
        } else {
            max_keys_and_indices(Segments::rows(&keys, rows, length), k, &mut best, &mut indices).run(&env)
        }
    })?;
    let read = milliseconds(|| {
        keys.par_chunks(1 << 16).for_each(|chunk| {
            black_box(chunk.iter().fold(0, |bits, key| bits ^ key.to_bits()));
        });
        Ok(())
    })?;

    let mut out = std::io::stdout().lock();
    writeln!(out, "{call} {read}")?;
    out.write_all(bytemuck::cast_slice(&keys))?;
    Ok(out.write_all(bytemuck::cast_slice(&best))?)
}

/// The fastest of 30 runs.
fn milliseconds(
    mut run: impl FnMut() -> Result<(), cluster_topk::Error>,
) -> Result<f64, cluster_topk::Error> {
    let mut fastest = Duration::MAX;
    for _ in 0..30 {
        let started = Instant::now();
        run()?;
        fastest = fastest.min(started.elapsed());
    }
    Ok(fastest.as_secs_f64() * 1e3)
}
