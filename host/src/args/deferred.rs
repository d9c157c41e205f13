//! Deferred arguments, whose values are read from a buffer in the engine's memory when the work runs.

use super::bounds::{self, Bounds, RuntimeBounds, StaticBounds, Unbounded};
use super::{
    ArgSource, Argument, Integer, KArg, LIMIT, LoweredArg, NarrowInteger, Number, OffsetArg, SizeArg, sealed,
};
use crate::memory::{Input, Memory};
use core::ops::RangeInclusive;

/// Defines the deferred argument type `$name`, which is lowered to the variant `$source` of [`ArgSource`].
macro_rules! deferred {
    ($(#[$doc:meta])* $name:ident, $source:ident, $(#[$new_doc:meta])*) => {
        $(#[$doc])*
        #[derive(Clone, Debug)]
        pub struct $name<'a, T: Number, M: Memory, B = Unbounded> {
            pub(crate) view: M::View<'a, T>,
            bounds: B,
        }

        impl<'a, T: Number, M: Memory> $name<'a, T, M> {
            $(#[$new_doc])*
            #[must_use]
            pub fn new(values: impl Input<'a, Elem = T, Memory = M>) -> Self {
                Self { view: values.into_view(), bounds: Unbounded }
            }

            /// Declares at compile time that `LO ≤ value ≤ HI`.
            ///
            /// It is a compile error if `HI` is negative or less than `LO`.
            #[must_use]
            pub fn static_bounds<const LO: i32, const HI: i32>(self) -> $name<'a, T, M, StaticBounds<LO, HI>>
            where
                T: Integer,
            {
                $name { view: self.view, bounds: StaticBounds::new() }
            }

            /// Declares the range of the values at run time.
            ///
            /// The upper bound must be between 0 and 2^31 − 1, and not less than the lower bound. The lower
            /// bound may be negative, because lengths may be negative. A negative `k` is an error if the host
            /// can read it, and is treated as 0 in device memory.
            #[must_use]
            pub fn bounds<N: Integer>(self, bounds: RangeInclusive<N>) -> $name<'a, T, M, RuntimeBounds>
            where
                T: Integer,
            {
                let (lo, hi) = bounds.into_inner();
                $name { view: self.view, bounds: RuntimeBounds(lo.widen()..=hi.widen()) }
            }
        }

        impl<T: Integer, M: Memory, B> sealed::Sealed for $name<'_, T, M, B> {}

        impl<'a, T: Integer, M: Memory> OffsetArg<'a, M> for $name<'a, T, M> {
            #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
            fn lower_offset(self) -> LoweredArg<'a, M> {
                LoweredArg::unbounded(ArgSource::$source(T::int_view::<M>(self.view)))
            }
        }

        // Only the narrow integer types can be used without bounds, because they cannot exceed `LIMIT`.
        deferred!(@impl $name, $source, Unbounded, NarrowInteger,);
        deferred!(@impl $name, $source, RuntimeBounds, Integer,);
        deferred!(@impl $name, $source, StaticBounds<LO, HI>, Integer, const LO: i32, const HI: i32);
    };
    // Implements the argument traits for one kind of `$bounds`. `$integer` is the trait that the element type
    // must have, and `$generics` declares the const parameters of `$bounds`.
    (@impl $name:ident, $source:ident, $bounds:ty, $integer:ident, $($generics:tt)*) => {
        impl<'a, T: $integer, M: Memory, $($generics)*> Argument<'a, M> for $name<'a, T, M, $bounds> {
            const STATIC_MAX: i64 = bounds::static_max(T::MAX, <$bounds as Bounds>::STATIC_RANGE);
            #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
            fn lower(self) -> LoweredArg<'a, M> {
                let (lo, hi) = self.bounds.range().unwrap_or((0, T::MAX.min(LIMIT.into())));
                LoweredArg { source: ArgSource::$source(T::int_view::<M>(self.view)), lo, hi }
            }
        }
        impl<'a, T: $integer, M: Memory, $($generics)*> SizeArg<'a, M> for $name<'a, T, M, $bounds> {}
        impl<'a, T: $integer, M: Memory, $($generics)*> KArg<'a, M> for $name<'a, T, M, $bounds> {}
    };
}

deferred! {
    /// A single value for all segments, which is read from a buffer when the work runs.
    ///
    /// The buffer is in the engine's memory, so on a GPU an earlier kernel can compute the value.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let k = [2u32];
    /// let mut top = [0i32; 4];
    /// max_keys(&[3, 1, 4, 1, 5], Deferred::new(&k).bounds(0..=4), &mut top).run(&Env::cpu())?;
    /// assert_eq!(top, [5, 4, 0, 0]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    Deferred, Deferred,
    /// Uses the first element of `values`, which must not be empty.
}

deferred! {
    /// One value per segment, which is read from a buffer when the work runs.
    ///
    /// The buffer is in the engine's memory, so on a GPU an earlier kernel can compute the values.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let ks = [1u8, 3];
    /// let mut top = [0i32; 6];
    /// let segments = Segments::rows(&[3, 1, 4, 2, 7, 1, 8, 2], 2, 4);
    /// max_keys(segments, DeferredSequence::new(&ks).static_bounds::<0, 3>(), &mut top).run(&Env::cpu())?;
    /// assert_eq!(top, [4, 0, 0, 8, 7, 2]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    DeferredSequence, Sequence,
    /// Uses `values[i]` for segment `i`. The buffer needs at least one element per segment.
}
