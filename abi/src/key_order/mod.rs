//! The order of keys, defined as a mapping to unsigned integers.
//!
//! Integers are ordered numerically. Floats follow the IEEE 754 total order, except that −0.0 and +0.0 are
//! equal: −NaN < −∞ < … < −0.0 = +0.0 < … < +∞ < +NaN, where NaNs are told apart by their bits alone.
//!
//! One formula maps the bits `x` of any `w`-bit key to its *ordered key*, an unsigned integer of the same
//! width and the same order. `asr` is an arithmetic shift to the right, so `m1` holds the bits that are
//! flipped in a negative key, and `m2` the bits that are flipped in every key:
//!
//! ```text
//! y = (x == negative_zero) ? 0 : x
//! ordered(x) = y ^ ((asr(y, w - 1) & m1) | m2)
//! ```
//!
//! | keys | `m1` | `m2` | `negative_zero` |
//! | --- | --- | --- | --- |
//! | unsigned | 0 | 0 | 0 (no effect) |
//! | signed | 0 | sign bit | 0 (no effect) |
//! | float | all ones | sign bit | sign bit |
//!
//! The [masks](KeyMasks) are run-time values, so one kernel per key *width* handles every key type of that
//! width. The [`Direction`] is applied after this formula, by inverting the bits of the ordered key.
//! Inverting the bits of the original key instead would be wrong, because −0.0 and +0.0 would then differ.
//!
//! In this module, an ordered key ascends with the key. Once the direction and the [order of NaNs](NanOrder)
//! have been applied, so that the best key is the smallest, it is called a [*rank*](Ranking). The kernels and
//! their parameters use the term *ordered key* for that rank. The CPU engine's own ranks run the other way:
//! its best key has the largest rank.

mod direction;
mod key_bits;
mod key_type;
mod magnitude;
mod masks;
mod nan;

pub use direction::Direction;
pub use key_bits::KeyBits;
pub use key_type::{KeyKind, KeyType, KeyWidth};
pub use magnitude::Magnitude;
pub use masks::KeyMasks;
pub use nan::{NanOrder, Ranking};
