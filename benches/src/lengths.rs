//! Segments with lengths of their own.

use crate::shape::Shape;
use clap::ValueEnum;

/// How long the segments of a shape are. They lie as far apart as full ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, ValueEnum)]
pub enum Lengths {
    /// All as long as the shape says, which the host knows. The others are read on the device.
    Full,
    /// All as long as the shape says.
    FullOnDevice,
    /// Anything from one key to the shape's length, equally often.
    Uniform,
    /// Two to six times `k`.
    Short,
    /// One in ten is full, the others have half to four times `k` keys.
    Mixed,
    /// The last chunk of a prompt of the shape's length: each row has one key more than the row before it.
    /// More rows than keys share their lengths evenly, as if keys were compressed.
    Causal,
    /// Four causal requests side by side, as SGLang packs them. Each has a quarter of the rows and of the
    /// shape's length. It needs the option `starts`.
    Packed,
}

const PACKED_REQUESTS: usize = 4;

impl Lengths {
    /// The name on the command line and in rows.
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

    /// The most keys of a segment, which the host knows.
    #[must_use]
    pub const fn bound(self, shape: Shape) -> usize {
        match self {
            // One less, so that most requests begin within a vector.
            Self::Packed => (shape.length / PACKED_REQUESTS).saturating_sub(1),
            _ => shape.length,
        }
    }

    /// Where a segment begins in its row, if it has a start. Most begin within a vector.
    #[must_use]
    pub fn start(self, shape: Shape, segment: usize) -> usize {
        match self {
            Self::Packed => segment / rows_of_request(shape) * self.bound(shape),
            _ => ((1 + 7 * segment) % 61).min(shape.length),
        }
    }

    /// Where segment `i` ends in its row, counted through all inputs in rotation. Without a start that is its
    /// length. `peers/keys.cuh` computes the same.
    #[must_use]
    pub fn of(self, shape: Shape, i: usize) -> usize {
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

/// The finalizer of MurmurHash3.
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
        let of = |lengths: Lengths| [0, 1, 2, 1000].map(|i| lengths.of(shape, i));
        assert_eq!(of(Lengths::Uniform), [43_823, 70_462, 46_778, 92_285]);
        assert_eq!(of(Lengths::Short), [281, 153, 253, 186]);
        assert_eq!(of(Lengths::Mixed), [127, 206, 198, 131_072]);
    }

    #[test]
    fn causal_rows_grow_to_the_length_in_each_input() {
        let ends = |shape: &str| [0, 1, 2, 3, 4].map(|i| Lengths::Causal.of(shape.parse().unwrap(), i));
        assert_eq!(ends("f32,4,4,1"), [1, 2, 3, 4, 1]);
        assert_eq!(ends("f32,4,100,1"), [97, 98, 99, 100, 97]);
        assert_eq!(ends("f32,4,2,1"), [1, 1, 2, 2, 1]);
    }

    #[test]
    fn packed_requests_lie_side_by_side() {
        let shape: Shape = "f32,8192,32768,2048".parse().unwrap();
        let window = |row| Lengths::Packed.start(shape, row)..Lengths::Packed.of(shape, row);
        assert_eq!([0, 2047, 2048, 8191].map(window), [0..6144, 0..8191, 8191..14_335, 24_573..32_764]);
        assert_eq!(Lengths::Packed.bound(shape), 8191);
    }
}
