//! What can be wrong with a file.

use std::fmt::Display;
use std::io;

/// Why a file was not read. Whatever a message quotes from the file is an [`excerpt`].
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("--tensor is for .npz and .safetensors files: this format holds one array")]
    OneArray,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("cannot be copied to a temporary file: {0}")]
    Copy(io::Error),
    #[error(transparent)]
    Csv(#[from] csv::Error),
    #[error("line {line}, column {column}: `{text}` is not a number")]
    NotANumber { line: u64, column: usize, text: String },
    #[error("the header cannot be read: {}", excerpt(.0, 200))]
    Header(String),
    #[error("the archive cannot be read: {}", excerpt(.0, 200))]
    Archive(#[from] zip::result::ZipError),
    #[error("the archive holds no .npy file: save a spreadsheet as CSV, and a model as .safetensors")]
    NoArray,
    #[error("the file is truncated: {required} bytes are required, it has {given}")]
    Truncated { required: u64, given: u64 },
    #[error("the entries are of type {}: integers of 1 to 8 bytes, f16, bf16, f32 or f64 are required", excerpt(.0, 80))]
    Type(String),
    #[error("the array is a single number: one or more dimensions are required")]
    NoDimension,
    #[error("the array is too large for the memory")]
    TooLarge,
    #[error("name a tensor with --tensor; the file has{tensors}")]
    TensorNotNamed { tensors: String },
    #[error("there is no tensor `{}`; the file has{tensors}", excerpt(name, 120))]
    NoSuchTensor { name: String, tensors: String },
}

/// The first `length` characters, with escapes for those that would move a terminal's cursor.
pub(crate) fn excerpt(text: impl Display, length: usize) -> String {
    let mut excerpt = String::new();
    for (i, c) in text.to_string().chars().enumerate() {
        if i == length {
            return excerpt + "…";
        } else if c.is_control() {
            excerpt.extend(c.escape_default());
        } else {
            excerpt.push(c);
        }
    }
    excerpt
}
