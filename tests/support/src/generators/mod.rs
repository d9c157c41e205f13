//! Seeded generators of keys and of requests. A [`Case`] is a request with its keys.
//!
//! | file | cases |
//! | --- | --- |
//! | `requests`, `index_map` | every output and every form of the arguments |
//! | `options` | keys and indices with options |
//! | `limits` | the same in a given shape, at the limits of the kernels |
//! | `indexer` | the calls of an indexer of sparse attention |
//! | `prefill` | those that the prefill kernel takes |
//! | `short`, `skewed` | short segments; best keys that lie together |
//! | `sparse` | those for sparse and packed rows |
//!
//! A seed is how a failure is replayed, so the order in which random numbers are drawn must stay.

mod index_map;
mod indexer;
mod keys;
mod limits;
mod options;
mod prefill;
mod requests;
mod short;
mod skewed;
mod sparse;

pub use index_map::with_mapped_indices;
pub(crate) use keys::generate;
pub use keys::{
    Distribution, exact_normal, keys, normal, of_score, scores, specials, spoil, standard_normal,
};
pub use options::{FormKind, Shape, deferred_sizes};
pub use prefill::{KINDS_OF_PREFILL, misleading_key};
pub use requests::{Case, case};
pub use short::{known_rows, short_segments};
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
