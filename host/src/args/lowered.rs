//! What every form of a number comes down to.

use super::{Argument, KArg, LIMIT, OffsetArg, SizeArg, sealed};
use crate::memory::{HostMemory, Memory};

/// A numeric argument in one type, whatever its form. It implements [`Argument`] so that the tests compile a
/// request once instead of once per form.
#[derive(Clone, Copy, Debug)]
pub struct LoweredArg<'a, M: Memory> {
    /// Where the number is.
    pub(crate) source: ArgSource<'a, M>,
    /// The smallest value stated.
    pub(crate) lo: i128,
    /// The largest value stated.
    pub(crate) hi: i128,
}

impl<'a, M: Memory> LoweredArg<'a, M> {
    /// A number of any value.
    pub(crate) const fn unbounded(source: ArgSource<'a, M>) -> Self {
        Self { source, lo: i128::MIN, hi: i128::MAX }
    }

    /// A count that the host knows.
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

/// Where a number is.
#[derive(Clone, Copy)]
pub(crate) enum ArgSource<'a, M: Memory> {
    /// The host knows it.
    Immediate(i128),
    /// One number in memory.
    Deferred(IntView<'a, M>),
    /// One number per segment in memory.
    Sequence(IntView<'a, M>),
}

impl<M: Memory> ArgSource<'_, M> {
    /// The largest value that the number may have, where `bound` is the largest stated: a type may hold less.
    /// (What the type system checks a request against counts on that.)
    pub(crate) fn clamp_bound_to_type(&self, bound: u64) -> u64 {
        match self {
            Self::Immediate(_) => bound,
            Self::Deferred(view) | Self::Sequence(view) => bound.min(view.type_max()),
        }
    }
}

impl<'a> LoweredArg<'a, HostMemory> {
    /// The same number, borrowed for less time. The compiler cannot tell that for every memory.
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
    /// The number of segment `i`; `None` where its buffer is too short.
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
        /// A run of integers of any type.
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
            /// The number of integers.
            pub(crate) fn len(&self) -> usize {
                match self {
                    $(Self::$variant(view) => M::view_len::<$t>(view),)*
                }
            }

            /// The largest value of their type.
            pub(crate) const fn type_max(&self) -> u64 {
                match self {
                    $(Self::$variant(_) => <$t>::MAX as u64,)*
                }
            }
        }
        impl<'a> IntView<'a, HostMemory> {
            pub(crate) const fn shorten_lifetime<'s>(self) -> IntView<'s, HostMemory> where 'a: 's {
                match self {
                    $(Self::$variant(view) => IntView::$variant(view),)*
                }
            }

            /// The `i`-th integer, exactly; `None` past the end.
            #[inline]
            pub(crate) fn get(&self, i: usize) -> Option<i128> {
                match self {
                    $(Self::$variant(view) => view.get(i).map(|&value| value as i128),)*
                }
            }

            /// The least and the greatest of the integers at `positions`, which exist.
            pub(crate) fn extremes(&self, positions: core::ops::RangeInclusive<usize>) -> [i128; 2] {
                match self {
                    $(Self::$variant(view) => {
                        let wider = |[least, greatest]: [$t; 2], &value: &$t| [least.min(value), greatest.max(value)];
                        view[positions].iter().fold([<$t>::MAX, <$t>::MIN], wider).map(|value| value as i128)
                    })*
                }
            }

            /// The bitwise or of the integers at `positions`, which must exist. Unless it is negative, it is
            /// an upper bound of them. Unlike their maximum, it compiles to vector instructions.
            pub(crate) fn union(&self, positions: core::ops::Range<usize>) -> i128 {
                match self {
                    $(Self::$variant(view) => view[positions].iter().fold(0, |all, value| all | value) as i128,)*
                }
            }

            /// Calls `visit` with the position and the value of each integer at `positions`, until it fails. Unlike a loop over
            /// [`get`](Self::get), it branches on the type once.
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
