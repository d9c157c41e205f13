//! Writes the output file of `--fit`, which has the timings of complete calls and a comment for each failed
//! launch.

use super::compare;
use cluster_topk_benches::results::{self, Row};
use std::error::Error;
use std::fs::File;
use std::io::{self, Write};
use std::mem;
use std::path::PathBuf;

/// The output file of `--fit`. An existing file is replaced only once there is something to write.
pub(crate) struct FitFile {
    path: PathBuf,
    /// The seed that chose or ordered the calls, if they are random.
    seed: Option<u64>,
    file: Option<File>,
    has_columns: bool,
    /// The timings of the call that is being measured.
    rows: Vec<Row>,
}

impl FitFile {
    pub(crate) const fn new(path: PathBuf, seed: Option<u64>) -> Self {
        Self { path, seed, file: None, has_columns: false, rows: Vec::new() }
    }

    pub(crate) fn add(&mut self, row: Row) {
        self.rows.push(row);
    }

    /// Appends the timings of the current call in a single write, so that a killed run leaves only complete
    /// calls.
    pub(crate) fn end_call(&mut self) -> Result<(), Box<dyn Error>> {
        let mut text = Vec::new();
        results::write(&mem::take(&mut self.rows), &mut text)?;
        let text = String::from_utf8(text)?;
        let Some((_columns, rows)) = text.split_once('\n') else { return Ok(()) };
        let has_columns = mem::replace(&mut self.has_columns, true);
        Ok(self.append(if has_columns { rows } else { &text })?)
    }

    /// Appends a comment immediately.
    pub(crate) fn note(&mut self, comment: &str) -> io::Result<()> {
        self.append(&format!("{comment}\n"))
    }

    fn append(&mut self, text: &str) -> io::Result<()> {
        if let Some(file) = &mut self.file {
            return file.write_all(text.as_bytes());
        }
        let seed = self.seed.map_or(String::new(), |seed| format!("# seed: {seed}\n"));
        let first = format!("{}\n{seed}{text}", compare::origin());
        self.file.insert(File::create(&self.path)?).write_all(first.as_bytes())
    }
}
