//! What a request may have beyond a plain call.

use super::{Order, Request};
use cluster_topk::NanOrder;

/// Which keys may be selected, in which order they stand, and what is written beside the items.
///
/// The runners have instances of these for keys with `u32` indices only, but for the order of NaNs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// So many keys at the front of each segment are selected whatever they are.
    pub always_first: usize,
    /// And so many at its end.
    pub always_last: usize,
    /// Whether −∞ is never selected.
    pub skips_negative_infinity: bool,
    /// Where NaNs stand.
    pub nans: NanOrder,
    /// Whether absolute values are compared.
    pub by_magnitude: bool,
    /// Distance of the rows of the key output, if it is stated apart.
    pub keys_pitch: Option<usize>,
    /// Whether the fill reaches up to the pitch, and not only up to `k`.
    pub fills_to_pitch: bool,
    /// Whether each segment's k-th key is written, with the number of better keys.
    pub tells_kth: bool,
    /// Whether the number of keys that tie with it is written, too.
    pub tells_ties: bool,
    /// Whether the indices are also written as they were before the [`IndexMap`](super::IndexMap).
    pub tells_raw_indices: bool,
    /// Whether each segment's number of items is written.
    pub tells_item_counts: bool,
    /// Which keys may be selected.
    pub mask: Option<Mask>,
}

impl Options {
    /// Those of a plain call.
    pub const NONE: Self = Self {
        always_first: 0,
        always_last: 0,
        skips_negative_infinity: false,
        nans: NanOrder::Largest,
        by_magnitude: false,
        keys_pitch: None,
        fills_to_pitch: false,
        tells_kth: false,
        tells_ties: false,
        tells_raw_indices: false,
        tells_item_counts: false,
        mask: None,
    };

    /// The same, but one seed of three orders NaNs by their sign, which is other device code.
    #[must_use]
    pub const fn with_some_nans(seed: u64) -> Self {
        let mut options = Self::NONE;
        if seed % 3 == 2 {
            options.nans = NanOrder::BySignAndPayload;
        }
        options
    }
}

/// A bit for each key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mask {
    /// Words of a row. Without it all words are one row, which all segments share.
    pub pitch: Option<usize>,
    /// The row of each segment. A negative number allows all of its keys.
    pub row_map: Option<Vec<i32>>,
    /// The rows.
    pub words: Vec<u32>,
}

impl Mask {
    /// One row for all segments.
    #[must_use]
    pub const fn shared(words: Vec<u32>) -> Self {
        Self { pitch: None, row_map: None, words }
    }

    /// Gives each row at least so many words, and allows no further key.
    pub fn widen(&mut self, words: usize) {
        match self.pitch {
            None => self.words.resize(self.words.len().max(words), 0),
            Some(pitch) if pitch < words => {
                let widened = |row: &[u32]| [row, &vec![0; words - row.len()]].concat();
                self.words = self.words.chunks(pitch).flat_map(widened).collect();
                self.pitch = Some(words);
            }
            Some(_) => {}
        }
    }

    /// Whether the mask allows key `index` of a segment. It allows none behind the end of its row.
    #[must_use]
    pub fn allows(&self, segment: usize, index: usize) -> bool {
        let row = match &self.row_map {
            None => segment,
            Some(rows) if rows[segment] < 0 => return true,
            Some(rows) => rows[segment] as usize,
        };
        let words = match self.pitch {
            None => &self.words[..],
            Some(pitch) => &self.words[row * pitch..][..pitch],
        };
        words.get(index / 32).is_some_and(|word| word >> (index % 32) & 1 == 1)
    }
}

/// Something that a request can do without.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are those of the request")]
pub enum Part {
    TieCounts,
    KeysPitch,
    Mask,
    Always,
    NanOrder,
    SkipNegativeInfinity,
    Pages,
    IndexOffsets,
    Kth,
    RawIndices,
    ItemCounts,
    FillToPitch,
    SortedByIndex,
}

impl Part {
    /// All of them. No selecting kernel serves the first two.
    pub const ALL: [Self; 13] = [
        Self::TieCounts,
        Self::KeysPitch,
        Self::Mask,
        Self::Always,
        Self::NanOrder,
        Self::SkipNegativeInfinity,
        Self::Pages,
        Self::IndexOffsets,
        Self::Kth,
        Self::RawIndices,
        Self::ItemCounts,
        Self::FillToPitch,
        Self::SortedByIndex,
    ];
}

impl Request {
    /// Takes parts away.
    pub fn remove(&mut self, parts: &[Part]) {
        let options = &mut self.options;
        for part in parts {
            match part {
                Part::TieCounts => options.tells_ties = false,
                Part::KeysPitch => options.keys_pitch = self.output_pitch,
                Part::Mask => options.mask = None,
                Part::Always => (options.always_first, options.always_last) = (0, 0),
                Part::NanOrder => options.nans = NanOrder::Largest,
                Part::SkipNegativeInfinity => options.skips_negative_infinity = false,
                Part::Pages => self.index_map.pages = None,
                Part::IndexOffsets => self.index_map.offset = None,
                Part::Kth => (options.tells_kth, options.tells_ties) = (false, false),
                Part::RawIndices => options.tells_raw_indices = false,
                Part::ItemCounts => options.tells_item_counts = false,
                Part::FillToPitch => options.fills_to_pitch = false,
                Part::SortedByIndex => {
                    if self.requirement.ordering() == Order::SortedByIndex {
                        self.requirement.order = Some(Order::Unsorted);
                    }
                }
            }
        }
    }
}
