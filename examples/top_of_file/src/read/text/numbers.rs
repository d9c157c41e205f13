//! Turns cells into entries of a type that holds them.

use crate::error::{Fault, ReadError};
use crate::options::TextOptions;
use crate::table::Entries;
use std::borrow::Cow;

/// An f64 holds every integer up to this one.
const EXACT: u64 = 1 << 53;

/// How pandas, R, spreadsheets and databases write that there is no value.
pub(super) fn is_missing(cell: &str) -> bool {
    ["", "NA", "N/A", "#N/A", "null"].iter().any(|word| cell.eq_ignore_ascii_case(word))
}

/// The cells so far.
pub(super) struct Numbers<'a> {
    options: &'a TextOptions,
    /// The decimal mark, once it is known.
    mark: Option<char>,
    floats: Vec<f64>,
    /// The integers beyond [`EXACT`], with their positions in `floats`.
    large: Vec<(usize, i128)>,
    /// Names the first of those, in case no type holds it together with the other numbers.
    inexact: Option<ReadError>,
}

impl<'a> Numbers<'a> {
    pub(super) fn new(options: &'a TextOptions) -> Self {
        let mark = options.decimal_comma.then_some(',');
        Self { options, mark, floats: Vec::new(), large: Vec::new(), inexact: None }
    }

    pub(super) fn push(&mut self, cell: &str, line: u64, column: usize) -> Result<(), ReadError> {
        let error = |fault| ReadError::Cell { line, column, text: cell.into(), fault };
        let text = self.plain(cell).map_err(error)?;
        let float: f64 = text.parse().map_err(|_| error(Fault::NotANumber))?;
        if float.is_infinite() && text.contains(|c: char| c.is_ascii_digit()) {
            return Err(error(Fault::Overflow));
        }
        if float.abs() >= EXACT as f64 && !self.options.floats {
            let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
            if is_integer(whole) && fraction.bytes().all(|digit| digit == b'0') {
                let integer = whole.parse::<i128>().map_err(|_| error(Fault::Inexact))?;
                if integer.unsigned_abs() > EXACT.into() {
                    self.large.push((self.floats.len(), integer));
                    self.inexact.get_or_insert_with(|| error(Fault::Inexact));
                }
            }
        }
        self.floats.try_reserve(1).map_err(|_| ReadError::TooLarge)?;
        self.floats.push(float);
        Ok(())
    }

    /// The cell as Rust writes numbers. A file has one decimal mark, since the other one separates thousands.
    fn plain<'c>(&mut self, cell: &'c str) -> Result<Cow<'c, str>, Fault>
    where
        'a: 'c,
    {
        if is_missing(cell) {
            return self.options.missing.as_deref().map(Cow::from).ok_or(Fault::Missing);
        }
        // The minus of typeset text looks like the hyphen.
        let cell: Cow<str> = if cell.contains('−') { cell.replace('−', "-").into() } else { cell.into() };
        if !cell.bytes().all(|byte| b"0123456789+-.,eE".contains(&byte)) {
            return Ok(cell);
        }
        let comma = cell.split_once(',');
        if let (None, Some((before, after))) = (self.mark, comma) {
            let before = before.trim_start_matches(['+', '-']);
            if matches!(before.as_bytes(), [b'1'..=b'9', ..]) && before.len() <= 3 && after.len() == 3 {
                return Err(Fault::FractionOrThousands);
            }
        }
        for mark in ['.', ','] {
            if cell.contains(mark) && *self.mark.get_or_insert(mark) != mark {
                return Err(Fault::TwoMarks);
            }
        }
        Ok(if comma.is_some() { cell.replace(',', ".").into() } else { cell })
    }

    /// As f64, unless that would round an integer.
    pub(super) fn entries(mut self) -> Result<Entries, ReadError> {
        let Some(inexact) = self.inexact.take() else { return Ok(self.floats.into()) };
        let signed = self.integers::<i64>().map(Entries::from);
        signed.or_else(|| self.integers::<u64>().map(Entries::from)).ok_or(inexact)
    }

    fn integers<T: TryFrom<i128>>(&self) -> Option<Vec<T>> {
        let mut large = self.large.iter().peekable();
        let integers =
            self.floats.iter().enumerate().map(|(i, &float)| match large.next_if(|large| large.0 == i) {
                Some(&(_, integer)) => Some(integer),
                // A larger float, such as 1.5e18, may have been rounded.
                None => (float.fract() == 0.0 && float.abs() <= EXACT as f64).then_some(float as i128),
            });
        integers.map(|integer| integer?.try_into().ok()).collect()
    }
}

/// Digits, with a sign or without.
pub(super) fn is_integer(text: &str) -> bool {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
}
