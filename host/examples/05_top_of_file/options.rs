//! The command line.

use clap::Parser;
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
    /// The tensor of a `.safetensors` file or the array of a `.npz` file; may be left out if the file has only one
    #[arg(long, value_name = "NAME")]
    pub(crate) tensor: Option<String>,
    /// Write `values.npy` and `indices.npy` into this folder instead of CSV to standard output
    #[arg(long, value_name = "FOLDER")]
    pub(crate) npy: Option<PathBuf>,
    /// Print to standard error which engine runs, how, and why
    #[arg(long)]
    pub(crate) plan: bool,
}
