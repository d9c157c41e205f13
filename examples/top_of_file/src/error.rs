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
    #[error("this is neither text nor a .npy, .npz or .safetensors file")]
    UnknownFormat,
    #[error("line {line}: a quote is not closed; if the line is not part of the table, pass --skip {line}")]
    OpenQuote { line: u64 },
    #[error(
        "line {line} has {given} cells, line {first} has {required}; for a title pass --skip, for other \
         separators --delimiter or --decimal-comma"
    )]
    Width { line: u64, given: usize, first: u64, required: usize },
    #[error(
        "line {line} may be numbers or the column names that pandas writes: pass --header or --no-header"
    )]
    NumericHeader { line: u64 },
    #[error("line {line} may be two integers or one fraction: pass --delimiter , or --decimal-comma")]
    CommaOrFraction { line: u64 },
    #[error("line {line}, column {column}: `{}` {fault}", excerpt(text, 40))]
    Cell { line: u64, column: usize, text: String, fault: Fault },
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

/// What is wrong with a cell of a text.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    #[error(
        "is not a number; if it is not meant to be one, see --header, --row-labels, --skip and --delimiter"
    )]
    NotANumber,
    #[error("is no value: the cell is empty; say what it stands for, as in --missing nan or --missing -inf")]
    Missing,
    #[error(
        "may be a fraction or thousands: pass --decimal-comma, or save the file without thousands separators"
    )]
    FractionOrThousands,
    #[error(
        "mixes points and commas, in itself, with earlier cells or with --decimal-comma: save the file without thousands separators"
    )]
    TwoMarks,
    #[error("is beyond the range of f64")]
    Overflow,
    #[error(
        "is an integer beyond 2^53, and neither i64 nor u64 holds all numbers of the file: pass --floats to round them to f64"
    )]
    Inexact,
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
