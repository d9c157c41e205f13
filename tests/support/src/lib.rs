//! Support for the tests of both engines: an independent oracle, a checker, input generators, and a matrix of
//! requests.
//!
//! A test describes a [`Request`](request::Request) as plain data, or gets one from [`generators`], and
//! passes it to [`harness::run`]. A [`Runner`](runner::Runner) turns the request into the typed call that a
//! user would write, on the CPU or on a GPU. Then [`check`] compares the outputs with the [`oracle`]. Neither
//! of the two uses the library's algorithms.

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

// The Rust examples in README and in `docs/` run as doctests of this crate, because the package
// `cluster-topk` does not contain those files.
#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
struct Readme;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide.md")]
struct Guide;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/gpu.md")]
struct Gpu;
