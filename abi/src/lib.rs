//! The definitions that the host library and the device kernels must agree on.
//!
//! This crate contains only plain data and pure functions, which are `const` wherever the language allows.
//! The same source is compiled for the host and for NVPTX, so a kernel interprets a launch exactly as the
//! host planned it. An *engine* is the code that runs a call, either on a GPU or on the CPU.
//!
//! | module | subject |
//! | --- | --- |
//! | [`requirement`] | the guarantees that a call asks for, and which combinations are valid |
//! | [`key_order`] | the order of keys |
//! | [`logits`] | the conversion of logits to probabilities |
//! | [`sampling`] | the arithmetic that decides which token is sampled |
//! | [`layout`] | how many keys fit in the shared memory of the cluster radix kernel |
//! | [`partition`] | which block of the cluster radix kernel works on which keys |
//! | [`policy`] | the kernels' tuning constants and memory layouts |
//! | [`arch`] | the capabilities and limits of each GPU architecture |
//! | [`selector`] | which backend handles a request |
//! | [`plan`] | the planner, which chooses the kernel and its launch configuration |
//! | [`params`] | the parameters that the kernels receive |
//! | [`sanitize`] | how invalid sizes and offsets in device memory are made safe |
//!
//! # What is public
//!
//! [`layout`], [`key_order`] and [`requirement`] are public. So are the types that appear in the API of the
//! crate `cluster-topk`. **All other modules are internal**, and may change in any version.
//!
//! # Conventions
//!
//! Functions that a kernel calls with run-time values never panic, so that the device code contains no panic
//! path. They do not index slices or divide by a value that could be zero, and they saturate where a product
//! could overflow 64 bits. The few constructors that assert are meant for `const` items, and each says so
//! under `# Panics`.
//!
//! The name of a size says whether it counts keys or bytes. Sizes of buffers in global memory have 64 bits,
//! because 2^31 − 1 keys of 8 bytes need 34 bits.
#![no_std]
#![forbid(unsafe_code)]

pub mod arch;
mod arith;
pub use arith::hash_u32;
pub mod key_order;
pub mod layout;
pub mod logits;
pub mod params;
pub mod partition;
pub mod plan;
pub mod policy;
pub mod requirement;
pub mod sampling;
pub mod sanitize;
pub mod selector;
mod tiles;

/// Maximum number of keys in a segment on any backend. It is 2^31 − 1, so that every index fits in an `i32`.
pub const MAX_SEGMENT_SIZE: u64 = (1 << 31) - 1;

/// Maximum number of thread blocks in the x dimension of a grid: 2^31 − 1.
///
/// With one cluster of `w` blocks per segment, a launch can handle at most `MAX_GRID_BLOCKS / w` segments.
pub const MAX_GRID_BLOCKS: u64 = (1 << 31) - 1;
