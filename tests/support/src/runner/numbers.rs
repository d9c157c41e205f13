//! Converts a [`Number`] to the typed argument that it describes, and then to the library's type-erased form.

use crate::request::{Bound, Int, Number, StaticBound};
use cluster_topk::args::{
    Argument, Deferred, DeferredSequence, Immediate, Integer, LoweredArg, OffsetArg, constant,
};
use cluster_topk::memory::{HostMemory, Input, Memory};

/// A buffer of integers whose type is known at run time.
pub(super) trait Stored {
    type Memory: Memory;
    fn get<T: Typed>(&self) -> impl Input<'_, Elem = T, Memory = Self::Memory>;
}

impl Stored for Ints {
    type Memory = HostMemory;
    fn get<T: Typed>(&self) -> impl Input<'_, Elem = T, Memory = HostMemory> {
        T::slice(self)
    }
}

/// A Rust integer type, linked to its [`Int`].
pub(super) trait Typed: Integer {
    const INT: Int;
    fn of(value: i128) -> Self;
    fn slice(ints: &Ints) -> &[Self];
}

macro_rules! typed {
    ($($t:ident $variant:ident)*) => {
        /// Integers of a type known at run time.
        #[derive(Debug)]
        pub(super) enum Ints { $($variant(Vec<$t>),)* }

        impl Ints {
            pub(super) fn new(int: Int, values: &[i128]) -> Self {
                match int {
                    $(Int::$variant => Self::$variant(values.iter().map(|&value| <$t>::of(value)).collect()),)*
                }
            }
            pub(super) fn bytes(&self) -> &[u8] {
                match self {
                    $(Self::$variant(values) => bytemuck::cast_slice(values),)*
                }
            }
        }
        $(impl Typed for $t {
            const INT: Int = Int::$variant;
            fn of(value: i128) -> Self {
                Self::try_from(value).expect("the generator keeps to the type")
            }
            fn slice(ints: &Ints) -> &[Self] {
                match ints {
                    Ints::$variant(values) => values,
                    other => panic!("{other:?} are of another type"),
                }
            }
        })*
    };
}
typed!(i8 I8 i16 I16 i32 I32 i64 I64 isize Isize u8 U8 u16 U16 u32 U32 u64 U64 usize Usize);

/// Evaluates `$body` with `$T` as an alias of the integer type that `$int` stands for.
macro_rules! with_int {
    ($int:expr, $T:ident => $body:expr) => {
        with_int!(@ $int, $T => $body; I8 i8, I16 i16, I32 i32, I64 i64, Isize isize,
            U8 u8, U16 u16, U32 u32, U64 u64, Usize usize)
    };
    (@ $int:expr, $T:ident => $body:expr; $($variant:ident $t:ident),*) => {
        match $int { $(Int::$variant => { type $T = $t; $body })* }
    };
}
pub(super) use with_int;

/// The body once per integer type that needs no bound.
macro_rules! with_narrow_int {
    ($int:expr, $T:ident => $body:expr) => {
        with_narrow_int!(@ $int, $T => $body; I8 i8, I16 i16, U8 u8, U16 u16)
    };
    (@ $int:expr, $T:ident => $body:expr; $($variant:ident $t:ident),*) => {
        match $int {
            $(Int::$variant => { type $T = $t; $body })*
            other => panic!("an unbounded deferred {other:?} does not compile"),
        }
    };
}

/// A number in memory, lowered.
macro_rules! stored {
    ($form:ident, $int:expr, $bound:expr, $ints:ident) => {
        match $bound {
            Bound::None => with_narrow_int!($int, T => $form::new($ints.get::<T>()).lower()),
            Bound::Runtime(lo, hi) => with_int!($int, T => $form::new($ints.get::<T>()).bounds(lo..=hi).lower()),
            Bound::Static(bound) => match $int {
                Int::I32 => stored!(@within bound, $form::new($ints.get::<i32>())),
                Int::U64 => stored!(@within bound, $form::new($ints.get::<u64>())),
                other => panic!("there is no instance of {other:?} within {bound:?}"),
            },
        }
    };
    (@within $bound:ident, $number:expr) => {
        match $bound {
            StaticBound::To64 => $number.static_bounds::<0, 64>().lower(),
            StaticBound::To4096 => $number.static_bounds::<-8, 4096>().lower(),
            StaticBound::ToLimit => $number.static_bounds::<0, { i32::MAX }>().lower(),
        }
    };
}

/// Builds `number` in the form that it describes, and erases the type of that form, so that the conversion is
/// not compiled again for each key type. `ints` holds the values of a deferred number.
pub(super) fn lower<'a, S: Stored>(number: &Number, ints: &'a S) -> LoweredArg<'a, S::Memory> {
    match number {
        Number::Constant(1) => constant::<1>().lower(),
        Number::Constant(5) => constant::<5>().lower(),
        Number::Constant(32) => constant::<32>().lower(),
        Number::Constant(other) => panic!("there is no instance of the constant {other}"),
        &Number::Immediate(value, int, None) => with_int!(int, T => T::of(value).lower()),
        &Number::Immediate(value, _, Some(bound)) => {
            let immediate = Immediate::new(i32::of(value));
            match bound {
                StaticBound::To64 => immediate.static_bounds::<0, 64>().lower(),
                StaticBound::To4096 => immediate.static_bounds::<-8, 4096>().lower(),
                StaticBound::ToLimit => immediate.static_bounds::<0, { i32::MAX }>().lower(),
            }
        }
        &Number::Deferred(_, int, bound) => stored!(Deferred, int, bound, ints),
        Number::Sequence(_, int, bound) => stored!(DeferredSequence, *int, *bound, ints),
    }
}

/// Like [`lower`], but for an index offset.
pub(super) fn lower_offset<'a, S: Stored>(number: &Number, ints: &'a S) -> LoweredArg<'a, S::Memory> {
    match number {
        Number::Constant(value) => value.lower_offset(),
        &Number::Immediate(value, int, _) => with_int!(int, T => T::of(value).lower_offset()),
        &Number::Deferred(_, int, _) => with_int!(int, T => Deferred::new(ints.get::<T>()).lower_offset()),
        Number::Sequence(_, int, _) => {
            with_int!(*int, T => DeferredSequence::new(ints.get::<T>()).lower_offset())
        }
    }
}
