//! Splits text into lines, and lines into cells.
//!
//! The CSV parser gets one line at a time: so an open quote cannot swallow rows, and lines are counted as an
//! editor counts them.

use crate::error::ReadError;
use csv_core::{ReadRecordResult, ReaderBuilder};
use encoding_rs_io::DecodeReaderBytesBuilder;
use std::io::{BufRead, BufReader, Read, Seek};

/// A line without its end.
pub(super) struct Line {
    /// From 1.
    pub(super) number: u64,
    pub(super) text: String,
}

/// The lines after the first `skip`, without comments and blank lines. LF, CRLF or CR ends a line.
pub(super) fn lines(
    reader: &mut (impl Read + Seek),
    skip: u64,
) -> Result<impl Iterator<Item = Result<Line, ReadError>>, ReadError> {
    reader.rewind()?;
    let decoded = DecodeReaderBytesBuilder::new().strip_bom(true).build(reader);
    let texts = BufReader::new(decoded).split(b'\n').flat_map(|bytes| match bytes {
        Err(e) => vec![Err(e.into())],
        Ok(bytes) if bytes.contains(&0) => vec![Err(ReadError::UnknownFormat)],
        // Only names can be in another encoding, and they are not used.
        Ok(bytes) => String::from_utf8_lossy(&bytes)
            .trim_end_matches('\r')
            .split('\r')
            .map(|text| Ok(text.into()))
            .collect(),
    });
    let lines = texts.zip(1..).map(|(text, number)| text.map(|text| Line { number, text }));
    Ok(lines
        .filter(move |line| !line.as_ref().is_ok_and(|line| line.number <= skip || is_remark(&line.text))))
}

/// `#N/A` is a cell, and a line of tabs is a row of empty cells. `sep=;` is a hint for Excel.
fn is_remark(text: &str) -> bool {
    let text = text.trim_matches(' ');
    matches!(text.as_bytes(), [] | [b'#'] | [b'#', b' ' | b'#', ..] | [b's', b'e', b'p', b'=', _])
}

/// Splits lines at one delimiter. A space stands for any number of spaces and tabs.
pub(super) struct Splitter {
    pub(super) delimiter: u8,
    parser: csv_core::Reader,
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Splitter {
    pub(super) fn new(delimiter: u8) -> Self {
        let parser = ReaderBuilder::new().delimiter(delimiter).build();
        Self { delimiter, parser, bytes: Vec::new(), ends: Vec::new() }
    }

    /// The cells, without quotes and the white space around them.
    pub(super) fn cells(&mut self, line: &Line) -> Result<Vec<&str>, ReadError> {
        let spaces = self.delimiter == b' ';
        let text = if spaces { line.text.replace('\t', " ") + "\n" } else { format!("{}\n", line.text) };
        self.bytes.resize(text.len(), 0);
        self.ends.resize(text.bytes().filter(|&byte| byte == self.delimiter).count() + 1, 0);
        self.parser.reset();
        let (ReadRecordResult::Record, _, _, count) =
            self.parser.read_record(text.as_bytes(), &mut self.bytes, &mut self.ends)
        else {
            return Err(ReadError::OpenQuote { line: line.number });
        };
        let mut start = 0;
        let cells = self.ends[..count].iter().map(|&end| {
            let cell = str::from_utf8(&self.bytes[std::mem::replace(&mut start, end)..end]);
            // The parser leaves the quotes that follow a space.
            cell.unwrap_or_default().trim().trim_matches('"')
        });
        Ok(cells.filter(|cell| !(spaces && cell.is_empty())).collect())
    }
}
