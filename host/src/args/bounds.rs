//! The bounds that can be declared for a length or for `k`.

use super::LIMIT;
use core::ops::RangeInclusive;

/// Marks an argument that has no declared bounds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unbounded;

/// Bounds that are known at compile time: `LO ≤ value ≤ HI`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StaticBounds<const LO: i32, const HI: i32>(());

impl<const LO: i32, const HI: i32> StaticBounds<LO, HI> {
    /// Creates the bounds. It is a compile error if `HI` is negative or less than `LO`.
    ///
    /// The error is only reported during code generation. To have `cargo check` report it, declare a constant
    /// item:
    ///
    /// ```
    /// use cluster_topk::args::StaticBounds;
    /// const ROW: StaticBounds<0, 4096> = StaticBounds::new();
    /// # let _ = ROW;
    /// ```
    #[must_use]
    pub const fn new() -> Self {
        const {
            assert!(
                HI >= 0,
                "the static maximum of a size or k is at least 0: write `0 <= HI` in `<LO, HI>`"
            );
            assert!(
                LO <= HI,
                "the static minimum of a size or k is at most its maximum: write the minimum first, `<LO, HI>`"
            );
        };
        Self(())
    }
}

impl<const LO: i32, const HI: i32> Default for StaticBounds<LO, HI> {
    fn default() -> Self {
        Self::new()
    }
}

/// Bounds that are given at run time: `lo ≤ value ≤ hi`. The call checks that 0 ≤ `hi` ≤ 2^31 − 1, and that
/// `lo` ≤ `hi`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuntimeBounds(pub(super) RangeInclusive<i128>);

/// The common interface of the three kinds of bounds. Other crates cannot name this trait, so it is sealed.
pub trait Bounds {
    /// The bounds `(lo, hi)`, if they are known at compile time.
    const STATIC_RANGE: Option<(i64, i64)>;
    /// Returns the bounds `(lo, hi)`, if any were declared, whether at compile time or at run time.
    fn range(&self) -> Option<(i128, i128)>;
}

impl Bounds for Unbounded {
    const STATIC_RANGE: Option<(i64, i64)> = None;
    fn range(&self) -> Option<(i128, i128)> {
        None
    }
}

impl<const LO: i32, const HI: i32> Bounds for StaticBounds<LO, HI> {
    const STATIC_RANGE: Option<(i64, i64)> = Some((LO as i64, HI as i64));
    fn range(&self) -> Option<(i128, i128)> {
        Some((LO.into(), HI.into()))
    }
}

impl Bounds for RuntimeBounds {
    const STATIC_RANGE: Option<(i64, i64)> = None;
    fn range(&self) -> Option<(i128, i128)> {
        Some((*self.0.start(), *self.0.end()))
    }
}

/// Returns the largest value that an argument can have, given the maximum of its integer type and its static
/// `bounds`. The result is at most [`LIMIT`].
pub(super) const fn static_max(type_max: i128, bounds: Option<(i64, i64)>) -> i64 {
    let limit = match bounds {
        Some((_, hi)) => hi,
        None => LIMIT,
    };
    if type_max < limit as i128 { type_max as i64 } else { limit }
}
