//! A delta encoding of the register and label numbers in PTX, which makes the PTX compress better.
//!
//! Inlined and unrolled code is repetitive except for these numbers, which hide the repetition from zstd.
//! Each number is therefore stored as a difference from a recent number with the same *prefix*, such as `%r`,
//! `%rd` or `$L_`. A capital letter says which recent number is meant: `%rB-2` is the second most recent `%r`
//! number, minus 2. This reduces the compressed size to a third.
//!
//! `cargo xtask device build` includes this file too, for the encoder.

use std::fmt::Write;

/// The recent numbers with one prefix, starting with the most recent.
type RecentNumbers = [i64; 6];

/// If a new number differs from its nearest recent number by less than this, it replaces that number in the
/// list. Otherwise it replaces the oldest number. In both cases, the new number moves to the front.
const NEAR_DISTANCE: i64 = 32;

/// Returns `ptx` with its register and label numbers encoded as differences.
#[allow(dead_code, reason = "the library only decodes")]
pub(crate) fn relative(ptx: &str) -> String {
    rewrite_numbers(ptx, |rest, recent, out| {
        let (number, rest) = parse_integer_prefix(rest).filter(|_| !rest.starts_with('-'))?;
        let nearest = (0..recent.len()).min_by_key(|&i| (number - recent[i]).abs())?;
        write!(out, "{}{}", char::from(b'A' + nearest as u8), number - recent[nearest]).ok()?;
        Some((nearest, number, rest))
    })
}

/// Restores the PTX that [`relative`] encoded as `text`.
pub(crate) fn absolute(text: &str) -> String {
    rewrite_numbers(text, |rest, recent, out| {
        let nearest = usize::from(rest.bytes().next()?.checked_sub(b'A')?);
        let base = recent.get(nearest)?;
        let (distance, rest) = parse_integer_prefix(&rest[1..])?;
        write!(out, "{}", base + distance).ok()?;
        Some((nearest, base + distance, rest))
    })
}

/// Returns a copy of `text` in which `convert` has rewritten the number after each prefix.
///
/// `convert` receives the text after the prefix, the recent numbers with that prefix, and the output. It
/// appends the rewritten number, and returns the index of the nearest recent number, the absolute number and
/// the remaining text. It returns `None` if no number follows the prefix.
fn rewrite_numbers<'t>(
    mut text: &'t str,
    convert: impl Fn(&'t str, &RecentNumbers, &mut String) -> Option<(usize, i64, &'t str)>,
) -> String {
    let mut out = String::with_capacity(text.len());
    let mut recent_by_prefix: Vec<(&str, RecentNumbers)> = Vec::new();
    while let Some(start) = text.bytes().position(|byte| matches!(byte, b'%' | b'$')) {
        let end = start + prefix_len(&text[start..]);
        let prefix = &text[start..end];
        out.push_str(&text[..end]);
        text = &text[end..];
        let prefix_index =
            recent_by_prefix.iter().position(|(known, _)| *known == prefix).unwrap_or_else(|| {
                recent_by_prefix.push((prefix, RecentNumbers::default()));
                recent_by_prefix.len() - 1
            });
        let recent = &mut recent_by_prefix[prefix_index].1;
        if let Some((nearest, number, rest)) = convert(text, recent, &mut out) {
            let replaced =
                if (number - recent[nearest]).abs() < NEAR_DISTANCE { nearest } else { recent.len() - 1 };
            recent.copy_within(..replaced, 1);
            recent[0] = number;
            text = rest;
        }
    }
    out + text
}

/// Returns the length of the prefix at the start of `text`: either `$L_`, or `%` or `$` followed by lowercase
/// letters.
fn prefix_len(text: &str) -> usize {
    const LABEL: &str = "$L_";
    if text.starts_with(LABEL) {
        return LABEL.len();
    }
    1 + text[1..].bytes().take_while(u8::is_ascii_lowercase).count()
}

/// Parses the integer at the start of `text`, and returns it with the remaining text.
fn parse_integer_prefix(text: &str) -> Option<(i64, &str)> {
    let sign = usize::from(text.starts_with('-'));
    let (digits, rest) = text.split_at(sign + text[sign..].bytes().take_while(u8::is_ascii_digit).count());
    Some((digits.parse().ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_encoded_as_differences() {
        let ptx =
            ".reg .b32 %r<900>; add %r500, %r7, %r499; @%p3 bra $L_12; mov %r8, %tid.x; mov %rd8, %clock64;";
        let encoded = ".reg .b32 %r<900>; add %rA500, %rB7, %rB-1; @%pA3 bra $L_A12; \
                      mov %rB1, %tid.x; mov %rdA8, %clockA64;";
        assert_eq!((relative(ptx).as_str(), absolute(encoded).as_str()), (encoded, ptx));
    }
}
