//! Describes an integer argument, such as a length or `k`, together with the way in which it is passed.

/// The integer types of arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names say it")]
pub enum Int {
    I8,
    I16,
    I32,
    I64,
    Isize,
    U8,
    U16,
    U32,
    U64,
    Usize,
}

impl Int {
    /// Every integer type.
    pub const ALL: [Self; 10] = [
        Self::I8,
        Self::I16,
        Self::I32,
        Self::I64,
        Self::Isize,
        Self::U8,
        Self::U16,
        Self::U32,
        Self::U64,
        Self::Usize,
    ];

    /// Returns the type's maximum value.
    #[must_use]
    pub const fn max(self) -> i128 {
        match self {
            Self::I8 => i8::MAX as i128,
            Self::I16 => i16::MAX as i128,
            Self::I32 => i32::MAX as i128,
            Self::I64 | Self::Isize => i64::MAX as i128,
            Self::U8 => u8::MAX as i128,
            Self::U16 => u16::MAX as i128,
            Self::U32 => u32::MAX as i128,
            Self::U64 | Self::Usize => u64::MAX as i128,
        }
    }

    /// Returns whether the type has at most 16 bits, so that a deferred argument needs no bounds.
    #[must_use]
    pub const fn narrow(self) -> bool {
        matches!(self, Self::I8 | Self::U8 | Self::I16 | Self::U16)
    }

    /// Returns whether the type is signed.
    #[must_use]
    pub const fn signed(self) -> bool {
        matches!(self, Self::I8 | Self::I16 | Self::I32 | Self::I64 | Self::Isize)
    }
}

/// The static bounds for which the runners are compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StaticBound {
    /// `0..=64`.
    To64,
    /// `-8..=4096`.
    To4096,
    /// `0..=2^31 − 1`.
    ToLimit,
}

impl StaticBound {
    /// Returns the upper bound.
    #[must_use]
    pub const fn hi(self) -> i128 {
        match self {
            Self::To64 => 64,
            Self::To4096 => 4096,
            Self::ToLimit => i32::MAX as i128,
        }
    }
}

/// The bounds of a deferred argument, which the call reads from a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// No bounds. This is allowed only for [narrow](Int::narrow) types.
    None,
    /// Compile-time bounds. The runners support them only for `i32` and `u64`.
    Static(StaticBound),
    /// A lower and an upper bound that are passed at run time.
    Runtime(i64, i64),
}

/// An integer argument, such as a length or `k`, in one of the forms that the library accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Number {
    /// `constant::<V>()`, where `V` must be 1, 5 or 32.
    Constant(i32),
    /// A host scalar. If it has static bounds, its type must be `i32`.
    Immediate(i128, Int, Option<StaticBound>),
    /// A scalar in a buffer.
    Deferred(i128, Int, Bound),
    /// A buffer with one value per segment.
    Sequence(Vec<i128>, Int, Bound),
}

impl Number {
    /// Returns a host scalar of type `usize`.
    #[must_use]
    pub const fn plain(value: usize) -> Self {
        Self::Immediate(value as i128, Int::Usize, None)
    }

    /// Returns a sequence of one `i32` per segment, with the run-time bounds `0..=hi`.
    #[must_use]
    pub const fn each(values: Vec<i128>, hi: i64) -> Self {
        Self::Sequence(values, Int::I32, Bound::Runtime(0, hi))
    }

    /// Returns the value for segment `i`, or 0 if the value is negative.
    #[must_use]
    pub fn get(&self, i: usize) -> usize {
        self.value(i).max(0) as usize
    }

    /// Returns the value for segment `i`, which may be negative.
    #[must_use]
    pub fn value(&self, i: usize) -> i128 {
        match self {
            Self::Constant(value) => i128::from(*value),
            Self::Immediate(value, ..) | Self::Deferred(value, ..) => *value,
            Self::Sequence(values, ..) => values[i],
        }
    }

    /// Returns the upper bound that the host knows. For `k`, it determines the size of the output rows.
    #[must_use]
    pub fn upper(&self) -> usize {
        let (int, bound) = match self {
            Self::Constant(_) | Self::Immediate(..) => return self.get(0),
            Self::Deferred(_, int, bound) | Self::Sequence(_, int, bound) => (*int, *bound),
        };
        let hi = match bound {
            Bound::None => int.max(),
            Bound::Static(bound) => bound.hi(),
            Bound::Runtime(_, hi) => hi.into(),
        };
        hi as usize
    }

    /// Returns the integer type and the values that the call reads from a buffer. A host scalar has none.
    #[must_use]
    pub fn stored(&self) -> (Int, Vec<i128>) {
        match self {
            Self::Constant(_) | Self::Immediate(..) => (Int::U8, Vec::new()),
            Self::Deferred(value, int, _) => (*int, vec![*value]),
            Self::Sequence(values, int, _) => (*int, values.clone()),
        }
    }
}
