//! Segments with lengths of their own.

use crate::shape::Shape;
use clap::ValueEnum;

/// How long the segments of a shape are. They lie as far apart as full ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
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
}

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
        }
    }

    /// The length of segment `i`, counted through all inputs in rotation. `length_of` in `peers/keys.cuh`
    /// computes the same.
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
        }
    }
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

    /// As printed by `length_of` in `peers/keys.cuh`: both sides select from segments of the same lengths.
    #[test]
    fn lengths_are_those_of_the_peers() {
        let shape: Shape = "f32,64,131072,64".parse().unwrap();
        let of = |lengths: Lengths| [0, 1, 2, 1000].map(|i| lengths.of(shape, i));
        assert_eq!(of(Lengths::Uniform), [43_823, 70_462, 46_778, 92_285]);
        assert_eq!(of(Lengths::Short), [281, 153, 253, 186]);
        assert_eq!(of(Lengths::Mixed), [127, 206, 198, 131_072]);
    }
}
