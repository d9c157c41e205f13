//! The options of a request that are measured, by the names that they have on the command line and in rows.

use std::fmt;
use std::str::FromStr;

/// One option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extra {
    /// `mask`, with a row for each segment that allows half of its keys, at random.
    Mask,
    /// `always_first`: 4 keys, but at most a quarter of `k`.
    First,
    /// `always_last`, likewise.
    Last,
    /// `nan_order(NanOrder::Last)`.
    Nan,
    /// `kth_keys`.
    Kth,
    /// `better_counts`.
    Better,
    /// `index_offsets`, with an offset for each segment.
    Offsets,
    /// `paged`, with pages of 64 keys.
    Pages,
    /// `fill_with`, which writes the index −1.
    Fill,
    /// `SortedByIndex`, instead of the contract's order.
    ByIndex,
    /// `starts` and `ends`, as in a prefill. Each segment [begins](crate::lengths::Lengths::start) within its
    /// row, and ends where its length says.
    Starts,
    /// A `row_map` for the page table, which takes its rows in reverse order.
    RowMap,
    /// `skip_negative_infinity`.
    Skip,
    /// Indices of 64 bits.
    WideIndices,
    /// Lengths of 64 bits, and likewise starts, ends, offsets, the page table and its row map.
    WideLengths,
    /// `by_magnitude`.
    Magnitude,
    /// `nan_order(NanOrder::BySignAndPayload)`, which CUB has. [`Nan`](Self::Nan) overrules it.
    BySign,
    /// `without_fill`. [`Fill`](Self::Fill) overrules it.
    NoFill,
}

const NAMES: [(Extra, &str); 18] = [
    (Extra::Mask, "mask"),
    (Extra::First, "first"),
    (Extra::Last, "last"),
    (Extra::Nan, "nan"),
    (Extra::Kth, "kth"),
    (Extra::Better, "better"),
    (Extra::Offsets, "offsets"),
    (Extra::Pages, "pages"),
    (Extra::Fill, "fill"),
    (Extra::ByIndex, "by-index"),
    (Extra::Starts, "starts"),
    (Extra::RowMap, "row-map"),
    (Extra::Skip, "skip"),
    (Extra::WideIndices, "int64-indices"),
    (Extra::WideLengths, "int64-lengths"),
    (Extra::Magnitude, "magnitude"),
    (Extra::BySign, "by-sign"),
    (Extra::NoFill, "no-fill"),
];

/// The options of one call: `none`, `all`, or names joined by `+`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Options(u32);

impl Options {
    /// The plain call, which has the library's defaults.
    pub const NONE: Self = Self(0);
    /// All together up to [`Extra::ByIndex`].
    pub const ALL: Self = Self((1 << Extra::Starts as u32) - 1);

    /// The plain call, each option of [`ALL`](Self::ALL) alone, and these together.
    pub fn each() -> impl Iterator<Item = Self> {
        let alone = NAMES.into_iter().filter(|&(extra, _)| Self::ALL.has(extra));
        [Self::NONE].into_iter().chain(alone.map(|(extra, _)| Self::NONE.with(extra))).chain([Self::ALL])
    }

    /// These and one more.
    #[must_use]
    pub const fn with(self, extra: Extra) -> Self {
        Self(self.0 | 1 << extra as u32)
    }

    /// These, but none of `others`.
    #[must_use]
    pub const fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    /// Whether `extra` is among them.
    #[must_use]
    pub const fn has(self, extra: Extra) -> bool {
        self.0 == self.with(extra).0
    }
}

impl FromStr for Options {
    type Err = String;
    fn from_str(s: &str) -> Result<Self, String> {
        let add = |options: Self, word| match NAMES.iter().find(|(_, name)| *name == word) {
            Some(&(extra, _)) => Ok(options.with(extra)),
            None => Err(format!("`{word}` is not one of {}", NAMES.map(|(_, name)| name).join(", "))),
        };
        match s {
            "none" => Ok(Self::NONE),
            "all" => Ok(Self::ALL),
            _ => s.split('+').try_fold(Self::NONE, add),
        }
    }
}

impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> =
            NAMES.iter().filter(|(extra, _)| self.has(*extra)).map(|(_, name)| *name).collect();
        match *self {
            Self::NONE => f.write_str("none"),
            Self::ALL => f.write_str("all"),
            _ => f.write_str(&names.join("+")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_read_as_they_print() {
        for options in Options::each() {
            assert_eq!(options.to_string().parse(), Ok(options));
        }
        assert_eq!("fill+pages".parse::<Options>().unwrap().to_string(), "pages+fill");
        assert!("mask+".parse::<Options>().is_err());
    }
}
