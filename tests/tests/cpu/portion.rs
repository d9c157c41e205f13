//! Tests of many cases: `cargo test` runs a sample of them, and `cargo test-long` the rest.

use std::ops::Range;

/// The cases that a test takes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Portion {
    Sample,
    Rest,
}

impl Portion {
    /// Tests choose shapes by remainders of a seed. This divides no modulus, so it favours no remainder.
    const EVERY: u64 = 13;

    /// Those of `seeds` that belong to this portion.
    pub(crate) fn of(self, seeds: Range<u64>) -> impl Iterator<Item = u64> {
        seeds.filter(move |seed| seed.is_multiple_of(Self::EVERY) == (self == Self::Sample))
    }
}

/// Makes the tests `NAME::sample` and `NAME::rest` of the function `NAME`, or of another that takes a
/// [`Portion`].
macro_rules! in_two_portions {
    ($name:ident) => {
        $crate::portion::in_two_portions!($name, $name);
    };
    ($name:ident, $test:expr) => {
        mod $name {
            use super::*;

            #[test]
            fn sample() {
                $test(Portion::Sample);
            }

            #[test]
            #[ignore = "long: `cargo test-long` runs it"]
            fn rest() {
                $test(Portion::Rest);
            }
        }
    };
}
pub(crate) use in_two_portions;
