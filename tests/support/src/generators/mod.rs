//! Seeded generators of keys and requests. A [`Case`] is a request together with its keys.
//!
//! | file | what it generates |
//! | --- | --- |
//! | `keys` | keys with many distributions |
//! | `requests`, `index_map` | requests with every output and every form of the arguments |
//! | `options` | requests for keys and indices, with options |
//! | `limits` | requests with options and a given shape, at the limits of the kernels |
//! | `indexer` | the calls of a sparse-attention indexer |
//! | `prefill` | calls that the prefill kernel supports |
//! | `short` | short segments |
//! | `skewed` | segments whose best keys are close together or evenly spaced |
//! | `sparse` | cases for the jobs that write sparse or packed rows |
//!
//! A failure is replayed from its seed, so do not change the order in which a generator consumes random
//! numbers.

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
    Distribution, exact_normal, key_from_score, keys, normal, scores, specials, spoil, standard_normal,
};
pub use options::{FormKind, Shape, deferred_sizes};
pub use prefill::{KINDS_OF_PREFILL, misleading_key};
pub use requests::{Case, case};
pub use short::{known_rows, short_segments};
pub use skewed::skewed;

use rand::RngExt;
use rand_chacha::ChaCha12Rng;

/// Returns the random number generator for a seed.
#[must_use]
pub fn rng(seed: u64) -> ChaCha12Rng {
    rand::SeedableRng::seed_from_u64(seed)
}

/// Returns a number in `0..=max` whose logarithm is about uniformly distributed.
pub fn log_uniform(rng: &mut ChaCha12Rng, max: usize) -> usize {
    let exponent = rng.random_range(0.0..=((max + 1) as f64).log2());
    (exponent.exp2() as usize).saturating_sub(1).min(max)
}

/// Returns a random element of `choices`.
pub fn pick<T: Clone>(rng: &mut ChaCha12Rng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())].clone()
}

/// Returns how many of its `all` seeds a test should run: a quarter, or all of them if
/// `CLUSTER_TOPK_ALL_SEEDS` is set.
#[must_use]
pub fn some(all: u64) -> u64 {
    if std::env::var_os("CLUSTER_TOPK_ALL_SEEDS").is_some() { all } else { all.div_ceil(4) }
}
