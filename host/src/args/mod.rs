//! The ways to pass `k`, segment lengths and the number of segments.
//!
//! | form | meaning | syntax |
//! | --- | --- | --- |
//! | immediate | a scalar that the host knows at the time of the call | `5`, or [`Immediate::new(5)`](Immediate) to add static bounds |
//! | constant | a scalar that is known at compile time | [`constant::<5>()`](constant) |
//! | deferred | one value for all segments, read from a buffer when the work runs | [`Deferred::new(&value)`](Deferred) |
//! | deferred sequence | one value per segment, read from a buffer when the work runs | [`DeferredSequence::new(&values)`](DeferredSequence) |
//!
//! Plain integers are usually all that you need. A constant is not faster, and only lets the compiler check
//! that a forced backend supports the request. The deferred forms live in the engine's memory, so on a GPU an
//! earlier kernel can compute them.
//!
//! Lengths and `k` accept all four forms. The number of segments determines the launch configuration, so it
//! must be an immediate or a constant.
//!
//! # Bounds
//!
//! Segment lengths and `k` are limited to 2^31 − 1. A constant is checked against this limit at compile time,
//! and an immediate is checked at the call.
//!
//! The host may not be able to read a deferred value, so you have to give it a range with
//! [`bounds`](Deferred::bounds) or [`static_bounds`](Deferred::static_bounds). Only `u8`, `i8`, `u16` and
//! `i16` need no bounds, because they cannot exceed the limit. Launches are planned for the upper bound, so
//! tight bounds are faster.
//!
//! The default *pitch*, or row stride, of the keys is the upper bound of the lengths, and the default pitch
//! of the outputs is the upper bound of `k`. For this purpose, the upper bound of a constant or an immediate
//! is its value.
//!
//! | value | if the host can read it (always, on the CPU engine) | in device memory |
//! | --- | --- | --- |
//! | above its upper bound | an error | clamped to the upper bound |
//! | a `k` below its lower bound | an error | used as it is, or as 0 if it is negative |
//! | a negative length | an empty segment | an empty segment |
//!
//! # Why you cannot pass a slice directly
//!
//! `&[5, 3]` could mean one value per segment, or a single deferred value in the first element. Wrap the
//! slice in [`DeferredSequence`] or [`Deferred`] to say which you mean.

mod bounds;
mod deferred;
mod integer;
mod lowered;

pub use bounds::{RuntimeBounds, StaticBounds, Unbounded};
pub use deferred::{Deferred, DeferredSequence};
pub use integer::{Integer, NarrowInteger, Number};
#[doc(hidden)]
pub use lowered::LoweredArg;
pub(crate) use lowered::{ArgSource, IntView};

use crate::memory::Memory;
use bounds::Bounds;

pub(crate) use sealed::Sealed;
mod sealed {
    pub trait Sealed {}
}

/// The maximum segment length and the maximum `k`: 2^31 − 1.
pub const LIMIT: i64 = i32::MAX as i64;

/// The common supertrait of [`SizeArg`] and [`KArg`]. This trait is sealed.
pub trait Argument<'a, M: Memory>: sealed::Sealed {
    /// The largest value that the argument's type allows, including any static bounds. Compile-time checks
    /// use it. The value is at most [`LIMIT`].
    const STATIC_MAX: i64;

    /// Converts the argument to the `LoweredArg` that the engines use.
    #[doc(hidden)]
    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn lower(self) -> LoweredArg<'a, M>;
}

/// A type that can be passed as a segment length.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the length of a row",
    label = "not a length",
    note = "write an integer, `constant::<N>()`, `Deferred::new(&size)` or `DeferredSequence::new(&sizes)`",
    note = "a slice is not a size: say `Deferred` for one number in memory, `DeferredSequence` for one per row",
    note = "integers are i8 to i64, u8 to u64, isize and usize; a flag, a float or a reference is none",
    note = "a deferred number lies where the keys do, here in `{M}`"
)]
pub trait SizeArg<'a, M: Memory>: Argument<'a, M> {}

/// A type that can be passed as `k`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be `k`",
    label = "not a number of items to select",
    note = "write an integer, `constant::<K>()`, `Deferred::new(&k)` or `DeferredSequence::new(&ks)`",
    note = "a slice is not a `k`: say `Deferred` for one number in memory, `DeferredSequence` for one per row",
    note = "integers are i8 to i64, u8 to u64, isize and usize; a flag, a float or a reference is none",
    note = "a deferred number lies where the keys do, here in `{M}`"
)]
pub trait KArg<'a, M: Memory>: Argument<'a, M> {}

/// A type that can be passed as an index offset, either for all segments or per segment.
///
/// An offset may have any value, so a deferred offset needs no bounds.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be added to indices",
    label = "not an offset of indices",
    note = "write an integer, `Deferred::new(&offset)` or `DeferredSequence::new(&offsets)`, the latter two without bounds",
    note = "a slice is not an offset: say `Deferred` for one number in memory, `DeferredSequence` for one per row",
    note = "a deferred number lies where the keys do, here in `{M}`"
)]
pub trait OffsetArg<'a, M: Memory>: sealed::Sealed {
    /// Converts the offset to the `LoweredArg` that the engines use.
    #[doc(hidden)]
    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn lower_offset(self) -> LoweredArg<'a, M>;
}

