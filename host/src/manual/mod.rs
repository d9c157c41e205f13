//! The manual: topics that concern more than one item.
//!
//! | page | answers |
//! | --- | --- |
//! | [`requirements`] | which items are selected, in what order, and what is guaranteed |
//! | [`options`] | which function takes which option, in Rust and in Python |
//! | [`streams`] | in which order the GPU engine uses buffers, what keeps them alive, how calls get into CUDA graphs |
//! | [`interop`] | how the GPU engine works on streams and buffers of cudarc, candle, PyTorch, C++ and others |

#[cfg(feature = "gpu")]
pub mod interop;
#[doc = include_str!("options.md")]
pub mod options {}
pub mod requirements;
#[cfg(feature = "gpu")]
pub mod streams;
