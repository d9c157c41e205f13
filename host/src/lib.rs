//! Segmented top-k: the `k` largest or smallest keys of many independent segments, with values or indices,
//! under a determinism, tie-break and ordering contract that the type system checks.
//!
//! ```
//! use cluster_topk::prelude::*;
//!
//! // Two rows of four scores; the best two of each, and where they are.
//! let scores = [0.1f32, 0.9, 0.4, 0.9, 0.7, 0.2, 0.8, 0.3];
//! let (mut best, mut indices) = ([0.0; 4], [0u32; 4]);
//! max_keys_and_indices(Segments::rows(&scores, 2, 4), 2, &mut best, &mut indices).run(&Env::cpu())?;
//!
//! assert_eq!(best, [0.9, 0.9, 0.8, 0.7]);
//! assert_eq!(indices, [1, 3, 2, 0]); // equal scores by smaller index: the default contract pins them
//! # Ok::<(), cluster_topk::Error>(())
//! ```
//!
//! # The parts of a request
//!
//! | decision | where |
//! | --- | --- |
//! | largest or smallest; keys, pairs, indices | the [entry points](#functions) |
//! | where the segments are | [`Segments`] |
//! | how many items, how long a segment: constant, immediate, deferred | [`args`] |
//! | which items, in what order | [`requirement`], explained in the [manual](manual::requirements) |
//! | masks, thresholds, mapped indices | methods of [`Request`] |
//! | which engine, which architectures | [`Env`] |
//! | one segment on several devices | [`sharded`] |
//! | from logits to tokens | [`sampling`] |
//! | group-limited expert routing | [`routing`] |
//! | a search over shards or chunks | [`merging`] |
//! | zeros for all but the best keys | [`sparsity`] |
//! | results of ragged segments without padding | [`packing`] |
//! | one call that allocates its results | [`Top`] |
//! | what would run, and why | [`Request::plan`], [`Plan`] |
//! | the launch that is the fastest on this GPU | `tuning` |
//! | what can go wrong | [`Error`] |
//!
//! # Features
//!
//! | feature | default | what it adds | without it |
//! | --- | --- | --- | --- |
//! | `gpu` | yes | the GPU engine with its device code, [`Gpu`], [`gpu`] | [`Env::best_available`] is the CPU engine |
//! | `rayon` | yes | several threads for the CPU engine | the calling thread does the work |
//! | `precompiled` | no | the CPU engine for all key types, compiled once with this crate | each crate that calls it compiles it, for its own key types and at its own optimisation level |
//! | `ndarray` | no | arrays of the crate ndarray as segments | |
//! | `serde` | no | a [`Plan`] can be serialized, a contract also deserialized | |
//! | `nccl` | no | [`sharded`] calls through NCCL: `sharded::Nccl` | [`sharded`] connects threads, and GPUs through host memory |
//! | `cust` | no | streams and buffers of the crate cust, which needs a CUDA toolkit to build | |
//!
//! Requirements, target architectures and plans are the same in every build. So are errors, except that
//! `Error::Driver` needs the feature `gpu`.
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
// It lies with the rest of the tuner, but stands above `request`, which `gpu` does not know.
#[path = "gpu/tuning/request.rs"]
mod tune;
mod validate;

#[cfg(feature = "forced-level")]
#[doc(hidden)]
pub use cpu::FORCED_LEVEL;
#[doc(hidden)]
pub use cpu::filled;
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
pub use validate::numbers;

/// What most calls need, for `use cluster_topk::prelude::*`. `Gpu`, `Mask`, `PageTable` and `NanOrder` are in
/// the crate's root.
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

// Engines, environments and plans are shared between threads.
static_assertions::assert_impl_all!(Env: Send, Sync);
#[cfg(feature = "gpu")]
static_assertions::assert_impl_all!(Env<Gpu>: Send, Sync);
static_assertions::assert_impl_all!(Env<env::Cpu>: Send, Sync);
static_assertions::assert_impl_all!(Plan: Send, Sync);
static_assertions::assert_impl_all!(Error: Send, Sync);

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
