//! Top-k selection and token sampling for [candle](candle_core) tensors, built on `cluster-topk`.
//!
//! [`TopK::largest`] and [`TopK::smallest`] return the top-k values and indices along the last dimension.
//! [`TopK::sample`] samples tokens from logits.
//!
//! ```
//! use candle_core::{Device, Tensor};
//! use cluster_topk_candle::TopK;
//!
//! let scores = Tensor::new(&[[0.1f32, 0.9, 0.4, 0.9], [0.7, 0.2, 0.8, 0.3]], &Device::Cpu)?;
//! let top = TopK::new();
//! let (values, indices) = top.largest(&scores, 2)?;
//! assert_eq!(values.to_vec2::<f32>()?, [[0.9, 0.9], [0.8, 0.7]]);
//! assert_eq!(indices.to_vec2::<u32>()?, [[1, 3], [2, 0]]); // equal scores by smaller index
//! # Ok::<(), candle_core::Error>(())
//! ```
//!
//! The supported data types are `u8`, `u32`, `i16`, `i32`, `i64`, `f16`, `bf16`, `f32` and `f64`. NaNs
//! compare greater than all other values. See [`Key`](cluster_topk::Key) for the exact order.
//!
//! # CUDA tensors
//!
//! With the `cuda` feature, CUDA tensors are processed on their GPU, in stream order with candle's own
//! operations. Calls are asynchronous: they return once the work is enqueued.
//!
//! A device created by `Device::new_cuda` uses a different stream on each thread. For such a device, this
//! crate runs on a separate stream, which it synchronizes with the calling thread's stream on the GPU.
//! Neither candle nor this crate synchronizes the streams of different threads, so call `Device::synchronize`
//! before you pass a tensor to another thread. A device created by `Device::new_cuda_with_stream` uses the
//! same stream on all threads.
#![deny(unsafe_code)]

mod cpu;
#[cfg(feature = "cuda")]
mod cuda;
mod error;
mod rows;
mod sample;

pub use cluster_topk;
pub use error::Error;
pub use sample::Sampler;

use candle_core::{D, Storage, Tensor};
use cluster_topk::requirement::{Contract, Requirements};
use cluster_topk::{Direction, Plan};
use rows::TensorCall;

/// Selects the largest or smallest elements along the last dimension of a tensor.
///
/// Each `TopK` has a [`Contract`], which sets the determinism, tie-break and output order of its selections.
///
/// Create a `TopK` once and reuse it. It caches an engine, with its loaded kernels, for each GPU that it has
/// been used on, and clones share that cache. The first call of each kind loads its kernels, which is only
/// slow if the driver has to compile PTX.
///
/// Calls cannot be captured in CUDA graphs. If you need graph capture, use `cluster_topk` directly.
#[derive(Clone, Debug)]
pub struct TopK {
    contract: Contract,
    #[cfg(feature = "cuda")]
    engines: cuda::EngineCache,
}

impl Default for TopK {
    fn default() -> Self {
        Self::new()
    }
}

impl TopK {
    /// Creates a `TopK` with the default contract, which gives the same results on every device.
    ///
    /// Ties go to the smaller index. The results are sorted, with equal elements in ascending index order.
    #[must_use]
    pub fn new() -> Self {
        Self {
            contract: <() as Requirements>::CONTRACT,
            #[cfg(feature = "cuda")]
            engines: cuda::EngineCache::default(),
        }
    }

    /// Changes the determinism, tie-break or output order, using the tokens in
    /// [`requirement`](cluster_topk::requirement).
    ///
    /// Settings that you pass no token for keep their current values. Weaker contracts are faster.
    ///
    /// ```
    /// use cluster_topk_candle::{TopK, cluster_topk::prelude::*};
    /// let top = TopK::new().require((NotGuaranteed, Unspecified, Sorted)); // as `torch.topk` does
    /// # let _ = top;
    /// ```
    #[must_use]
    pub fn require<R: Requirements>(self, requirement: R) -> Self {
        Self { contract: requirement.amend(self.contract), ..self }
    }

