//! Reads the comma-separated output of the benchmarks and of the emulated driver.

use csv::{ReaderBuilder, StringRecord};

/// Splits every line of `text` at its commas, including comments and headers. Quotation marks are ordinary
/// characters, because these programs never quote a field, and a comment may contain an unmatched one.
pub(crate) fn records(text: &str) -> impl Iterator<Item = StringRecord> {
    let reader =
        ReaderBuilder::new().has_headers(false).flexible(true).quoting(false).from_reader(text.as_bytes());
    reader.into_records().map(|record| record.expect("text in memory, with any number of cells"))
}

/// Joins `cells` with commas, which reverses [`records`] for one line.
pub(crate) fn line<'c>(cells: impl IntoIterator<Item = &'c str>) -> String {
    Vec::from_iter(cells).join(",")
}
