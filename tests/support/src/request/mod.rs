//! Describes a call as plain data, so that a test can choose its outputs and argument types at run time.

mod index_map;
mod number;
mod options;
mod requirement;

use rand::RngExt;

pub use index_map::{IndexMap, Pages};
pub use number::{Bound, Int, Number, StaticBound};
pub use options::{Mask, Options, Part};
pub use requirement::{Order, Pair, Requirement, Tie};

/// Whether a request selects the largest or the smallest keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// The `max_*` functions.
    Largest,
    /// The `min_*` functions.
    Smallest,
}

/// How the key buffer is divided into segments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Form {
    /// The whole buffer is one segment.
    Single,
    /// Rows at a fixed pitch.
    Rows {
        /// The number of rows.
        count: usize,
        /// The length of each row.
        size: Number,
        /// The distance between the starts of consecutive rows. The default is the upper bound of `size`.
        pitch: Option<usize>,
    },
    /// Consecutive segments that are delimited by offsets.
    Ragged {
        /// The start of each segment, followed by the end of the last. It may be empty if there are no
        /// segments.
        offsets: Vec<i128>,
        /// The integer type of the offsets.
        int: Int,
        /// An upper bound on the segment lengths.
        max_length: Option<i64>,
    },
    /// Segments that each have a begin and an end, and may overlap.
    Windows {
        /// The position of each segment's first key.
        begins: Vec<i128>,
        /// The position past each segment's last key. There must be at least as many ends as begins.
        ends: Vec<i128>,
        /// The integer type of the begins and ends.
        int: Int,
        /// An upper bound on the segment lengths.
        max_length: Option<i64>,
    },
    /// The segments run along the middle axis of an array with the shape `[outer, length, inner]`.
    Axis {
        /// The first dimension.
        outer: usize,
        /// The number of keys per segment.
        length: usize,
        /// The last dimension, which is the number of segments that are interleaved.
        inner: usize,
    },
}

impl Form {
    /// Returns the number of segments.
    #[must_use]
    pub const fn count(&self) -> usize {
        match self {
            Self::Single => 1,
            Self::Rows { count, .. } => *count,
            Self::Ragged { offsets, .. } => offsets.len().saturating_sub(1),
            Self::Windows { begins, .. } => begins.len(),
            Self::Axis { outer, inner, .. } => *outer * *inner,
        }
    }

    /// Returns the integers that the call reads from buffers, as `(type, sizes or offsets or begins, ends)`.
    #[must_use]
    pub fn stored(&self) -> (Int, Vec<i128>, Vec<i128>) {
        match self {
            Self::Single | Self::Axis { .. } => (Int::U8, Vec::new(), Vec::new()),
            Self::Rows { size, .. } => {
                let (int, sizes) = size.stored();
                (int, sizes, Vec::new())
            }
            Self::Ragged { offsets, int, .. } => (*int, offsets.clone(), Vec::new()),
            Self::Windows { begins, ends, int, .. } => (*int, begins.clone(), ends.clone()),
        }
    }
}

/// The integer type of an index output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names say it")]
pub enum IndexType {
    U32,
    I32,
    I64,
}

/// How a call passes the starts of its rows, and the row map of its page table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartsForm {
    /// The starts are `i64`, and the row map is `i16`.
    Wide,
    /// The starts and the row map are `i32`, as in inference servers.
    Narrow,
    /// Like [`Self::Narrow`], but the call also passes the ends of the rows.
    WithEnds,
    /// The starts, the ends and the row map are `i64`, which is torch's default.
    WideWithEnds,
}

/// The outputs of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// Keys only, as in `max_keys`.
    Keys,
    /// Keys and values, as in `max_pairs`. The field is the width of a value: 1, 2, 3, 4, 8, 12 or 16 bytes.
    Pairs(usize),
    /// Indices only, as in `max_indices`.
    Indices(IndexType),
    /// Keys and indices, as in `max_keys_and_indices`.
    KeysAndIndices(IndexType),
}