    /// Replaces the whole contract. Use this method when the contract is only known at run time.
    ///
    /// # Errors
    ///
    /// Returns [`IllegalContract`](cluster_topk::Error::IllegalContract) if the contract has a tie-break by
    /// index but its determinism level is not `GpuToGpu`.
    pub fn require_contract(self, contract: Contract) -> Result<Self, Error> {
        if contract.is_legal() {
            Ok(Self { contract, ..self })
        } else {
            Err(cluster_topk::Error::IllegalContract { contract }.into())
        }
    }

    /// Returns the `k` largest elements of each row, and their `u32` indices within the row.
    ///
    /// Rows run along the last dimension. If `keys` has shape (…, n), both results have shape (…, `k`) and
    /// are on the same device as `keys`. `k` must be between 0 and n. If candle tracks gradients for `keys`,
    /// gradients flow through the returned values, as they do for `sort_last_dim`.
    ///
    /// The selection reads the input in place, and the input does not have to be contiguous. The rows may
    /// have any constant stride, as after `narrow`, and may be the columns of a matrix, as after `t`.
    ///
    /// # Errors
    ///
    /// Returns an [`Error`] if `keys` or `k` is invalid. The message explains the problem and how to fix it.
    pub fn largest(&self, keys: &Tensor, k: usize) -> Result<(Tensor, Tensor), Error> {
        self.select(Direction::Largest, keys, k)
    }

    /// Returns the `k` smallest elements of each row, and their `u32` indices within the row.
    ///
    /// See [`largest`](Self::largest) for shapes, layouts and gradients.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`largest`](Self::largest).
    pub fn smallest(&self, keys: &Tensor, k: usize) -> Result<(Tensor, Tensor), Error> {
        self.select(Direction::Smallest, keys, k)
    }

    fn select(&self, direction: Direction, keys: &Tensor, k: usize) -> Result<(Tensor, Tensor), Error> {
        let call = TensorCall::new(self.contract, direction, keys, k)?;
        let (values, indices) = match &*keys.storage_and_layout().0 {
            Storage::Cpu(keys) => cpu::select(&call, keys),
            #[cfg(feature = "cuda")]
            Storage::Cuda(keys) => cuda::select(&call, &self.engines, keys),
            other => Err(Error::Device { device: other.device().location() }),
        }?;
        if !keys.track_op() {
            return Ok((values, indices));
        }
        // Gather the values again with candle, because only candle's own operations record gradients.
        Ok((keys.contiguous()?.gather(&indices, D::Minus1)?, indices))
    }

    /// Returns a printable [`Plan`] that describes how a call would run, and why.
    ///
    /// This method allocates the outputs of the call, but does not run the call.
    ///
    /// ```
    /// use candle_core::{DType, Device, Tensor};
    /// use cluster_topk_candle::{TopK, cluster_topk::Direction};
    /// let logits = Tensor::zeros((4, 32_000), DType::F32, &Device::Cpu)?;
    /// println!("{}", TopK::new().plan(Direction::Largest, &logits, 50)?);
    /// # Ok::<(), candle_core::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`largest`](Self::largest).
    pub fn plan(&self, direction: Direction, keys: &Tensor, k: usize) -> Result<Plan, Error> {
        let call = TensorCall::new(self.contract, direction, keys, k)?;
        let (storage, _) = keys.storage_and_layout();
        match &*storage {
            Storage::Cpu(keys) => cpu::plan(&call, keys),
            #[cfg(feature = "cuda")]
            Storage::Cuda(keys) => cuda::plan(&call, &self.engines, keys),
            other => Err(Error::Device { device: other.device().location() }),
        }
    }
}

/// Matches on the data type of `$storage`, and evaluates `$work` with `$keys` bound to its elements. `$types`
/// is the storage's enum, which has one variant per data type. For an unsupported type, the result is an
/// error that names the `dtype` of `$call`.
macro_rules! dispatch_dtype {
    ($call:expr, $storage:expr, $types:ident, $keys:ident => $work:expr) => {
        match $storage {
            $types::U8($keys) => $work,
            $types::U32($keys) => $work,
            $types::I16($keys) => $work,
            $types::I32($keys) => $work,
            $types::I64($keys) => $work,
            $types::BF16($keys) => $work,
            $types::F16($keys) => $work,
            $types::F32($keys) => $work,
            $types::F64($keys) => $work,
            _ => Err(Error::DType { dtype: $call.dtype }),
        }
    };
}
use dispatch_dtype;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
