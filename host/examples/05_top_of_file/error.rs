//! What can be wrong with a file.

use std::io;

/// Why a file was not read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("the name must end in .csv, .npy or .safetensors")]
    UnknownFormat,
    #[error("--tensor is for .safetensors files: this format holds one array")]
    OneArray,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Csv(#[from] csv::Error),
    #[error("line {line}, column {column}: `{text}` is not a number")]
    NotANumber { line: u64, column: usize, text: String },
    #[error("the header cannot be read: {0}")]
    Header(String),
    #[error("the file is truncated: {required} bytes are required, it has {given}")]
    Truncated { required: u64, given: u64 },
    #[error("the entries are of type {0}: integers of 1 to 8 bytes, f16, bf16, f32 or f64 are required")]
    Type(String),
    #[error("the array is stored column by column: save it with numpy.ascontiguousarray")]
    ColumnByColumn,
    #[error("the array is a single number: one or more dimensions are required")]
    NoDimension,
    #[error("the array is too large for the memory")]
    TooLarge,
    #[error("name a tensor with --tensor; the file has{tensors}")]
    TensorNotNamed { tensors: String },
    #[error("there is no tensor `{name}`; the file has{tensors}")]
    NoSuchTensor { name: String, tensors: String },
}
