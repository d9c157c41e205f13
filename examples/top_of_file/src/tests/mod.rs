//! Runs the program on files as people save them. NumPy wrote those in `cases`.

mod arrays;
mod input;
mod output;
mod text;

use crate::options::Options;
use clap::Parser;
use std::fs;
use std::io::{self, Write};
use std::process::ExitCode;

/// Runs the program with the words of `flags` on a file called `name`: whether it succeeds, and its standard
/// error.
fn run_into(stdout: &mut dyn Write, name: &str, file: &[u8], flags: &str) -> (bool, String) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join(name);
    fs::write(&path, file).unwrap();
    let path = path.to_str().unwrap();
    let options = Options::try_parse_from(["top", path].into_iter().chain(flags.split_whitespace())).unwrap();
    let mut stderr = Vec::new();
    let code = crate::run(&options, &mut io::empty(), stdout, &mut stderr);
    (code == ExitCode::SUCCESS, String::from_utf8(stderr).unwrap().replace(path, name))
}

/// The lines below `row,rank,index,key`, with spaces between them, and standard error.
#[track_caller]
fn answer(name: &str, file: impl AsRef<[u8]>, flags: &str) -> (String, String) {
    let mut stdout = Vec::new();
    let (succeeded, stderr) = run_into(&mut stdout, name, file.as_ref(), flags);
    assert!(succeeded, "{stderr}");
    let stdout = String::from_utf8(stdout).unwrap();
    (stdout.strip_prefix("row,rank,index,key\n").unwrap().trim_end().replace('\n', " "), stderr)
}

#[track_caller]
fn top(name: &str, file: impl AsRef<[u8]>, flags: &str) -> String {
    answer(name, file, flags).0
}

/// The message with which the file is refused.
#[track_caller]
fn refusal(name: &str, file: impl AsRef<[u8]>, flags: &str) -> String {
    let mut stdout = Vec::new();
    let (succeeded, stderr) = run_into(&mut stdout, name, file.as_ref(), flags);
    assert!(!succeeded && stdout.is_empty(), "accepted: {}", String::from_utf8_lossy(&stdout));
    assert!(stderr.len() < 4000, "a message of {} bytes", stderr.len());
    stderr.split_once(&format!("error: {name}: ")).unwrap().1.trim_end().into()
}

/// A `.npy` file with this header and data.
fn npy(descr: &str, fortran_order: &str, shape: &str, data: &[u8]) -> Vec<u8> {
    let header = format!("{{'descr': {descr}, 'fortran_order': {fortran_order}, 'shape': {shape}, }}\n");
    [b"\x93NUMPY\x01\x00", &(header.len() as u16).to_le_bytes()[..], header.as_bytes(), data].concat()
}
