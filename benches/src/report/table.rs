//! Formats a table as plain text or as Markdown.

/// A column's alignment and minimum width.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the names say it")]
pub enum Align {
    Left(usize),
    Right(usize),
}

/// A header row, and rows with the same number of cells.
#[derive(Debug)]
pub struct Table {
    head: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table with the column headings `head`, and no rows.
    #[must_use]
    pub fn new(head: &[&str]) -> Self {
        Self { head: head.iter().map(|&cell| cell.into()).collect(), rows: Vec::new() }
    }

    /// Appends a row, which should have one cell per column.
    pub fn push(&mut self, row: Vec<String>) {
        self.rows.push(row);
    }

    /// Formats the table for a terminal, with a space between the columns.
    #[must_use]
    pub fn text(&self, columns: &[Align]) -> String {
        let cell = |(text, align): (&String, &Align)| match *align {
            Align::Left(width) => format!("{text:<width$}"),
            Align::Right(width) => format!("{text:>width$}"),
        };
        let line = |row: &Vec<String>| Vec::from_iter(row.iter().zip(columns).map(cell)).join(" ") + "\n";
        [&self.head].into_iter().chain(&self.rows).map(line).collect()
    }

    /// Formats the table as Markdown. The result is empty if the table has no rows.
    #[must_use]
    pub fn markdown(&self) -> String {
        if self.rows.is_empty() {
            return String::new();
        }
        let rule = vec!["---".to_owned(); self.head.len()];
        let line = |row: &Vec<String>| format!("| {} |\n", row.join(" | "));
        [&self.head, &rule].into_iter().chain(&self.rows).map(line).collect()
    }
}