/// A type that can be passed as the number of segments: an integer or a [`Constant`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be a number of rows",
    label = "not a number of rows",
    note = "write an integer or `constant::<N>()`: the number of rows shapes the launch, so the host \
            must know it and it cannot be deferred",
    note = "a row that is not wanted has size 0"
)]
pub trait SegmentCount: sealed::Sealed {
    /// Returns the number of segments, which has not been validated and may be negative.
    #[doc(hidden)]
    fn count(self) -> i128;
}

/// An integer that is known at compile time. Create one with [`constant`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Constant<const V: i32>(());

impl<const V: i32> Constant<V> {
    /// Creates the constant `V`. A negative `V` is a compile error.
    ///
    /// The error is only reported during code generation. To have `cargo check` report it, declare a constant
    /// item: `const K: Constant<5> = Constant::new();`.
    #[must_use]
    pub const fn new() -> Self {
        const {
            assert!(
                V >= 0,
                "a constant size, count, k or maximum length is at least 0: write `0 <= N` in `<N>`, 0 for nothing"
            );
        };
        Self(())
    }
}

impl<const V: i32> Default for Constant<V> {
    fn default() -> Self {
        Self::new()
    }
}

/// Creates an integer argument that is known at compile time, such as `constant::<5>()`.
#[must_use]
pub const fn constant<const V: i32>() -> Constant<V> {
    Constant::new()
}

impl<const V: i32> sealed::Sealed for Constant<V> {}
impl<'a, const V: i32, M: Memory> Argument<'a, M> for Constant<V> {
    const STATIC_MAX: i64 = V as i64;
    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn lower(self) -> LoweredArg<'a, M> {
        LoweredArg { source: ArgSource::Immediate(V.into()), lo: V.into(), hi: V.into() }
    }
}
impl<const V: i32, M: Memory> SizeArg<'_, M> for Constant<V> {}
impl<const V: i32, M: Memory> KArg<'_, M> for Constant<V> {}
impl<const V: i32> SegmentCount for Constant<V> {
    fn count(self) -> i128 {
        V.into()
    }
}

/// An integer that the host knows at the time of the call, optionally with compile-time bounds.
///
/// You only need this type to declare [static bounds](Immediate::static_bounds). Otherwise, pass a plain
/// integer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Immediate<T, B = Unbounded> {
    value: T,
    bounds: B,
}

impl<T: Integer> Immediate<T> {
    /// Wraps `value`.
    #[must_use]
    pub const fn new(value: T) -> Self {
        Self { value, bounds: Unbounded }
    }

    /// Declares at compile time that `LO ≤ value ≤ HI`.
    ///
    /// The call checks a `k` against both bounds, and a length against `HI` only. It is a compile error if
    /// `HI` is negative or less than `LO`.
    #[must_use]
    pub const fn static_bounds<const LO: i32, const HI: i32>(self) -> Immediate<T, StaticBounds<LO, HI>> {
        Immediate { value: self.value, bounds: StaticBounds::new() }
    }
}

impl<T, B> sealed::Sealed for Immediate<T, B> {}
impl<'a, T: Integer, B: Bounds, M: Memory> Argument<'a, M> for Immediate<T, B> {
    const STATIC_MAX: i64 = bounds::static_max(T::MAX, B::STATIC_RANGE);
    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn lower(self) -> LoweredArg<'a, M> {
        let (lo, hi) = self.bounds.range().unwrap_or((0, LIMIT.into()));
        LoweredArg { source: ArgSource::Immediate(self.value.widen()), lo, hi }
    }
}
impl<T: Integer, B: Bounds, M: Memory> SizeArg<'_, M> for Immediate<T, B> {}
impl<T: Integer, B: Bounds, M: Memory> KArg<'_, M> for Immediate<T, B> {}
impl<T: Integer> SegmentCount for Immediate<T> {
    fn count(self) -> i128 {
        self.value.widen()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_count_returns_the_given_value() {
        assert_eq!((constant::<3>().count(), constant::<0>().count()), (3, 0));
        assert_eq!((Immediate::new(7u8).count(), Immediate::new(-2i64).count()), (7, -2));
    }

    #[test]
    fn static_max_is_the_smallest_of_type_max_bound_and_limit() {
        use bounds::static_max;
        assert_eq!(static_max(255, None), 255);
        assert_eq!(static_max(i64::MAX.into(), None), LIMIT);
        assert_eq!(static_max(255, Some((0, 9))), 9);
        assert_eq!(static_max(255, Some((0, 256))), 255);
        assert_eq!(static_max(i128::MAX, Some((-1, LIMIT))), LIMIT);
    }
}
