//! Routing tokens to the experts of a mixture-of-experts layer: the 8 best of 256 for each of 4,096 tokens.
//!
//! ```text
//! cargo run --release --package cluster-topk --example 07_expert_router
//! ```
//!
//! The scores are random. The default contract makes a training run repeatable: equal scores go to the expert
//! with the smaller number, on every machine.

use cluster_topk::{Direction::Largest, prelude::*};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::time::Instant;

const TOKENS: usize = 4096;
const EXPERTS: usize = 256;
const K: usize = 8;

fn main() -> Result<(), cluster_topk::Error> {
    let mut random = SmallRng::seed_from_u64(1);
    let scores: Vec<f32> = (0..TOKENS * EXPERTS).map(|_| random.random_range(-4.0..4.0)).collect();

    let env = Env::best_available();
    let (mut best, mut experts) = (vec![0.0; TOKENS * K], vec![0u32; TOKENS * K]);
    let rows = Segments::rows(&scores, TOKENS, EXPERTS);
    let request = select(Largest, rows, K).keys_and_indices(&mut best, &mut experts);
    println!("{}", request.plan(&env)?);
    request.prepare(&env)?; // compiles the kernel, if a GPU runs it
    let started = Instant::now();
    request.run(&env)?;
    println!("routed in {:.2} ms", started.elapsed().as_secs_f64() * 1e3);

    // The weights of a token's experts: softmax over the selected scores.
    let weights: Vec<f32> = best
        .chunks(K)
        .flat_map(|best| {
            let exponentials: Vec<f32> = best.iter().map(|score| (score - best[0]).exp()).collect();
            let sum: f32 = exponentials.iter().sum();
            exponentials.into_iter().map(move |exponential| exponential / sum)
        })
        .collect();
    println!("token 0 goes to {:?} with weights {:.3?}", &experts[..K], &weights[..K]);

    let mut load = [0u32; EXPERTS];
    for &expert in &experts {
        load[expert as usize] += 1;
    }
    let (least, most) = (load.iter().min().unwrap_or(&0), load.iter().max().unwrap_or(&0));
    println!("an expert gets {least} to {most} tokens; {} would be even", TOKENS * K / EXPERTS);
    Ok(())
}
