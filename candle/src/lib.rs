//! Top-k along the last dimension of [candle](candle_core) tensors: values and indices, by `cluster-topk`.
//! [`TopK::sample`] draws tokens.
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
//! Keys are `u8 u32 i16 i32 i64 f16 bf16 f32 f64`, ordered as [`Key`](cluster_topk::Key) says: NaNs are the
//! largest.
//!
//! # CUDA tensors
//!
//! With the feature `cuda` tensors on a GPU are searched there, in order with candle's own work; a call
//! returns when its work is enqueued.
//!
//! A device of `Device::new_cuda` has another stream on each thread. The engine has a stream of its own for
//! it, and the two wait for each other on the GPU. candle leaves the order among the threads' streams to you,
//! and so does this crate: before a tensor passes to another thread, call `Device::synchronize`.
//! `Device::new_cuda_with_stream` has one stream for all.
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
use rows::Call;

/// Selects the largest or smallest elements along the last dimension, under one contract.
///
/// Make one and keep it: it holds the engine of each GPU that it has met, with the kernels loaded. Clones
/// share them. The first call of each kind loads its kernels, which is slow only if the driver must compile
/// PTX. Calls cannot be captured into CUDA graphs: use `cluster_topk` directly for that.
#[derive(Clone, Debug)]
pub struct TopK {
    contract: Contract,
    #[cfg(feature = "cuda")]
    engines: cuda::Engines,
}

impl Default for TopK {
    fn default() -> Self {
        Self::new()
    }
}

impl TopK {
    /// The default contract: of equal elements those with smaller indices are selected, the results are
    /// sorted, and equal ones are in the order of their indices. They are the same on every device.
    #[must_use]
    pub fn new() -> Self {
        Self {
            contract: <() as Requirements>::CONTRACT,
            #[cfg(feature = "cuda")]
            engines: cuda::Engines::default(),
        }
    }

    /// Changes the contract on the axes that these tokens of [`requirement`](cluster_topk::requirement) name.
    /// Weaker contracts are faster.
    ///
    /// ```
    /// use cluster_topk_candle::{TopK, cluster_topk::prelude::*};
    /// let sampler = TopK::new().require((NotGuaranteed, Unspecified, Sorted)); // as `torch.topk` does
    /// # let _ = sampler;
    /// ```
    #[must_use]
    pub fn require<R: Requirements>(self, requirement: R) -> Self {
        Self { contract: requirement.amend(self.contract), ..self }
    }

    /// Replaces the contract by one that is known at run time.
    ///
    /// # Errors
    ///
    /// [`IllegalContract`](cluster_topk::Error::IllegalContract) for a tie-break toward an index without
    /// determinism from GPU to GPU.
    pub fn require_contract(self, contract: Contract) -> Result<Self, Error> {
        if contract.is_legal() {
            Ok(Self { contract, ..self })
        } else {
            Err(cluster_topk::Error::IllegalContract { contract }.into())
        }
    }

    /// The `k` largest elements of each row, and their indices in it, as `u32`.
    ///
    /// A row is the last dimension: for `keys` of shape (…, n) both results have the shape (…, `k`), 0 ≤ `k`
    /// ≤ n, and lie on the device of `keys`. If candle tracks the keys, the values carry their gradient, as
    /// those of `sort_last_dim` do.
    ///
    /// The elements are read where they are. Rows may lie at any one distance, as after `narrow`, and may be
    /// columns of a matrix, as after `t`.
    ///
    /// # Errors
    ///
    /// [`Error`] says what is wrong with `keys` or `k`, and what to write instead.
    pub fn largest(&self, keys: &Tensor, k: usize) -> Result<(Tensor, Tensor), Error> {
        self.select(Direction::Largest, keys, k)
    }

    /// The `k` smallest elements of each row, and their indices in it; else as [`largest`](Self::largest).
    ///
    /// # Errors
    ///
    /// As [`largest`](Self::largest).
    pub fn smallest(&self, keys: &Tensor, k: usize) -> Result<(Tensor, Tensor), Error> {
        self.select(Direction::Smallest, keys, k)
    }

    fn select(&self, direction: Direction, keys: &Tensor, k: usize) -> Result<(Tensor, Tensor), Error> {
        let call = Call::new(self.contract, direction, keys, k)?;
        let (values, indices) = match &*keys.storage_and_layout().0 {
            Storage::Cpu(keys) => cpu::select(&call, keys),
            #[cfg(feature = "cuda")]
            Storage::Cuda(keys) => cuda::select(&call, &self.engines, keys),
            other => Err(Error::Device { device: other.device().location() }),
        }?;
        if !keys.track_op() {
            return Ok((values, indices));
        }
        // Only candle's own functions record a gradient.
        Ok((keys.contiguous()?.gather(&indices, D::Minus1)?, indices))
    }

    /// What a call would do, and why, as a [`Plan`] that can be printed. The results of such a call are
    /// allocated, but not written.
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
    /// As [`largest`](Self::largest).
    pub fn plan(&self, direction: Direction, keys: &Tensor, k: usize) -> Result<Plan, Error> {
        let call = Call::new(self.contract, direction, keys, k)?;
        let (storage, _) = keys.storage_and_layout();
        match &*storage {
            Storage::Cpu(keys) => cpu::plan(&call, keys),
            #[cfg(feature = "cuda")]
            Storage::Cuda(keys) => cuda::plan(&call, &self.engines, keys),
            other => Err(Error::Device { device: other.device().location() }),
        }
    }
}

/// Evaluates `$work` with `$keys` bound to the elements of the call's storage, whatever their type.
macro_rules! for_each_type {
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
use for_each_type;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
