//! Test support: an independent oracle, the checks, generators, and the matrix of requests that every engine
//! must serve.
//!
//! A test describes a [`Request`](request::Request) as plain data, or has [`generators`] make one, and hands
//! it to [`harness::run`]. A [`Runner`](runner::Runner) turns it into the typed call that a user would write,
//! on the CPU or on a GPU. What comes back is judged by [`check`], which knows the request, the inputs and
//! the [`oracle`], and nothing of the library.

mod ambiguous;
pub mod cases;
pub mod check;
pub mod checked_draws;
pub mod cover;
mod defaults;
mod every_job;
pub mod expected;
pub mod floats;
pub mod generators;
pub mod harness;
pub mod key;
pub mod layout;
pub mod log_softmax;
pub mod logit_routing;
pub mod masked_outputs;
pub mod merging;
pub mod oracle;
pub mod request;
pub mod routing;
pub mod runner;
pub mod sampling;
pub mod sparse;
pub mod stored_draws;
pub mod token_ids;
pub mod worked_example;

// The Rust code of README and of the pages in `docs/` runs from here, since the package `cluster-topk` does
// not contain them.
#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
struct Readme;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide.md")]
struct Guide;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/gpu.md")]
struct Gpu;
