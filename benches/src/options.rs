//! The request options that the benchmarks measure, with their names on the command line and in result rows.

use std::fmt;
use std::str::FromStr;

/// One option of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extra {
    /// `mask`, which allows a random half of each segment's keys.
    Mask,
    /// `always_first`, with 4 keys or a quarter of `k`, whichever is less.
    First,
    /// `always_last`, with 4 keys or a quarter of `k`, whichever is less.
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
    /// `starts` and `ends`, as in a prefill. Each segment [starts](crate::lengths::Lengths::start) at an
    /// offset in its row, and the lengths are passed as the ends.
    Starts,
    /// A `row_map` that reverses the order of the page table's rows.
    RowMap,
    /// `skip_negative_infinity`.
    Skip,
    /// 64-bit indices.
    WideIndices,
    /// 64-bit lengths, starts, ends, offsets, page table and row map.
    WideLengths,
    /// `by_magnitude`.
    Magnitude,
    /// `nan_order(NanOrder::BySignAndPayload)`, which is CUB's order. [`Nan`](Self::Nan) overrides it.
    BySign,
    /// `without_fill`. [`Fill`](Self::Fill) overrides it.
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

/// The set of options of one call. It is written as `none`, `all`, or names joined by `+`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Options(u32);

impl Options {
    /// No options, so the call has the library's defaults.
    pub const NONE: Self = Self(0);
    /// All options from [`Extra::Mask`] to [`Extra::ByIndex`], inclusive.
    pub const ALL: Self = Self((1 << Extra::Starts as u32) - 1);

    /// Returns [`NONE`](Self::NONE), then each option in [`ALL`](Self::ALL) alone, and then `ALL`.
    pub fn each() -> impl Iterator<Item = Self> {
        let alone = NAMES.into_iter().filter(|&(extra, _)| Self::ALL.has(extra));
        [Self::NONE].into_iter().chain(alone.map(|(extra, _)| Self::NONE.with(extra))).chain([Self::ALL])
    }

    /// Returns this set with `extra` added.
    #[must_use]
    pub const fn with(self, extra: Extra) -> Self {
        Self(self.0 | 1 << extra as u32)
    }

    /// Returns this set with `others` removed.
    #[must_use]
    pub const fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    /// Returns whether this set contains `extra`.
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
