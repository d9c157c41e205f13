//! How the numbers of registers and labels are stored. Inlined and unrolled code repeats itself except for
//! these numbers, which hide the repetition from zstd. So each is written as its distance from one of the
//! last few of its kind: `%rB-2` is two less than the second latest `%r`. That leaves a third of the bytes.
//!
//! `cargo xtask device build` includes this file, too.

use std::fmt::Write;

/// The latest numbers of a kind, the last one first.
type RecentNumbers = [i64; 6];

/// A number that is this near to one of them takes its place. Any other takes that of the oldest.
const NEAR_DISTANCE: i64 = 32;

/// The stored form of `ptx`.
#[allow(dead_code, reason = "the library only reads")]
pub(crate) fn encode_relative(ptx: &str) -> String {
    rewrite_numbers(ptx, |rest, latest, out| {
        let (number, rest) = parse_integer_prefix(rest).filter(|_| !rest.starts_with('-'))?;
        let nearest = (0..latest.len()).min_by_key(|&nth| (number - latest[nth]).abs())?;
        write!(out, "{}{}", char::from(b'A' + nearest as u8), number - latest[nearest]).ok()?;
        Some((nearest, number, rest))
    })
}

/// The PTX that is stored as `text`.
pub(crate) fn decode_relative(text: &str) -> String {
    rewrite_numbers(text, |rest, latest, out| {
        let nearest = usize::from(rest.bytes().next()?.checked_sub(b'A')?);
        let from = latest.get(nearest)?;
        let (distance, rest) = parse_integer_prefix(&rest[1..])?;
        write!(out, "{}", from + distance).ok()?;
        Some((nearest, from + distance, rest))
    })
}

/// Copies `text`. Behind each name, such as `%rd` or `$L_`, `convert` may write a number: it returns which of
/// the latest it is near to, the number, and the text behind it.
fn rewrite_numbers<'t>(
    mut text: &'t str,
    convert: impl Fn(&'t str, &RecentNumbers, &mut String) -> Option<(usize, i64, &'t str)>,
) -> String {
    let mut out = String::with_capacity(text.len());
    let mut kinds: Vec<(&str, RecentNumbers)> = Vec::new();
    while let Some(start) = text.bytes().position(|byte| matches!(byte, b'%' | b'$')) {
        let end = start + name_len(&text[start..]);
        let name = &text[start..end];
        out.push_str(&text[..end]);
        text = &text[end..];
        let kind = kinds.iter().position(|(kind, _)| *kind == name).unwrap_or_else(|| {
            kinds.push((name, RecentNumbers::default()));
            kinds.len() - 1
        });
        let latest = &mut kinds[kind].1;
        if let Some((nearest, number, rest)) = convert(text, latest, &mut out) {
            let replaced =
                if (number - latest[nearest]).abs() < NEAR_DISTANCE { nearest } else { latest.len() - 1 };
            latest.copy_within(..replaced, 1);
            latest[0] = number;
            text = rest;
        }
    }
    out + text
}

/// The bytes of the name that `text` begins with: that of labels, or a sign and small letters.
fn name_len(text: &str) -> usize {
    const LABEL: &str = "$L_";
    if text.starts_with(LABEL) {
        return LABEL.len();
    }
    1 + text[1..].bytes().take_while(u8::is_ascii_lowercase).count()
}

/// The integer that `text` begins with, and the rest.
fn parse_integer_prefix(text: &str) -> Option<(i64, &str)> {
    let sign = usize::from(text.starts_with('-'));
    let (digits, rest) = text.split_at(sign + text[sign..].bytes().take_while(u8::is_ascii_digit).count());
    Some((digits.parse().ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_distances_from_earlier_ones() {
        let ptx =
            ".reg .b32 %r<900>; add %r500, %r7, %r499; @%p3 bra $L_12; mov %r8, %tid.x; mov %rd8, %clock64;";
        let stored = ".reg .b32 %r<900>; add %rA500, %rB7, %rB-1; @%pA3 bra $L_A12; \
                      mov %rB1, %tid.x; mov %rdA8, %clockA64;";
        assert_eq!((encode_relative(ptx).as_str(), decode_relative(stored).as_str()), (stored, ptx));
    }
}
