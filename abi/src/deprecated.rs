//! Names of version 0.1.0 that nothing here uses. They stay so that programs keep working.
#![allow(missing_docs, reason = "the notes say what to write instead")]

use crate::arch::ComputeCapability;
use crate::arith;
use crate::key_order::{Direction, KeyWidth};
use crate::layout::{FixedRegion, TileGeometry};
use crate::policy::PolicyError;
use core::fmt;
use core::str::FromStr;

impl Direction {
    #[deprecated(since = "0.2.0", note = "match on the direction")]
    #[must_use]
    pub const fn reversed(self) -> Self {
        match self {
            Self::Largest => Self::Smallest,
            Self::Smallest => Self::Largest,
        }
    }
}

impl KeyWidth {
    #[deprecated(since = "0.2.0", note = "search `KeyWidth::ALL` by `bytes`")]
    #[must_use]
    pub const fn from_bytes(bytes: u32) -> Option<Self> {
        if matches!(bytes, 1 | 2 | 4 | 8) { Some(Self::ALL[bytes.ilog2() as usize]) } else { None }
    }
}

impl PolicyError {
    #[deprecated(since = "0.2.0", note = "write `MaxResidentChunks`")]
    #[allow(non_upper_case_globals, reason = "it stands for a variant, in patterns too")]
    pub const MaxSlots: Self = Self::MaxResidentChunks;
}

impl FixedRegion {
    #[deprecated(since = "0.2.0", note = "write `DISCARD_BINS`")]
    pub const ASIDE: u32 = Self::DISCARD_BINS;
}

impl TileGeometry {
    #[deprecated(since = "0.2.0", note = "write `stage_align_bytes`")]
    #[must_use]
    pub const fn slot_align_bytes(self) -> u64 {
        self.stage_align_bytes()
    }

    #[deprecated(since = "0.2.0", note = "write `stages_base`")]
    #[must_use]
    pub const fn slots_base(self, smem_base: u64) -> u64 {
        self.stages_base(smem_base)
    }

    #[deprecated(since = "0.2.0", note = "write `worst_case_stages_offset`")]
    #[must_use]
    pub const fn worst_case_slots_offset(self) -> u64 {
        self.worst_case_stages_offset()
    }

    #[deprecated(since = "0.2.0", note = "write `bytes_for_stages`")]
    #[must_use]
    pub const fn bytes_for_slots(self, slots: u64) -> u64 {
        self.bytes_for_stages(slots)
    }

    #[deprecated(since = "0.2.0", note = "write `bytes_for_stages(keys.div_ceil(chunk_keys()))`")]
    #[must_use]
    pub const fn bytes_for_block_keys(self, keys: u64) -> u64 {
        self.bytes_for_stages(arith::div_ceil(keys, self.chunk_keys()))
    }

    #[deprecated(since = "0.2.0", note = "write `worst_case_chunks(len).div_ceil(width)`")]
    #[must_use]
    pub const fn worst_case_chunks_per_rank(self, len: u64, width: u64) -> u64 {
        arith::div_ceil(self.worst_case_chunks(len), arith::max(width, 1))
    }

    #[deprecated(since = "0.2.0", note = "write `bytes_for_stages(worst_case_chunks(len).div_ceil(width))`")]
    #[must_use]
    pub const fn bytes_for_segment(self, len: u64, width: u64) -> u64 {
        self.bytes_for_stages(arith::div_ceil(self.worst_case_chunks(len), arith::max(width, 1)))
    }
}

/// A text that is no compute capability. It should read `9.0`, `90` or `sm_90` (a trailing `a` or `f` is
/// ignored).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParseComputeCapabilityError(());

impl fmt::Display for ParseComputeCapabilityError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not a compute capability: expected a form like `9.0`, `90` or `sm_90`")
    }
}

impl core::error::Error for ParseComputeCapabilityError {}

impl FromStr for ComputeCapability {
    type Err = ParseComputeCapabilityError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const ERROR: ParseComputeCapabilityError = ParseComputeCapabilityError(());
        let digits = |part: &str| {
            // `u8::from_str` would take a plus sign too.
            if part.bytes().all(|byte| byte.is_ascii_digit()) {
                part.parse::<u8>().map_err(|_| ERROR)
            } else {
                Err(ERROR)
            }
        };
        let (major, minor) = match text.split_once('.') {
            Some(parts) => parts,
            None => {
                let number =
                    text.strip_prefix("sm_").or_else(|| text.strip_prefix("compute_")).unwrap_or(text);
                let number = number.strip_suffix(['a', 'f']).unwrap_or(number);
                number.len().checked_sub(1).and_then(|at| number.split_at_checked(at)).ok_or(ERROR)?
            }
        };
        match (digits(major)?, digits(minor)?) {
            (major @ 1.., minor @ 0..=9) => Ok(Self { major, minor }),
            _ => Err(ERROR),
        }
    }
}
