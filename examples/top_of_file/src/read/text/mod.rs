//! Reads a table of numbers from text.

mod layout;
mod lines;
mod numbers;

use crate::error::ReadError;
use crate::options::TextOptions;
use crate::table::{Shape, Table};
use layout::{Layout, used};
use lines::lines;
use numbers::{Numbers, is_integer};
use std::io::{Read, Seek};

pub(super) fn read(
    mut reader: impl Read + Seek,
    options: &TextOptions,
    note: &mut dyn FnMut(String),
) -> Result<Table, ReadError> {
    let mut numbers = Numbers::new(options);
    let Some(Layout { mut splitter, first, header, columns }) = Layout::of(&mut reader, options, note)?
    else {
        return Ok(Table { shape: Shape::new(&[0, 0])?, entries: numbers.entries()? });
    };
    if options.delimiter.is_none() && splitter.delimiter == b',' && !header {
        check_commas(&mut reader, options.skip, note)?;
    }
    let (mut rows, mut first_empty) = (0, None);
    for line in lines(&mut reader, if header { first } else { options.skip })? {
        let line = line?;
        let cells = splitter.cells(&line)?;
        if used(&cells) == 0 && (options.missing.is_none() || cells.len() < columns.end) {
            first_empty.get_or_insert(line.number);
            continue;
        }
        if cells.len() < columns.end || used(&cells) > columns.end {
            return Err(ReadError::Width {
                line: line.number,
                given: cells.len(),
                first,
                required: columns.end,
            });
        }
        for column in columns.clone() {
            numbers.push(cells[column], line.number, column + 1)?;
        }
        rows += 1;
    }
    if let Some(line) = first_empty {
        note(format!("rows of empty cells are not counted, first in line {line}; with --missing they are"));
    }
    Ok(Table { shape: Shape::new(&[rows, columns.len() as u64])?, entries: numbers.entries()? })
}

/// Where every line looks like `1,5`, the file may be one column with decimal commas. It is refused if that
/// is likely.
fn check_commas(
    reader: &mut (impl Read + Seek),
    skip: u64,
    note: &mut dyn FnMut(String),
) -> Result<(), ReadError> {
    let (mut first, mut odd, mut below_one) = (None, None, true);
    for line in lines(reader, skip)? {
        let line = line?;
        let Some((whole, fraction)) = line.text.trim().split_once(',') else { return Ok(()) };
        let digits = fraction.starts_with(|c: char| c.is_ascii_digit()) && !fraction.contains(['.', ',']);
        if !(is_integer(whole) && digits) {
            return Ok(());
        }
        first.get_or_insert(line.number);
        below_one &= whole == "0";
        // Nobody writes an integer as -0 or 05.
        if whole == "-0" || fraction.starts_with('0') && fraction.len() > 1 {
            odd.get_or_insert(line.number);
        }
    }
    if let Some(line) = odd.or(first.filter(|_| below_one)) {
        return Err(ReadError::CommaOrFraction { line });
    }
    note(
        "the comma is taken to separate two columns; --delimiter , or --decimal-comma says which is meant"
            .into(),
    );
    Ok(())
}
