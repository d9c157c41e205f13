//! Finds where the numbers of a text are: its delimiter, its header, and the columns that hold none.

use super::lines::{Line, Splitter, lines};
use super::numbers::is_missing;
use crate::error::ReadError;
use crate::options::TextOptions;
use std::io::{Read, Seek};
use std::ops::Range;

pub(super) struct Layout {
    pub(super) splitter: Splitter,
    /// The number of the first line that has cells.
    pub(super) first: u64,
    /// Whether that line names the columns.
    pub(super) header: bool,
    /// The cells of a line that are numbers. Those after them are empty, if there are any.
    pub(super) columns: Range<usize>,
}

impl Layout {
    /// `None` if the text has nothing but delimiters.
    pub(super) fn of(
        reader: &mut (impl Read + Seek),
        options: &TextOptions,
        note: &mut dyn FnMut(String),
    ) -> Result<Option<Self>, ReadError> {
        let filled = |line: &Line| line.text.contains(|c: char| !c.is_whitespace() && !",;\"".contains(c));
        let top = lines(reader, options.skip)?.filter(|line| line.as_ref().map_or(true, filled));
        let top = top.take(2).collect::<Result<Vec<_>, _>>()?;
        let Some(first) = top.first() else { return Ok(None) };
        let mut splitter = Splitter::new(options.delimiter.unwrap_or_else(|| delimiter(&top, options)));

        let cells = splitter.cells(first)?;
        let corner = cells.first() == Some(&"");
        let names = cells.iter().filter(|cell| !cell.is_empty());
        let header = if options.header || options.no_header {
            options.header
        } else if top.len() > 1 && names.clone().zip(0u64..).all(|(name, i)| *name == i.to_string()) {
            return Err(ReadError::NumericHeader { line: first.number });
        } else {
            names.clone().all(|name| is_name(name))
        };
        // With `--header` a user may mean a comment above this line.
        if header && !(options.header && first.number - 1 == options.skip) {
            note(format!("line {} is taken as the header", first.number));
        }
        if header && corner && !options.row_labels {
            note("column 1 has no name, and is taken as the labels of the rows".into());
        }
        let start = usize::from(options.row_labels || header && corner);

        // Columns at the end count unless they are empty in every line. In most files the first line settles
        // that.
        let (width, mut end) = (cells.len(), start);
        for line in lines(reader, first.number - 1)? {
            end = end.max(used(&splitter.cells(&line?)?).min(width));
            if end >= width {
                break;
            }
        }
        Ok(Some(Self { splitter, first: first.number, header, columns: start..end }))
    }
}

/// How many cells there are without the empty ones at the end.
pub(super) fn used(cells: &[&str]) -> usize {
    cells.iter().rposition(|cell| !cell.is_empty()).map_or(0, |last| last + 1)
}

/// The first candidate that splits the second line, or else the first: a header's names may hold any
/// character.
fn delimiter(top: &[Line], options: &TextOptions) -> u8 {
    // Commas come after the delimiters that go with decimal commas.
    let candidates: &[u8] = if options.decimal_comma { b";\t " } else { b";\t, " };
    let splits = |line: &Line, delimiter: u8| {
        let line = Line { number: line.number, text: line.text.trim().into() };
        // In `1,<tab>2` the tab only aligns.
        let cut = |cells: Vec<&str>| cells.len() > 1 && !cells[0].ends_with(',');
        let spaced_name = delimiter == b' ' && top.len() > 1 && line.number == top[0].number;
        !spaced_name && Splitter::new(delimiter).cells(&line).is_ok_and(cut)
    };
    let found =
        top.iter().rev().find_map(|line| candidates.iter().find(|&&delimiter| splits(line, delimiter)));
    found.copied().unwrap_or(if options.decimal_comma { b';' } else { b',' })
}

/// Not `nan` or `NA`, a damaged number such as `$12` or `12x`, or a spreadsheet's `#DIV/0!`.
fn is_name(cell: &str) -> bool {
    let word = cell.chars().find(|c| c.is_alphanumeric()).is_some_and(char::is_alphabetic);
    word && cell.parse::<f64>().is_err() && !is_missing(cell) && !cell.ends_with('!')
}
