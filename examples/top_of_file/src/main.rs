//! Selects the top of each row of an array in a file, and writes it as CSV or as `.npy` files.
//!
//! ```text
//! cargo run --release --package top-of-file -- --k 3 scores.csv
//! cargo run --release --package top-of-file -- --k 3 --smallest host/examples/data/digits.npy
//! cargo run --release --package top-of-file -- --tensor lm_head.weight model.safetensors
//! cut -f 2- scores.tsv | cargo run --release --package top-of-file -- --k 3
//! ```
//!
//! It reads a file or standard input, and tells the format by the first bytes:
//!
//! | format | contents |
//! | --- | --- |
//! | text, such as `.csv` or `.tsv` | rows of numbers, all of one length, in UTF-8 or UTF-16 |
//! | `.npy` | an array of integers or floats, in any order of dimensions and bytes |
//! | `.npz`, `.safetensors` | arrays of integers or floats, of which `--tensor` names one |
//!
//! The last dimension of an array is a row; all dimensions before it count rows. Standard output gets a line
//! `row,rank,index,key` per item. With `--npy` two arrays are written instead, which keep the dimensions
//! before the last. Every NaN ranks above +∞, as in NumPy. Of equal entries the first is preferred.
//!
//! In text, semicolons, tabs, commas or spaces separate the cells. Blank lines, comments (`# …`) and empty
//! columns at the end are skipped. A line of names at the top is a header, and if its first cell is empty,
//! the first column holds labels. Numbers are read as f64, or as i64 or u64 if an integer is beyond 2^53.
//! Where a file can be read in two ways, the program stops and names the option that decides:
//!
//! | file | option |
//! | --- | --- |
//! | starts with `0,1,2,…`, as pandas names columns | `--header` or `--no-header` |
//! | has lines such as `0,5` or `1,05`, or cells such as `1,234` | `--decimal-comma` or `--delimiter` |
//! | has empty cells | `--missing` |
//! | has integers beyond 2^53 among fractions | `--floats` |
//!
//! Lines such as `1,5` are two integers, with a note on standard error. A column of numeric labels that has a
//! name is recognised only by `--row-labels`. What comes through a pipe is first copied to a temporary file.

mod error;
mod options;
mod read;
mod table;
#[cfg(test)]
mod tests;
mod write;

use clap::Parser;
use cluster_topk::{Direction, prelude::*, select};
use options::Options;
use std::error::Error;
use std::io::{self, Read, Write};
use std::path::Path;
use std::process::ExitCode;
use table::{Entry, Shape, Table, with_entries, zeros};

fn main() -> ExitCode {
    run(&Options::parse(), &mut io::stdin().lock(), &mut io::stdout().lock(), &mut io::stderr())
}

/// The program, with the standard streams as arguments.
fn run(options: &Options, stdin: &mut dyn Read, stdout: &mut dyn Write, stderr: &mut dyn Write) -> ExitCode {
    // Not by `eprintln`, which panics where nobody listens.
    let mut say = |message: String| drop(writeln!(stderr, "{message}"));
    match top_of_file(options, stdin, stdout, &mut say) {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            say(format!("error: {e}"));
            ExitCode::FAILURE
        }
    }
}

fn top_of_file(
    options: &Options,
    stdin: &mut dyn Read,
    stdout: &mut dyn Write,
    say: &mut dyn FnMut(String),
) -> Result<(), Box<dyn Error>> {
    let path = options.file.as_deref().filter(|path| path.as_os_str() != "-");
    let name = path.map_or("standard input".into(), Path::to_string_lossy);
    let mut note = |text| say(format!("note: {name}: {text}"));
    let Table { shape, entries } =
        read::table(path, stdin, options, &mut note).map_err(|e| format!("{name}: {e}"))?;
    if shape.len() == 0 {
        note("the file is empty: it holds no numbers".into());
    }
    with_entries!(entries, entries => top(entries, &shape, options, stdout, say))
}

/// Selects from the rows of an array, and writes the answer.
fn top<K: Entry>(
    mut entries: Vec<K>,
    shape: &Shape,
    options: &Options,
    stdout: &mut dyn Write,
    say: &mut dyn FnMut(String),
) -> Result<(), Box<dyn Error>> {
    // `nan_order` would put all NaNs at one end, but still order them there by sign and payload.
    entries.iter_mut().for_each(|entry| *entry = entry.with_plain_nan());
    // An array without entries may have more rows or columns than a call takes.
    let (rows, columns) = if entries.is_empty() { (0, 0) } else { (shape.rows, shape.columns) };
    // A row has `columns` entries to give, so the output needs no more room.
    let k = shape.columns.min(options.k as usize);
    let mut keys = zeros::<K>(rows * k)?;
    let mut indices = zeros::<u32>(rows * k)?;
    let env = Env::best_available();
    let segments = Segments::rows(&entries, rows, columns);
    let direction = if options.smallest { Direction::Smallest } else { Direction::Largest };
    let request = select(direction, segments, k).keys_and_indices(&mut keys, &mut indices);
    if options.plan {
        say(request.plan(&env)?.to_string());
    }
    request.run(&env)?;

    match &options.npy {
        Some(folder) => write::npy(folder, &shape.leading, k, &keys, &indices),
        None => match write::csv(stdout, k, &keys, &indices) {
            // The reader has seen enough, as `head` has after ten lines.
            Err(e) if e.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            result => result.map_err(|e| format!("standard output: {e}").into()),
        },
    }
}
