//! Manual pages on topics that apply to the whole crate.
//!
//! | page | contents |
//! | --- | --- |
//! | [`requirements`] | determinism, tie-breaking and output order |
//! | [`options`] | which function supports which option, in Rust and in Python |
//! | [`streams`] | stream ordering, buffer lifetimes, running beside NCCL, and CUDA graphs |
//! | [`interop`] | using the streams and buffers of cudarc, candle, PyTorch, C++ and other libraries |

#[cfg(feature = "gpu")]
pub mod interop;
#[doc = include_str!("options.md")]
pub mod options {}
pub mod requirements;
#[cfg(feature = "gpu")]
pub mod streams;
