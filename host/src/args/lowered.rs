//! [`LoweredArg`], to which every kind of integer argument is converted (*lowered*) for the engines, and
//! [`IntView`], a view of integers of any type.

use super::{Argument, KArg, LIMIT, OffsetArg, SizeArg, sealed};
use crate::memory::{HostMemory, Memory};

/// An integer argument whose source, integer type and bounds are run-time data instead of type parameters.
/// The source is an immediate, one deferred value or a deferred sequence.
///
/// This type implements [`Argument`] itself, so that the tests and the Python package can compile a request
/// once, instead of once for each type of argument.
#[derive(Clone, Copy, Debug)]
pub struct LoweredArg<'a, M: Memory> {
    pub(crate) source: ArgSource<'a, M>,
    /// The declared lower bound, or a default if none was declared.
    pub(crate) lo: i128,
    /// The declared upper bound, or a default if none was declared. For an immediate without bounds, the
    /// default is a fixed limit, not the immediate's value.
    pub(crate) hi: i128,
}

impl<'a, M: Memory> LoweredArg<'a, M> {
    /// Creates an argument that may have any value.
    pub(crate) const fn unbounded(source: ArgSource<'a, M>) -> Self {
        Self { source, lo: i128::MIN, hi: i128::MAX }
    }

    /// Creates an immediate argument with the bounds `0..=count`.
    pub(crate) const fn from_count(count: i128) -> Self {
        Self { source: ArgSource::Immediate(count), lo: 0, hi: count }
    }
}

impl<M: Memory> sealed::Sealed for LoweredArg<'_, M> {}
#[diagnostic::do_not_recommend]
impl<'a, M: Memory> Argument<'a, M> for LoweredArg<'a, M> {
    const STATIC_MAX: i64 = LIMIT;
    fn lower(self) -> Self {
        self
    }
}
#[diagnostic::do_not_recommend]
impl<'a, M: Memory> SizeArg<'a, M> for LoweredArg<'a, M> {}
#[diagnostic::do_not_recommend]
impl<'a, M: Memory> KArg<'a, M> for LoweredArg<'a, M> {}
#[diagnostic::do_not_recommend]
impl<'a, M: Memory> OffsetArg<'a, M> for LoweredArg<'a, M> {
    fn lower_offset(self) -> Self {
        self
    }
}

/// Where the value of an argument comes from.
#[derive(Clone, Copy)]
pub(crate) enum ArgSource<'a, M: Memory> {
    /// A scalar that the host knows.
    Immediate(i128),
    /// One value for all segments, which is the first element of a buffer.
    Deferred(IntView<'a, M>),
    /// A buffer with one value per segment.
    Sequence(IntView<'a, M>),
}

impl<M: Memory> ArgSource<'_, M> {
    /// Returns the declared upper `bound`, or the maximum of the buffer's integer type if that is smaller.
    ///
    /// [`Argument::STATIC_MAX`] is clamped in the same way. Without this step, a request that has passed the
    /// compile-time check could be planned for longer segments than were checked.
    pub(crate) fn clamp_bound_to_type(&self, bound: u64) -> u64 {
        match self {
            Self::Immediate(_) => bound,
            Self::Deferred(view) | Self::Sequence(view) => bound.min(view.type_max()),
        }
    }
}

impl<'a> LoweredArg<'a, HostMemory> {
    /// Returns the argument with a shorter lifetime.
    ///
    /// The compiler does not do this implicitly, because a type that contains the associated type
    /// [`Memory::View`] is invariant in its lifetime.
    pub(crate) const fn shorten_lifetime<'s>(self) -> LoweredArg<'s, HostMemory>
    where
        'a: 's,
    {
        let source = match self.source {
            ArgSource::Immediate(value) => ArgSource::Immediate(value),
            ArgSource::Deferred(view) => ArgSource::Deferred(view.shorten_lifetime()),
            ArgSource::Sequence(view) => ArgSource::Sequence(view.shorten_lifetime()),
        };
        LoweredArg { source, lo: self.lo, hi: self.hi }
    }
}

