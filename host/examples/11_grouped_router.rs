//! Group-limited expert routing, as in DeepSeek-V3: 256 experts lie in 8 groups, and only the 4 best groups
//! serve a token.
//!
//! ```text
//! cargo run --release --package cluster-topk --example 11_grouped_router
//! ```
//!
//! A bias that balances the load is added to the scores for the selection, but not to the weights.
//! `GroupedRouter` does all of it in one call. Routers with other rules can be built from top-k calls:
//! `by_three_calls` selects the same experts that way, and takes longer. The scores are random.

use cluster_topk::routing::GroupedRouter;
use cluster_topk::{Direction::Largest, Error, Mask, prelude::*};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::time::Instant;

const TOKENS: usize = 4096;
const EXPERTS: usize = 256;
const GROUPS: usize = 8;
const BEST_GROUPS: usize = 4;
const K: usize = 8;

fn main() -> Result<(), Error> {
    let mut random = SmallRng::seed_from_u64(1);
    let scores: Vec<f32> = (0..TOKENS * EXPERTS).map(|_| random.random()).collect();
    let bias: Vec<f32> = (0..EXPERTS).map(|_| random.random_range(-0.1..0.1)).collect();

    let router = GroupedRouter { experts: EXPERTS, groups: GROUPS, best_groups: BEST_GROUPS, k: K };
    let (mut experts, mut weights) = (vec![0; TOKENS * K], vec![0.0; TOKENS * K]);
    let env = Env::best_available();
    let started = Instant::now();
    router.route(&scores, TOKENS, &mut experts, &mut weights).bias(&bias).weight_sum(1.0).run(&env)?;
    println!("{TOKENS} tokens routed in {:.2} ms", started.elapsed().as_secs_f64() * 1e3);
    println!("token 0 goes to {:?} with weights {:.3?}", &experts[..K], &weights[..K]);

    let started = Instant::now();
    let by_calls = by_three_calls(&scores, &bias)?;
    println!("the same by three top-k calls: {:.2} ms", started.elapsed().as_secs_f64() * 1e3);
    assert_eq!(experts, by_calls);
    Ok(())
}

fn by_three_calls(scores: &[f32], bias: &[f32]) -> Result<Vec<u32>, Error> {
    let env = Env::best_available();
    let biased: Vec<f32> = scores.iter().zip(bias.iter().cycle()).map(|(score, bias)| score + bias).collect();

    // The two best experts of each group; their sum is the group's score.
    let mut best_two = vec![0.0f32; TOKENS * GROUPS * 2];
    select(Largest, Segments::rows(&biased, TOKENS * GROUPS, EXPERTS / GROUPS), 2)
        .keys(&mut best_two)
        .run(&env)?;
    let of_groups: Vec<f32> = best_two.chunks(2).map(|two| two[0] + two[1]).collect();

    // The best groups. The mask excludes the experts of all others.
    let mut groups = vec![0u32; TOKENS * BEST_GROUPS];
    select(Largest, Segments::rows(&of_groups, TOKENS, GROUPS), BEST_GROUPS)
        .indices(&mut groups)
        .run(&env)?;
    let words = EXPERTS / GROUPS / 32;
    let mut mask = vec![0u32; TOKENS * GROUPS * words];
    for (token, groups) in groups.chunks(BEST_GROUPS).enumerate() {
        for group in groups {
            mask[(token * GROUPS + *group as usize) * words..][..words].fill(u32::MAX);
        }
    }

    // The best experts of these groups.
    let mut experts = vec![0u32; TOKENS * K];
    select(Largest, Segments::rows(&biased, TOKENS, EXPERTS), K)
        .indices(&mut experts)
        .mask(Mask::rows(&mask, GROUPS * words))
        .run(&env)?;
    Ok(experts)
}
