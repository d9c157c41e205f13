//! Generates the lengths of a shape's segments, for calls whose segments differ in length.

use crate::shape::Shape;
use clap::ValueEnum;

/// The distribution of a shape's segment lengths. The pitch is always the shape's full length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, ValueEnum)]
pub enum Lengths {
    /// All segments are full, and the host knows that. With any other kind, the lengths are in device memory.
    Full,
    /// All segments are full, but their lengths are in device memory.
    FullOnDevice,
    /// Uniformly random, from one key to the shape's length.
    Uniform,
    /// Two to six times `k`.
    Short,
    /// One in ten is full, the others have half to four times `k` keys.
    Mixed,
    /// The last chunk of a prompt of the shape's length: each row has one more key than the previous row. If
    /// there are more rows than keys, the lengths grow evenly instead, as if the keys were compressed.
    Causal,
    /// Four causal requests side by side, as SGLang packs them. Each has a quarter of the rows and of the
    /// shape's length. It needs the option `starts`.
    Packed,
}

const PACKED_REQUESTS: usize = 4;

impl Lengths {
    /// Returns the name on the command line and in result rows.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::FullOnDevice => "full-on-device",
            Self::Uniform => "uniform",
            Self::Short => "short",
            Self::Mixed => "mixed",
            Self::Causal => "causal",
            Self::Packed => "packed",
        }
    }

    /// Returns the upper bound on a segment's length that the host passes to the call.
    #[must_use]
    pub const fn bound(self, shape: Shape) -> usize {
        match self {
            // Subtracting 1 makes most requests start at an address that is not vector-aligned.
            Self::Packed => (shape.length / PACKED_REQUESTS).saturating_sub(1),
            _ => shape.length,
        }
    }

    /// Returns the offset of `segment` in its row, for calls with the option `starts`. Most offsets are not
    /// vector-aligned.
    #[must_use]
    pub fn start(self, shape: Shape, segment: usize) -> usize {
        match self {
            Self::Packed => segment / rows_of_request(shape) * self.bound(shape),
            _ => ((1 + 7 * segment) % 61).min(shape.length),
        }
    }

    /// Returns the offset in its row at which segment `i` ends, which is its length unless the call has
    /// `starts`. `i` counts through the segments of all copies of the input. `peers/keys.cuh` computes the
    /// same values.
    #[must_use]
    pub fn end(self, shape: Shape, i: usize) -> usize {
        let Shape { length, k, .. } = shape;
        let random = hash((i as u64 + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15));
        let within = |least: usize, most: usize| {
            let least = least.clamp(1, length);
            let most = most.clamp(least, length);
            least + ((random >> 8) % (most - least + 1) as u64) as usize
        };
        match self {
            Self::Full | Self::FullOnDevice => length,
            Self::Uniform => within(1, length),
            Self::Short => within(2 * k, 6 * k),
            Self::Mixed if random.is_multiple_of(10) => length,
            Self::Mixed => within(k / 2, 4 * k),
            Self::Causal => causal_length(i % shape.segments, shape.segments, length),
            Self::Packed => {
                let (segment, rows) = (i % shape.segments, rows_of_request(shape));
                self.start(shape, segment) + causal_length(segment % rows, rows, self.bound(shape))
            }
        }
    }
}

const fn rows_of_request(shape: Shape) -> usize {
    shape.segments.div_ceil(PACKED_REQUESTS)
}

/// That of one of `rows` rows, the last of which has `length` keys.
const fn causal_length(row: usize, rows: usize, length: usize) -> usize {
    if rows > length { ((row + 1) * length).div_ceil(rows) } else { length - (rows - 1 - row) }
}

/// Hashes 64 bits with the finaliser of MurmurHash3.
#[must_use]
pub const fn hash(mut x: u64) -> u64 {
    x = (x ^ x >> 33).wrapping_mul(0xFF51_AFD7_ED55_8CCD);
    x = (x ^ x >> 33).wrapping_mul(0xC4CE_B9FE_1A85_EC53);
    x ^ x >> 33
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As printed by `length_index_and_deficit` in `peers/keys.cuh`: both sides select from segments of the same lengths.
    #[test]
    fn lengths_are_those_of_the_peers() {
        let shape: Shape = "f32,64,131072,64".parse().unwrap();
        let of = |lengths: Lengths| [0, 1, 2, 1000].map(|i| lengths.end(shape, i));
        assert_eq!(of(Lengths::Uniform), [43_823, 70_462, 46_778, 92_285]);
        assert_eq!(of(Lengths::Short), [281, 153, 253, 186]);
        assert_eq!(of(Lengths::Mixed), [127, 206, 198, 131_072]);
    }

    #[test]
    fn causal_rows_grow_to_the_length_in_each_input() {
        let ends = |shape: &str| [0, 1, 2, 3, 4].map(|i| Lengths::Causal.end(shape.parse().unwrap(), i));
        assert_eq!(ends("f32,4,4,1"), [1, 2, 3, 4, 1]);
        assert_eq!(ends("f32,4,100,1"), [97, 98, 99, 100, 97]);
        assert_eq!(ends("f32,4,2,1"), [1, 1, 2, 2, 1]);
    }

    #[test]
    fn packed_requests_lie_side_by_side() {
        let shape: Shape = "f32,8192,32768,2048".parse().unwrap();
        let window = |row| Lengths::Packed.start(shape, row)..Lengths::Packed.end(shape, row);
        assert_eq!([0, 2047, 2048, 8191].map(window), [0..6144, 0..8191, 8191..14_335, 24_573..32_764]);
        assert_eq!(Lengths::Packed.bound(shape), 8191);
    }
}
