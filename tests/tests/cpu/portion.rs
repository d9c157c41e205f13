//! Splits a test with many seeds in two: `cargo test` runs a sample of the seeds, and `cargo test-long` runs
//! the rest.

use std::ops::Range;

/// The subset of its seeds that a test runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Portion {
    Sample,
    Rest,
}

impl Portion {
    /// Tests choose shapes by remainders of a seed. This divides no modulus, so it favours no remainder.
    const EVERY: u64 = 13;

    /// Returns the `seeds` that belong to this portion.
    pub(crate) fn of(self, seeds: Range<u64>) -> impl Iterator<Item = u64> {
        seeds.filter(move |seed| seed.is_multiple_of(Self::EVERY) == (self == Self::Sample))
    }
}

/// Defines the tests `NAME::sample` and `NAME::rest`, which each call a function with their [`Portion`]. The
/// function is the second argument, or `NAME` if there is none.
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
