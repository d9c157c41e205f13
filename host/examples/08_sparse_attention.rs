//! The indexer of sparse attention: each of 64 query tokens attends to the 256 positions before it that score
//! best, of up to 8,192.
//!
//! ```text
//! cargo run --release --package cluster-topk --example 08_sparse_attention
//! ```
//!
//! A token may only look back, so its row of scores has a length of its own. Rows keep one pitch. On a GPU
//! scores, lengths and results are in device memory: the kernel reads the lengths there, and the host never
//! waits for them. Without a GPU the same request runs on the CPU, on buffers in host memory. The data is
//! random; each query resembles some of the keys.
//!
//! Attention adds up floats in the order of the indices, so another order would give other bits. These
//! indices are ascending, and a query gets the same sum alone as in the batch.

use cluster_topk::env::Engine;
use cluster_topk::memory::{Input, Memory, Output};
use cluster_topk::{Direction::Largest, prelude::*};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::error::Error;
use std::time::Instant;

const QUERIES: usize = 64;
const POSITIONS: usize = 8192;
const DIMENSIONS: usize = 32;
const K: usize = 256;

fn main() -> Result<(), Box<dyn Error>> {
    let mut random = SmallRng::seed_from_u64(1);
    let mut vector = || -> Vec<f32> { (0..DIMENSIONS).map(|_| random.random_range(-1.0..1.0)).collect() };
    let keys: Vec<Vec<f32>> = (0..POSITIONS).map(|_| vector()).collect();
    let dot = |a: &[f32], b: &[f32]| a.iter().zip(b).map(|(a, b)| a * b).sum::<f32>();

    // Query i comes after position 128 · (i + 1) − 1. What lies behind a row's length is never read.
    let lengths: Vec<u32> = (1..=QUERIES).map(|i| (i * POSITIONS / QUERIES) as u32).collect();
    let mut scores = vec![f32::NAN; QUERIES * POSITIONS];
    for (row, &length) in scores.chunks_mut(POSITIONS).zip(&lengths) {
        let query = &keys[length as usize / 2];
        row.iter_mut().zip(&keys[..length as usize]).for_each(|(score, key)| *score = dot(query, key));
    }

    let indices = best_positions(&scores, &lengths)?;

    let row_of = |query: usize| &scores[query * POSITIONS..][..lengths[query] as usize];
    let chosen_by = |query: usize| &indices[query * K..][..K];
    for query in [0, 1, QUERIES - 1] {
        let row = row_of(query);
        let count = chosen_by(query).iter().filter(|&&index| index >= 0).count();
        let share = attention(row, chosen_by(query)) / row.iter().map(|score| score.exp()).sum::<f32>();
        println!(
            "query {query}: {count} of {} positions, with {:.0} % of the attention",
            row.len(),
            100.0 * share
        );
    }

    let query = QUERIES / 3;
    let row = row_of(query);
    println!("\nquery {query} alone");
    let alone = attention(row, &best_positions(row, &[lengths[query]])?).to_bits();
    let in_batch = attention(row, chosen_by(query)).to_bits();
    if alone != in_batch {
        return Err(format!("the sum is {alone:#010x} alone, but {in_batch:#010x} in the batch").into());
    }
    println!("the same bits alone and in the batch: {alone:#010x}");
    Ok(())
}

/// The sum of the weights of some positions, in their order. It skips the −1 behind a short row.
fn attention(scores: &[f32], positions: &[i32]) -> f32 {
    positions.iter().filter(|&&index| index >= 0).map(|&index| scores[index as usize].exp()).sum()
}

/// The best positions of each query, by the GPU where there is one.
#[cfg(feature = "gpu")]
fn best_positions(scores: &[f32], lengths: &[u32]) -> Result<Vec<i32>, Box<dyn Error>> {
    let gpu = match cluster_topk::Gpu::new(0) {
        Ok(gpu) => gpu,
        Err(why_not) => {
            println!("on the CPU: {why_not}");
            return select_on_cpu(scores, lengths);
        }
    };
    // A server has them there already: its own kernels write them.
    let stream = gpu.stream().clone();
    let shape = Shape::of(scores, lengths);
    let scores = stream.clone_htod(scores)?;
    let lengths = stream.clone_htod(lengths)?;
    let mut indices = stream.alloc_zeros::<i32>(shape.queries * K)?;
    stream.synchronize()?;
    select_by(Env::gpu(gpu), shape, &scores, &lengths, &mut indices, || Ok(stream.synchronize()?))?;
    Ok(stream.clone_dtoh(&indices)?)
}

#[cfg(not(feature = "gpu"))]
use select_on_cpu as best_positions;

fn select_on_cpu(scores: &[f32], lengths: &[u32]) -> Result<Vec<i32>, Box<dyn Error>> {
    let mut indices = vec![0; lengths.len() * K];
    select_by(Env::cpu(), Shape::of(scores, lengths), scores, lengths, &mut indices, || Ok(()))?;
    Ok(indices)
}

/// What the host knows of a batch.
#[derive(Clone, Copy)]
struct Shape {
    queries: usize,
    /// The scores from a row to the next.
    pitch: usize,
}

impl Shape {
    fn of(scores: &[f32], lengths: &[u32]) -> Self {
        Self { queries: lengths.len(), pitch: scores.len() / lengths.len() }
    }
}

/// The request is the same for every engine. `wait` returns when the engine is done.
fn select_by<'a, M: Memory, E: Engine<M>>(
    env: Env<E>,
    Shape { queries, pitch }: Shape,
    scores: impl Input<'a, Elem = f32, Memory = M>,
    lengths: impl Input<'a, Elem = u32, Memory = M>,
    indices: impl Output<'a, Elem = i32, Memory = M>,
    wait: impl FnOnce() -> Result<(), Box<dyn Error>>,
) -> Result<(), Box<dyn Error>> {
    // The tie-break fixes which positions are selected, and the ordering their sequence.
    let env = env.require((GpuToGpu, PreferSmallerIndex, SortedByIndex));
    // The host does not know the lengths of a GPU's rows, only that none is longer than the pitch.
    let lengths = DeferredSequence::new(lengths).bounds(0..=pitch);
    let rows = Segments::rows(scores, queries, lengths).pitch(pitch);
    // Short rows are filled with −1.
    let request = select(Largest, rows, K).indices(indices).fill_with(-1);
    println!("{}", request.plan(&env)?);
    request.prepare(&env)?;
    let started = Instant::now();
    request.run(&env)?;
    wait()?;
    println!("selected in {:.2} ms", started.elapsed().as_secs_f64() * 1e3);
    Ok(())
}
