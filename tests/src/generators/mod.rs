//! Seeded generators of keys and of requests.

mod index_map;
mod keys;
mod requests;
mod short;
mod skewed;

pub use index_map::with_mapped_indices;
pub(crate) use keys::generate;
pub use keys::{Distribution, keys, scores, specials, spoil};
pub use requests::{Case, case};
pub use short::short_segments;
pub use skewed::skewed;

use rand::RngExt;
use rand_chacha::ChaCha12Rng;

/// The generator of a seed.
#[must_use]
pub fn rng(seed: u64) -> ChaCha12Rng {
    rand::SeedableRng::seed_from_u64(seed)
}

/// A length with a uniform logarithm, `0..=max`.
pub fn log_uniform(rng: &mut ChaCha12Rng, max: usize) -> usize {
    let exponent = rng.random_range(0.0..=((max + 1) as f64).log2());
    (exponent.exp2() as usize).saturating_sub(1).min(max)
}

/// One of `choices`.
pub fn pick<T: Clone>(rng: &mut ChaCha12Rng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())].clone()
}

/// How many of `all` seeds a test takes: a quarter, or all if `CLUSTER_TOPK_ALL_SEEDS` is set.
#[must_use]
pub fn some(all: u64) -> u64 {
    if std::env::var_os("CLUSTER_TOPK_ALL_SEEDS").is_some() { all } else { all.div_ceil(4) }
}
