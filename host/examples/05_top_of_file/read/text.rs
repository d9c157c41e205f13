//! Reads text.

use crate::error::ReadError;
use crate::table::{Shape, Table};
use std::io::Read;

/// Reads numbers; the reader itself refuses rows of unequal length.
pub(crate) fn read(reader: impl Read) -> Result<Table, ReadError> {
    let mut reader = csv::ReaderBuilder::new().has_headers(false).trim(csv::Trim::All).from_reader(reader);
    let (mut rows, mut columns, mut entries) = (0, 0, Vec::<f64>::new());
    for record in reader.records() {
        let record = record?;
        rows += 1;
        columns = record.len() as u64;
        for (column, text) in record.iter().enumerate() {
            entries.push(text.parse().map_err(|_| ReadError::NotANumber {
                // Blank lines before a record count as part of it.
                line: record.position().map_or(rows, csv::Position::line),
                column: column + 1,
                text: crate::error::excerpt(text, 40),
            })?);
        }
    }
    Ok(Table { shape: Shape::new(&[rows, columns])?, entries: entries.into() })
}