impl Written {
    /// Every combination of outputs that the runners support.
    pub const ALL: [Self; 14] = [
        Self::Keys,
        Self::Pairs(1),
        Self::Pairs(2),
        Self::Pairs(3),
        Self::Pairs(4),
        Self::Pairs(8),
        Self::Pairs(12),
        Self::Pairs(16),
        Self::Indices(IndexType::U32),
        Self::Indices(IndexType::I32),
        Self::Indices(IndexType::I64),
        Self::KeysAndIndices(IndexType::U32),
        Self::KeysAndIndices(IndexType::I32),
        Self::KeysAndIndices(IndexType::I64),
    ];

    /// Returns whether the call writes keys.
    #[must_use]
    pub const fn keys(self) -> bool {
        !matches!(self, Self::Indices(_))
    }

    /// Returns whether the call writes indices.
    #[must_use]
    pub const fn indices(self) -> bool {
        matches!(self, Self::Indices(_) | Self::KeysAndIndices(_))
    }

    /// Returns the width of a value in bytes, or 0 if the call has no values.
    #[must_use]
    pub const fn value_width(self) -> usize {
        if let Self::Pairs(width) = self { width } else { 0 }
    }
}

/// How a call pads an output row that has fewer than `k` items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Filling {
    /// The call sets no fill value, so it gets the library's default.
    Default,
    /// The call passes [`crate::layout::named_fill`] to `fill_with`.
    Named,
    /// The call uses `without_fill`, so the unused slots keep their contents.
    None,
}

impl Filling {
    /// Every kind of filling.
    pub const ALL: [Self; 3] = [Self::Default, Self::Named, Self::None];

    /// Picks a kind of filling. Half of the time it is the default.
    pub fn random(rng: &mut impl RngExt) -> Self {
        [Self::Default, Self::Default, Self::Named, Self::None][rng.random::<u64>() as usize % 4]
    }

    /// Returns whether each output row is written up to its `k`.
    #[must_use]
    pub const fn fills(self) -> bool {
        !matches!(self, Self::None)
    }
}

/// A description of a selection call, without its keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// Identifies the case in failure reports, and seeds the fill values, the canaries and the buffers'
    /// alignment.
    pub seed: u64,
    /// The determinism, tie-break and output order.
    pub requirement: Requirement,
    /// Whether the largest or the smallest keys are selected.
    pub direction: Direction,
    /// The outputs of the call.
    pub written: Written,
    /// How the key buffer is divided into segments.
    pub form: Form,
    /// For each row, the number of keys between the start of its pitch and its first key.
    pub row_starts: Option<Vec<i64>>,
    /// How `row_starts` is passed.
    pub starts_form: StartsForm,
    /// The distance between consecutive keys, in elements.
    pub stride: usize,
    /// The number of items to select from each segment.
    pub k: Number,
    /// The distance between output rows. The default is the upper bound of `k`.
    pub output_pitch: Option<usize>,
    /// How short output rows are padded.
    pub fill: Filling,
    /// The mask, the NaN order, the optional outputs and other options.
    pub options: Options,
    /// How indices are mapped before they are written.
    pub index_map: IndexMap,
}

impl Request {
    /// Returns a request for the `k` largest keys of a single segment and their `u32` indices, under the
    /// default contract.
    #[must_use]
    pub const fn single(k: usize) -> Self {
        Self {
            seed: 0,
            requirement: Requirement::DEFAULT,
            direction: Direction::Largest,
            written: Written::KeysAndIndices(IndexType::U32),
            form: Form::Single,
            row_starts: None,
            starts_form: StartsForm::Wide,
            stride: 1,
            k: Number::plain(k),
            output_pitch: None,
            fill: Filling::Default,
            options: Options::NONE,
            index_map: IndexMap::NONE,
        }
    }
}
