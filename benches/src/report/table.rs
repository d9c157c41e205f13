//! Rows of cells, for a terminal or for a page.

/// The side of its column that a cell keeps to, and the least width of the column.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the names say it")]
pub enum Align {
    Left(usize),
    Right(usize),
}

/// A head, and rows of as many cells.
#[derive(Debug)]
pub struct Table {
    head: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// One without rows.
    #[must_use]
    pub fn new(head: &[&str]) -> Self {
        Self { head: head.iter().map(|&cell| cell.into()).collect(), rows: Vec::new() }
    }

    /// Adds a row.
    pub fn push(&mut self, row: Vec<String>) {
        self.rows.push(row);
    }

    /// In columns with a space between them.
    #[must_use]
    pub fn text(&self, columns: &[Align]) -> String {
        let cell = |(text, align): (&String, &Align)| match *align {
            Align::Left(width) => format!("{text:<width$}"),
            Align::Right(width) => format!("{text:>width$}"),
        };
        let line = |row: &Vec<String>| Vec::from_iter(row.iter().zip(columns).map(cell)).join(" ") + "\n";
        [&self.head].into_iter().chain(&self.rows).map(line).collect()
    }

    /// In Markdown. A table without rows is an empty text.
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
