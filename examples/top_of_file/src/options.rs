//! The command line.

use clap::{Args, Parser};
use std::io::{self, IsTerminal};
use std::path::PathBuf;

/// Selects the largest or smallest entries of each row of an array.
#[derive(Parser)]
pub(crate) struct Options {
    /// A table as text, or a `.npy`, `.npz` or `.safetensors` file; `-` or none for standard input
    #[arg(required = io::stdin().is_terminal())]
    pub(crate) file: Option<PathBuf>,
    /// How many entries of each row
    #[arg(long, default_value_t = 5)]
    pub(crate) k: u32,
    /// The smallest entries instead of the largest
    #[arg(long)]
    pub(crate) smallest: bool,
    /// The tensor of a `.safetensors` file or the array of a `.npz` file; may be left out if the file has
    /// only one
    #[arg(long, value_name = "NAME")]
    pub(crate) tensor: Option<String>,
    /// Write `values.npy` and `indices.npy` into this folder instead of CSV to standard output
    #[arg(long, value_name = "FOLDER")]
    pub(crate) npy: Option<PathBuf>,
    /// Print to standard error which engine runs, how, and why
    #[arg(long)]
    pub(crate) plan: bool,
    #[command(flatten)]
    pub(crate) text: TextOptions,
}

#[derive(Args)]
#[command(next_help_heading = "Tables as text")]
pub(crate) struct TextOptions {
    /// What separates cells: a character, `tab` or `space` [default: semicolon, tab, comma or space, as
    /// found]
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter)]
    pub(crate) delimiter: Option<u8>,
    /// A comma is the decimal mark, as in 0,5
    #[arg(long)]
    pub(crate) decimal_comma: bool,
    /// The first line names the columns; comments and blank lines do not count [default: if it holds only
    /// names]
    #[arg(long)]
    pub(crate) header: bool,
    /// The first line holds numbers
    #[arg(long, conflicts_with = "header")]
    pub(crate) no_header: bool,
    /// The first column names the rows, and is not counted [default: if the header's first cell is empty]
    #[arg(long)]
    pub(crate) row_labels: bool,
    /// Ignore so many lines at the start, such as a title
    #[arg(long, value_name = "LINES", default_value_t = 0)]
    pub(crate) skip: u64,
    /// What an empty cell, NA, N/A, #N/A or null stands for, such as nan, -inf or 0
    #[arg(long, value_name = "NUMBER", allow_hyphen_values = true, value_parser = number)]
    pub(crate) missing: Option<String>,
    /// Round integers beyond 2^53 to f64 instead of keeping them exact
    #[arg(long)]
    pub(crate) floats: bool,
}

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" | b"\t" => Ok(b'\t'),
        b"space" | b" " => Ok(b' '),
        &[byte] if byte.is_ascii_punctuation() && !b"\".+-".contains(&byte) => Ok(byte),
        _ => Err("`tab`, `space` or a punctuation mark that is no quote, point or sign is required"),
    }
}

/// Keeps the text, since an integer may be too large for an f64.
fn number(text: &str) -> Result<String, std::num::ParseFloatError> {
    text.parse::<f64>().map(|_| text.into())
}
