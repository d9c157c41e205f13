//! What can go wrong, and what to write instead.

use candle_core::{DType, DeviceLocation, Shape};

/// Why a call was refused. Becomes a [`candle_core::Error`] by `?`.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The tensor has no dimension to select along.
    #[error("a scalar has no last dimension: write `.flatten_all()?`")]
    Scalar,
    /// More elements are asked for than a row has.
    #[error("k is {k}, but the last dimension has {length} elements: write `k.min({length})`")]
    KTooLarge {
        /// The number of elements asked for.
        k: usize,
        /// The size of the last dimension.
        length: usize,
    },
    /// The rows do not lie at one distance, or a row repeats one element.
    #[error(
        "the rows of a tensor of shape {shape:?} and strides {strides:?} are not evenly spaced: write `.contiguous()?`"
    )]
    NotContiguous {
        /// The shape of the tensor.
        shape: Shape,
        /// The distances between neighbouring elements of each dimension.
        strides: Vec<usize>,
    },
    /// The elements are of a type that nothing is selected by.
    #[error("elements of type {dtype:?} cannot be selected from: write `.to_dtype(DType::F32)?`")]
    DType {
        /// The type of the elements.
        dtype: DType,
    },
    /// There is neither one [`Sampler`](crate::Sampler) for each row of logits, nor a single one.
    #[error("there are {samplers} samplers for {rows} rows of logits: give one for each row, or one for all")]
    Samplers {
        /// The number of samplers.
        samplers: usize,
        /// The number of rows.
        rows: usize,
    },
    /// The tensor is on a device that this build has no engine for.
    #[error(
        "there is no engine for {device:?}: CUDA needs the feature `cuda`, and for Metal write `.to_device(&Device::Cpu)?`"
    )]
    Device {
        /// Where the tensor is.
        device: DeviceLocation,
    },
    /// The library refused the request.
    #[error(transparent)]
    TopK(#[from] cluster_topk::Error),
    /// candle could not allocate the results or reach the GPU.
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
