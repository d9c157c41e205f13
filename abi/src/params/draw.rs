use super::ScalarSource;
use crate::logits::{is_possible, softmax_term};

/// What decides which of a row's candidates survive, and how likely each is.
///
/// Weights are added as integers, [`units`](Self::units). So their sums do not depend on the order of the additions, and all engines draw the same token.
#[derive(Clone, Copy, Debug)]
pub struct DrawRule {
    /// The logit of the first candidate, which is the largest.
    pub best: f32,
    /// Unless it is above 0, only the first candidate survives.
    pub temperature: f32,
    /// The least weight that survives.
    pub min_p: f32,
    /// The share of all weight after which no further candidate survives.
    pub top_p: f32,
}

impl DrawRule {
    /// The units of the weight 1. Those of 2^31 candidates fit 64 bits.
    const ONE: f32 = (1u32 << 31) as f32;

    /// The probability of a candidate, relative to that of the first.
    #[must_use]
    #[inline(always)]
    pub const fn weight(self, logit: f32) -> f32 {
        softmax_term(logit, self.best, if self.temperature > 0.0 { self.temperature } else { 1.0 })
    }

    /// Whether the candidate of this rank is left for top-p, provided that all before it are.
    #[must_use]
    #[inline(always)]
    pub const fn admits(self, rank: u32, logit: f32) -> bool {
        let is_too_light = self.weight(logit) < self.min_p;
        is_possible(logit) && (rank == 0 || self.temperature > 0.0 && !is_too_light)
    }

    /// The weight of a candidate as an integer.
    #[must_use]
    #[inline(always)]
    pub const fn units(self, logit: f32) -> u64 {
        (self.weight(logit) * Self::ONE) as u32 as u64
    }

    /// Of admitted candidates with `total` units, one survives if those before it have fewer units than this. The first always does.
    #[must_use]
    #[inline(always)]
    pub const fn nucleus(self, total: u64) -> u64 {
        if self.top_p < 1.0 {
            let limit = share(total, ((self.top_p * Self::ONE) as u32 as u64) << 33);
            if limit == 0 { 1 } else { limit }
        } else {
            u64::MAX
        }
    }

    /// The probability of one of the survivors, which have `total` units.
    #[must_use]
    #[inline(always)]
    pub const fn probability(self, logit: f32, total: u64) -> f32 {
        self.weight(logit) * Self::ONE / total as f32
    }

    /// Which of the survivors' `total` units is drawn.
    #[must_use]
    #[inline(always)]
    pub const fn drawn(total: u64, seed: u64, position: u64) -> u64 {
        let [low, high, ..] = philox([position as u32, (position >> 32) as u32, 0, 0], seed);
        share(total, (high as u64) << 32 | low as u64)
    }
}

/// `total` × `fraction` / 2^64, rounded down.
#[inline(always)]
const fn share(total: u64, fraction: u64) -> u64 {
    ((total as u128 * fraction as u128) >> 64) as u64
}

/// The counter-based generator Philox4x32-10 of Salmon, Moraes, Dror and Shaw (Parallel random numbers: as easy as 1, 2, 3, 2011).
#[inline(always)]
const fn philox(mut counter: [u32; 4], key: u64) -> [u32; 4] {
    let (mut low, mut high, mut round) = (key as u32, (key >> 32) as u32, 0);
    while round < 10 {
        let [a, b, c, d] = counter;
        let (of_a, of_c) = (a as u64 * 0xd251_1f53, c as u64 * 0xcd9e_8d57);
        counter = [(of_c >> 32) as u32 ^ b ^ low, of_c as u32, (of_a >> 32) as u32 ^ d ^ high, of_a as u32];
        (low, high, round) = (low.wrapping_add(0x9e37_79b9), high.wrapping_add(0xbb67_ae85), round + 1);
    }
    counter
}

/// Where a kernel finds a parameter of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct RowParameter {
    /// Device address of the first row's; 0 if `bits` holds that of all rows.
    pub address: u64,
    /// Bytes from a row's to the next; 0 if they share one.
    pub step: u64,
    /// The bits of a number that the host knows.
    pub bits: u64,
}

/// Parameters of the kernel `draw`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct DrawParams {
    /// Device address of the candidates' logits: `pitch` for each row, of which the first `k` are written, the largest first.
    pub logits: u64,
    /// Device address of their tokens, as many `i32`.
    pub candidates: u64,
    /// Device address of the drawn tokens, an `i32` for each row.
    pub tokens: u64,
    /// Device address of the surviving tokens, `pitch` `i32` for each row; 0 if they are not wanted.
    pub survivors: u64,
    /// Device address of their probabilities, as many `f32`.
    pub probabilities: u64,
    /// The candidates of a row. It is cut to `pitch`.
    pub k: ScalarSource,
    /// A `u64`.
    pub seed: RowParameter,
    /// A `u64`.
    pub position: RowParameter,
    /// An `f32`.
    pub temperature: RowParameter,
    /// An `f32`.
    pub min_p: RowParameter,
    /// An `f32`.
    pub top_p: RowParameter,
    /// The upper bound of `k`.
    pub pitch: u32,
    /// Whether logits of 16 bits are `bf16` and not `f16`, 0 or 1.
    pub is_bf16: u32,
}

impl DrawParams {
    /// Threads of a block, which serves a row.
    pub const THREADS: u32 = 256;
    /// Its dynamic shared memory: for each of three prefix sums a `u64` of each warp.
    pub const SHARED_BYTES: u32 = 3 * 8 * (Self::THREADS / 32);
}

#[cfg(test)]
mod tests {
    /// The known answers that the authors publish with their library, Random123.
    #[test]
    fn the_generator_is_philox() {
        assert_eq!(super::philox([0; 4], 0), [0x6627_e8d5, 0xe169_c58d, 0xbc57_ac4c, 0x9b00_dbd8]);
        let of_pi =
            super::philox([0x243f_6a88, 0x85a3_08d3, 0x1319_8a2e, 0x0370_7344], 0x299f_31d0_a409_3822);
        assert_eq!(of_pi, [0xd16c_fe09, 0x94fd_cceb, 0x5001_e420, 0x2412_6ea1]);
    }
}
