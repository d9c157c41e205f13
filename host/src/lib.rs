//! Batched top-k selection, token sampling and expert routing on NVIDIA GPUs and CPUs.
//!
//! One call finds the `k` largest or smallest keys in each of many rows. By default the result is
//! deterministic: every GPU and CPU returns the same keys in the same order, even when keys tie.
//!
//! ```
//! use cluster_topk::prelude::*;
//!
//! // Select the best two scores, and their indices, from each of two rows of four.
//! let scores = [0.1f32, 0.9, 0.4, 0.9, 0.7, 0.2, 0.8, 0.3];
//! let (mut best, mut indices) = ([0.0; 4], [0u32; 4]);
//! max_keys_and_indices(Segments::rows(&scores, 2, 4), 2, &mut best, &mut indices).run(&Env::cpu())?;
//!
//! assert_eq!(best, [0.9, 0.9, 0.8, 0.7]);
//! assert_eq!(indices, [1, 3, 2, 0]); // by default, ties go to the smaller index
//! # Ok::<(), cluster_topk::Error>(())
//! ```
//!
//! # Terms
//!
//! | term | meaning |
//! | --- | --- |
//! | key | a number that is compared, such as a score, a logit or a distance |
//! | segment | a row of keys. The segments of one call may have different lengths |
//! | item | a selected key, together with its index or its payload |
//! | best | largest or smallest, depending on the direction of the call |
//! | pitch | the row stride: the distance between the starts of adjacent rows, in elements |
//! | request | a description of one call, with its inputs, outputs and options |
//! | engine | the CPU or the GPU that runs a request |
//! | contract | the guarantees that you require: determinism, tie-break and output order |
//! | workspace | scratch memory on the GPU, which the caller allocates |
//!
//! # Where to find what
//!
//! | to do this | see |
//! | --- | --- |
//! | select the largest or smallest keys, with indices or payloads | the [functions](#functions) of this crate |
//! | describe dense, padded or ragged rows | [`Segments`] |
//! | pass `k` or the lengths as scalars or in buffers | [`args`] |
//! | control determinism, ties and output order | [`requirement`] and its [manual page](manual::requirements) |
//! | apply a mask, get the k-th key, or translate indices | the methods of [`Request`] |
//! | choose the CPU or a GPU | [`Env`] |
//! | select from rows that are sharded across devices | [`sharded`] |
//! | sample tokens from logits, or filter logits | [`sampling`] |
//! | get the top-k log-probabilities without a full log-softmax | [`sampling::log_softmax_topk`] |
//! | route tokens to the experts of an MoE layer | [`routing`] |
//! | merge the top-k results of shards or chunks | [`merging`] |
//! | set all but the best `k` keys to zero | [`sparsity`] |
//! | get the results of ragged rows without padding | [`packing`] |
//! | let the library allocate the outputs, on the CPU | [`Top`] |
//! | see which kernels a call would run, and why | [`Request::plan`], [`Plan`] |
//! | autotune the launch for your GPU | `tuning` |
//! | handle errors | [`Error`] |
//!
//! # Features
//!
//! | feature | default | what it adds | without it |
//! | --- | --- | --- | --- |
//! | `gpu` | yes | the GPU engine and its kernels: [`Gpu`], [`gpu`] | [`Env::best_available`] always uses the CPU |
//! | `rayon` | yes | multithreading in the CPU engine | the calling thread does all the work |
//! | `precompiled` | no | compiles the CPU engine once, as part of this crate, for all key types | each calling crate compiles the engine for its own key types, at its own optimisation level |
//! | `ndarray` | no | accepts ndarray arrays as input | |
//! | `serde` | no | serializes a [`Plan`]; serializes and deserializes a contract | |
//! | `nccl` | no | [`sharded`] calls over NCCL: `sharded::Nccl` | [`sharded`] connects threads, and connects GPUs through host memory |
//! | `cust` | no | accepts the streams and buffers of the cust crate, which needs a CUDA toolkit to build | |
//!
//! The types for requirements, target architectures, plans and errors are the same with any set of features.
//! The only exception is `Error::Driver`, which needs the `gpu` feature.
#![deny(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(not(feature = "gpu"), allow(dead_code, unused_imports, reason = "the GPU engine uses them"))]

pub mod args;
mod call;
#[cfg(feature = "gpu")]
mod composite;
mod cpu;
mod entry;
pub mod env;
mod error;
mod float_mode;
#[cfg(feature = "gpu")]
pub mod gpu;
#[cfg(feature = "gpu")]
mod graph;
mod ids;
mod job;
mod key;
mod logit;
pub mod manual;
pub mod memory;
pub mod merging;
mod owned;
pub mod packing;
mod payload;
pub mod plan;
pub mod request;
pub mod requirement;
pub mod routing;
mod rows;
pub mod sampling;
pub mod segments;
pub mod sharded;
pub mod sparsity;
mod table;
#[cfg(feature = "gpu")]
// This file is stored with the rest of the tuner. It cannot be a submodule of `gpu`, because it uses
// `request`, which is in a higher layer.
#[path = "gpu/tuning/request.rs"]
mod tune;
mod validate;

#[cfg(feature = "forced-level")]
#[doc(hidden)]
pub use cpu::FORCED_LEVEL;
#[doc(hidden)]
pub use cpu::try_filled_vec;
#[cfg(feature = "gpu")]
pub use cudarc;
pub use entry::{
    kth_largest, kth_smallest, max_indices, max_keys, max_keys_and_indices, max_pairs, min_indices, min_keys,
    min_keys_and_indices, min_pairs,
};
pub use env::Env;
pub use error::{ArgumentName, BufferName, Error, ShardError, ShardTerm, ThreadPoolError};
#[doc(hidden)]
pub use float_mode::in_default_float_mode;
#[cfg(feature = "gpu")]
pub use gpu::{Gpu, tuning};
pub use half;
pub use job::Job;
pub use key::{Direction, Key, KeyType, NanOrder};
pub use logit::Logit;
pub use owned::{MaskBits, Ragged, Top};
pub use payload::{Index, Payload};
pub use plan::Plan;
pub use request::{Request, select};
pub use segments::Segments;
pub use table::{Mask, MaskWord, PageTable};
#[doc(hidden)]
pub use validate::partial_checks;

/// The names that most programs need. Import them with `use cluster_topk::prelude::*`.
///
/// `Gpu`, `Mask`, `PageTable` and `NanOrder` are not included. Import those from the crate root.
pub mod prelude {
    pub use crate::args::{Constant, Deferred, DeferredSequence, Immediate, constant};
    pub use crate::entry::{
        kth_largest, kth_smallest, max_indices, max_keys, max_keys_and_indices, max_pairs, min_indices,
        min_keys, min_keys_and_indices, min_pairs,
    };
    pub use crate::env::Env;
    pub use crate::job::Job;
    pub use crate::request::select;
    pub use crate::requirement::{
        GpuToGpu, NotGuaranteed, PreferLargerIndex, PreferSmallerIndex, RunToRun, Sorted, SortedByIndex,
        StableSorted, Unsorted, Unspecified,
    };
    pub use crate::segments::Segments;
}

// Users may share these types between threads.
static_assertions::assert_impl_all!(Env: Send, Sync);
#[cfg(feature = "gpu")]
static_assertions::assert_impl_all!(Env<Gpu>: Send, Sync);
static_assertions::assert_impl_all!(Env<env::Cpu>: Send, Sync);
static_assertions::assert_impl_all!(Plan: Send, Sync);
static_assertions::assert_impl_all!(Error: Send, Sync);

/// Runs the examples in the README as doctests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
