//! Opens the input, and finds the reader for its format.

mod choose;
mod numpy;
mod safetensors;
mod text;

use crate::error::ReadError;
use crate::options::Options;
use crate::table::Table;
use indicatif::{ProgressBar, ProgressStyle};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::path::Path;

/// Files of so many bytes take long enough for a progress bar.
const LARGE: u64 = 64 << 20;

enum Format {
    Npy,
    Npz,
    Safetensors,
    Text,
}

/// Reads the file at `path`, or else `stdin`. `note` is told of every guess that a user may want to correct.
pub(crate) fn table(
    path: Option<&Path>,
    stdin: &mut dyn Read,
    options: &Options,
    note: &mut dyn FnMut(String),
) -> Result<Table, ReadError> {
    let file = match path.map(File::open).transpose()? {
        Some(mut file) => {
            if file.stream_position().is_ok() {
                file
            } else {
                copy(&mut file)?
            }
        }
        None => copy(stdin)?,
    };
    let bytes = file.metadata()?.len();
    // Standard error gets the bar, if it is a terminal.
    let progress = if bytes < LARGE { ProgressBar::hidden() } else { ProgressBar::new(bytes) };
    let style = ProgressStyle::with_template("reading {wide_bar} {bytes} of {total_bytes}");
    progress.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    let mut reader = BufReader::with_capacity(1 << 16, progress.wrap_read(file));
    let tensor = options.tensor.as_deref();
    let mut note = |text| progress.suspend(|| note(text));
    let table = match format(reader.fill_buf()?, path) {
        Format::Npy | Format::Text if tensor.is_some() => Err(ReadError::OneArray),
        Format::Npy => numpy::npy(reader, bytes),
        Format::Npz => numpy::npz(reader, tensor),
        Format::Safetensors => safetensors::read(reader, bytes, tensor),
        Format::Text => text::read(reader, &options.text, &mut note),
    };
    progress.finish_and_clear();
    table
}

/// What comes through a pipe, as a file: the readers seek, and a copy in memory would hold the array twice.
fn copy(pipe: &mut dyn Read) -> Result<File, ReadError> {
    let mut file = tempfile::tempfile().map_err(ReadError::Copy)?;
    io::copy(pipe, &mut file).map_err(ReadError::Copy)?;
    file.rewind()?;
    Ok(file)
}

/// The first bytes decide. Where they say nothing the name does, so that a damaged array is not reported as
/// bad text.
fn format(start: &[u8], path: Option<&Path>) -> Format {
    let extension = path.and_then(Path::extension).unwrap_or_default().to_ascii_lowercase();
    match (start, extension.to_str()) {
        ([0x93, b'N', b'U', b'M', b'P', b'Y', ..], _) => Format::Npy,
        ([b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..], _) => Format::Npz,
        // The length of the header in 8 bytes, and JSON.
        ([_, _, _, _, 0, 0, 0, 0, b'{', ..], _) | (_, Some("safetensors")) => Format::Safetensors,
        (_, Some("npy")) => Format::Npy,
        (_, Some("npz")) => Format::Npz,
        _ => Format::Text,
    }
}
