//! The error type, whose messages suggest how to fix a call.

use candle_core::{DType, DeviceLocation, Shape};

/// The error type of this crate. The `?` operator converts it to a [`candle_core::Error`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The tensor is a scalar, so it has no dimension to select along.
    #[error("a scalar has no last dimension: write `.flatten_all()?`")]
    Scalar,
    /// `k` is greater than the size of the last dimension.
    #[error("k is {k}, but the last dimension has {length} elements: write `k.min({length})`")]
    KTooLarge {
        /// The requested number of elements.
        k: usize,
        /// The size of the last dimension.
        length: usize,
    },
    /// The rows are not evenly spaced in memory, or the last dimension is broadcast (its stride is 0).
    #[error(
        "the rows of a tensor of shape {shape:?} and strides {strides:?} are not evenly spaced: write `.contiguous()?`"
    )]
    NotContiguous {
        /// The shape of the tensor.
        shape: Shape,
        /// The strides of the tensor, in elements.
        strides: Vec<usize>,
    },
    /// The data type of the tensor is not supported. Sampling supports only `f32`, `f16` and `bf16`.
    #[error("elements of type {dtype:?} cannot be selected from: write `.to_dtype(DType::F32)?`")]
    DType {
        /// The data type of the tensor.
        dtype: DType,
    },
    /// The number of [`Sampler`](crate::Sampler)s is neither 1 nor the number of rows of logits.
    #[error("there are {samplers} samplers for {rows} rows of logits: give one for each row, or one for all")]
    Samplers {
        /// The number of samplers.
        samplers: usize,
        /// The number of rows.
        rows: usize,
    },
    /// The tensor is on a device that this build does not support.
    #[error(
        "there is no engine for {device:?}: CUDA needs the feature `cuda`, and for Metal write `.to_device(&Device::Cpu)?`"
    )]
    Device {
        /// The device of the tensor.
        device: DeviceLocation,
    },
    /// `cluster-topk` returned an error.
    #[error(transparent)]
    TopK(#[from] cluster_topk::Error),
    /// candle returned an error, for example because it could not allocate the outputs or access the GPU.
    #[error(transparent)]
    Candle(#[from] candle_core::Error),
}

impl From<Error> for candle_core::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Candle(error) => error,
            error => Self::wrap(error),
        }
    }
}
