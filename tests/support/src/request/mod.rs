//! A request as plain data: everything the typed call says, and nothing typed.

mod index_map;
mod number;
mod options;
mod requirement;

use rand::RngExt;

pub use index_map::{IndexMap, Pages};
pub use number::{Bound, Int, Number, StaticBound};
pub use options::{Mask, Options, Part};
pub use requirement::{Order, Pair, Requirement, Tie};

/// Largest or smallest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// `max_*`.
    Largest,
    /// `min_*`.
    Smallest,
}

/// Where the segments are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Form {
    /// The whole buffer.
    Single,
    /// Rows.
    Rows {
        /// How many.
        count: usize,
        /// How long.
        size: Number,
        /// How far apart.
        pitch: Option<usize>,
    },
    /// Between offsets.
    Ragged {
        /// One more than segments, or none.
        offsets: Vec<i128>,
        /// Their type.
        int: Int,
        /// A bound of the longest.
        max_length: Option<i64>,
    },
    /// By begin and end.
    Windows {
        /// One per segment.
        begins: Vec<i128>,
        /// At least as many.
        ends: Vec<i128>,
        /// The type of both.
        int: Int,
        /// A bound of the longest.
        max_length: Option<i64>,
    },
    /// The lines of an array along its middle axis.
    Axis {
        /// The first dimension.
        outer: usize,
        /// The keys of a line.
        length: usize,
        /// The last dimension: so many lines lie side by side.
        inner: usize,
    },
}

impl Form {
    /// The number of segments.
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

    /// The numbers that lie in memory, with their type: sizes, offsets or begins; and ends.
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

/// The types indices are written as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names say it")]
pub enum IndexType {
    U32,
    I32,
    I64,
}

/// How the starts of rows are given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartsForm {
    /// As `i64`.
    Wide,
    /// As `i32`, and so is the row map of a page table, as servers have them.
    Narrow,
    /// Likewise, and with ends in place of the lengths.
    WithEnds,
    /// Starts, ends and row map as `i64`, as torch makes them.
    WideWithEnds,
}

/// What is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// `*_keys`.
    Keys,
    /// `*_pairs` with values of 1, 2, 3, 4, 8, 12 or 16 bytes.
    Pairs(usize),
    /// `*_indices`.
    Indices(IndexType),
    /// `*_keys_and_indices`.
    KeysAndIndices(IndexType),
}

impl Written {
    /// All of them.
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

    /// Whether keys are written.
    #[must_use]
    pub const fn keys(self) -> bool {
        !matches!(self, Self::Indices(_))
    }

    /// Whether indices are written.
    #[must_use]
    pub const fn indices(self) -> bool {
        matches!(self, Self::Indices(_) | Self::KeysAndIndices(_))
    }

    /// The width of the values, 0 where there are none.
    #[must_use]
    pub const fn value_width(self) -> usize {
        if let Self::Pairs(width) = self { width } else { 0 }
    }
}

/// What stands behind the items of a short row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Filling {
    /// The call names no fill, and gets the library's.
    Default,
    /// `fill_with` names that of [`crate::layout::named_fill`].
    Named,
    /// `without_fill`.
    None,
}

impl Filling {
    /// All three.
    pub const ALL: [Self; 3] = [Self::Default, Self::Named, Self::None];

    /// Any, and most often the default.
    pub fn random(rng: &mut impl RngExt) -> Self {
        [Self::Default, Self::Default, Self::Named, Self::None][rng.random::<u64>() as usize % 4]
    }

    /// Whether each output row is written up to its `k`.
    #[must_use]
    pub const fn fills(self) -> bool {
        !matches!(self, Self::None)
    }
}

/// A request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// Names the case in reports and seeds the values and canaries.
    pub seed: u64,
    /// The requirement.
    pub requirement: Requirement,
    /// Largest or smallest.
    pub direction: Direction,
    /// What is written.
    pub written: Written,
    /// Where the segments are.
    pub form: Form,
    /// With which key of its pitch each row begins.
    pub row_starts: Option<Vec<i64>>,
    /// How these are given.
    pub starts_form: StartsForm,
    /// Distance of neighbouring keys.
    pub stride: usize,
    /// How many items.
    pub k: Number,
    /// Distance of output rows.
    pub output_pitch: Option<usize>,
    /// How short rows are filled.
    pub fill: Filling,
    /// What a plain call does not have.
    pub options: Options,
    /// What indices are mapped to.
    pub index_map: IndexMap,
}

impl Request {
    /// The keys of one segment, largest `k`, keys and `u32` indices, under the default contract.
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
