//! Sampling the next token of a language model: temperature, top-k and top-p over a vocabulary of 151,936
//! tokens.
//!
//! ```text
//! cargo run --release --package cluster-topk --example 06_token_sampler
//! ```
//!
//! The logits are random, and in host memory. If a GPU selects, they are copied there; `08_sparse_attention`
//! keeps its data on the GPU.

use cluster_topk::sampling::{Draw, sample};
use cluster_topk::{MaskBits, prelude::*};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

const SEQUENCES: usize = 32;
const VOCABULARY: usize = 151_936;
/// Tokens that must not be sampled, such as the padding.
const BANNED: [i32; 2] = [0, 151_643];

fn main() -> Result<(), cluster_topk::Error> {
    let mut random = SmallRng::seed_from_u64(1);
    // Gumbel noise: few tokens stand out, as a model's do.
    let logits: Vec<f32> =
        (0..SEQUENCES * VOCABULARY).map(|_| -(-random.random::<f32>().ln()).ln()).collect();
    let seeds: Vec<u64> = (0..SEQUENCES).map(|_| random.random()).collect();
    let allowed = MaskBits::except(VOCABULARY, BANNED)?;

    let env = Env::best_available();
    let mut tokens = [0; SEQUENCES];
    let draw = Draw { seed: DeferredSequence::new(&seeds), position: 0 };
    let sampling = sample(Segments::rows(&logits, SEQUENCES, VOCABULARY), 50, draw, &mut tokens)
        .mask(allowed.mask())
        .temperature(0.8)
        .top_p(0.95);
    println!("{}", sampling.plan(&env)?);
    sampling.run(&env)?;
    println!("tokens: {tokens:?}");
    Ok(())
}
