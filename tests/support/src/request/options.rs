//! Describes the options of a request.

use super::{Order, Request};
use cluster_topk::NanOrder;

/// The options of a call: which keys are eligible, how keys are ranked, and which optional outputs are
/// written.
///
/// The runners support `nans` with any output, but the other options only with the output of keys and `u32`
/// indices.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The number of keys at the start of each segment that are selected whatever their values.
    pub always_first: usize,
    /// The number of keys at the end of each segment that are selected whatever their values.
    pub always_last: usize,
    /// Whether −∞ is never selected.
    pub skips_negative_infinity: bool,
    /// How NaNs are ranked.
    pub nans: NanOrder,
    /// Whether absolute values are compared.
    pub by_magnitude: bool,
    /// The pitch of the key output, if it is set separately.
    pub keys_pitch: Option<usize>,
    /// Whether output rows are padded up to the pitch, instead of only up to `k`.
    pub fills_to_pitch: bool,
    /// Whether the call writes each segment's k-th key, and the number of better keys.
    pub writes_kth_keys: bool,
    /// Whether the call writes the number of keys that tie with the k-th key.
    pub writes_tie_counts: bool,
    /// Whether the call also writes the indices without applying the [`IndexMap`](super::IndexMap).
    pub writes_raw_indices: bool,
    /// Whether the call writes the number of items that it selected from each segment.
    pub writes_item_counts: bool,
    /// Which keys may be selected.
    pub mask: Option<Mask>,
}

impl Options {
    /// The options of a call that sets none.
    pub const NONE: Self = Self {
        always_first: 0,
        always_last: 0,
        skips_negative_infinity: false,
        nans: NanOrder::Largest,
        by_magnitude: false,
        keys_pitch: None,
        fills_to_pitch: false,
        writes_kth_keys: false,
        writes_tie_counts: false,
        writes_raw_indices: false,
        writes_item_counts: false,
        mask: None,
    };

    /// Returns [`Self::NONE`], except that every third seed orders NaNs by their sign, which runs different
    /// device code.
    #[must_use]
    pub const fn with_seeded_nan_order(seed: u64) -> Self {
        let mut options = Self::NONE;
        if seed % 3 == 2 {
            options.nans = NanOrder::BySignAndPayload;
        }
        options
    }
}

/// A packed bitmask with one bit per key. A set bit allows the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mask {
    /// The number of words per row. If it is `None`, all words form one row, which all segments share.
    pub pitch: Option<usize>,
    /// The mask row of each segment. A negative value allows all of the segment's keys.
    pub row_map: Option<Vec<i32>>,
    /// The bits, in row-major order.
    pub words: Vec<u32>,
}

impl Mask {
    /// Returns a mask with one row, which all segments share.
    #[must_use]
    pub const fn shared(words: Vec<u32>) -> Self {
        Self { pitch: None, row_map: None, words }
    }

    /// Pads each row with zeros to at least `words` words.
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

    /// Returns whether the mask allows key `index` of a segment. Keys past the end of the mask row are not
    /// allowed.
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

/// An optional feature of a request, which [`Request::remove`] can turn off.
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
    /// Every feature. No selection kernel supports the first two itself.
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
    /// Turns off the given features.
    pub fn remove(&mut self, parts: &[Part]) {
        let options = &mut self.options;
        for part in parts {
            match part {
                Part::TieCounts => options.writes_tie_counts = false,
                Part::KeysPitch => options.keys_pitch = self.output_pitch,
                Part::Mask => options.mask = None,
                Part::Always => (options.always_first, options.always_last) = (0, 0),
                Part::NanOrder => options.nans = NanOrder::Largest,
                Part::SkipNegativeInfinity => options.skips_negative_infinity = false,
                Part::Pages => self.index_map.pages = None,
                Part::IndexOffsets => self.index_map.offset = None,
                Part::Kth => (options.writes_kth_keys, options.writes_tie_counts) = (false, false),
                Part::RawIndices => options.writes_raw_indices = false,
                Part::ItemCounts => options.writes_item_counts = false,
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