impl ArgSource<'_, HostMemory> {
    /// Returns the value for segment `i`, or `None` if the buffer is too short.
    #[inline]
    pub(crate) fn get(&self, i: usize) -> Option<i128> {
        match self {
            Self::Immediate(value) => Some(*value),
            Self::Deferred(view) => view.get(0),
            Self::Sequence(view) => view.get(i),
        }
    }
}

impl<M: Memory> core::fmt::Debug for ArgSource<'_, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Immediate(value) => write!(f, "{value}"),
            Self::Deferred(_) => write!(f, "one number in {}", M::NAME),
            Self::Sequence(_) => write!(f, "one number per row in {}", M::NAME),
        }
    }
}

macro_rules! define_int_view {
    ($($variant:ident($t:ty)),*) => {
        /// A borrowed buffer of integers, whose type is only known at run time.
        pub(crate) enum IntView<'a, M: Memory> {
            $(#[allow(missing_docs)] $variant(M::View<'a, $t>),)*
        }
        impl<M: Memory> Clone for IntView<'_, M> {
            fn clone(&self) -> Self {
                *self
            }
        }
        impl<M: Memory> Copy for IntView<'_, M> {}

        impl<M: Memory> IntView<'_, M> {
            pub(crate) fn len(&self) -> usize {
                match self {
                    $(Self::$variant(view) => M::view_len::<$t>(view),)*
                }
            }

            /// Returns the largest value that the element type can hold.
            pub(crate) const fn type_max(&self) -> u64 {
                match self {
                    $(Self::$variant(_) => <$t>::MAX as u64,)*
                }
            }
        }
        impl<'a> IntView<'a, HostMemory> {
            /// Returns the view with a shorter lifetime. See [`LoweredArg::shorten_lifetime`] for why this is
            /// needed.
            pub(crate) const fn shorten_lifetime<'s>(self) -> IntView<'s, HostMemory> where 'a: 's {
                match self {
                    $(Self::$variant(view) => IntView::$variant(view),)*
                }
            }

            /// Returns element `i`, or `None` if it is out of range.
            #[inline]
            pub(crate) fn get(&self, i: usize) -> Option<i128> {
                match self {
                    $(Self::$variant(view) => view.get(i).map(|&value| value as i128),)*
                }
            }

            /// Returns the minimum and the maximum of the elements at `positions`, which must be in range.
            pub(crate) fn min_max(&self, positions: core::ops::RangeInclusive<usize>) -> [i128; 2] {
                match self {
                    $(Self::$variant(view) => {
                        let include = |[min, max]: [$t; 2], &value: &$t| [min.min(value), max.max(value)];
                        view[positions].iter().fold([<$t>::MAX, <$t>::MIN], include).map(|value| value as i128)
                    })*
                }
            }

            /// Returns the bitwise OR of the elements at `positions`, which must be in range.
            ///
            /// The result is negative if any element is, and otherwise it is an upper bound of all elements.
            /// Unlike a maximum, it compiles to vector instructions.
            pub(crate) fn bitwise_or(&self, positions: core::ops::Range<usize>) -> i128 {
                match self {
                    $(Self::$variant(view) => view[positions].iter().fold(0, |bits, value| bits | value) as i128,)*
                }
            }

            /// Calls `visit` with the position and the value of each element at `positions`, and stops at the
            /// first error or at the end of the buffer. Unlike a loop over [`get`](Self::get), it branches on
            /// the element type only once.
            #[inline(always)]
            pub(crate) fn try_for_each<E>(
                &self,
                positions: core::ops::Range<usize>,
                mut visit: impl FnMut(usize, i128) -> Result<(), E>,
            ) -> Result<(), E> {
                match self {
                    $(Self::$variant(view) => {
                        let values = view.get(positions.start..).unwrap_or_default();
                        positions.zip(values).try_for_each(|(i, &value)| visit(i, value as i128))
                    })*
                }
            }
        }
    };
}
define_int_view!(
    I8(i8),
    I16(i16),
    I32(i32),
    I64(i64),
    Isize(isize),
    U8(u8),
    U16(u16),
    U32(u32),
    U64(u64),
    Usize(usize)
);
