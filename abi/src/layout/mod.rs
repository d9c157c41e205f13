//! How many keys fit in the shared memory of a thread block.
//!
//! A block of the cluster backend has one budget of dynamic shared memory. Rust has no static shared memory,
//! so what does not grow with the budget ([`FixedRegion`]: barriers, histogram, edges, state) comes first;
//! the rest is cut into *stages* of one chunk each:
//!
//! ```text
//! | fixed region | pad | stage 0 | stage 1 | … | stage m−1 | unused |
//! ^                    ^
//! base: a multiple     a multiple of the stage alignment
//! of SMEM_BASE_ALIGN_BYTES
//! ```
//!
//! A stage must be aligned like the global memory that a bulk copy fills it from. The base of the budget
//! promises less, so the layout allows for the largest pad that any base can make necessary;
//! [`TileGeometry::stages_base`] finds the actual one.
//!
//! All sizes are in bytes and 64-bit, unless a name says keys, chunks or stages.

mod fixed;

pub use fixed::FixedRegion;

use crate::arith;
use crate::key_order::KeyWidth;
use crate::policy::ClusterPolicy;

/// The alignment of the first byte of dynamic shared memory that may be relied on, in bytes.
pub const SMEM_BASE_ALIGN_BYTES: u64 = 16;

/// The sizes that are fixed when a kernel is compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TileGeometry {
    /// Size of the fixed region.
    pub fixed_bytes: u64,
    /// Size of a chunk, which is one stage: a positive multiple of
    /// [`load_align_bytes`](Self::load_align_bytes).
    pub chunk_bytes: u64,
    /// Alignment of a chunk in global memory: a power of two, at least the key width.
    pub load_align_bytes: u64,
    /// Size of one key: 1, 2, 4 or 8.
    pub key_bytes: u64,
    /// Alignment of a key: a power of two. Above `load_align_bytes` only for over-aligned keys.
    pub key_align_bytes: u64,
}

impl TileGeometry {
    /// The geometry of a valid policy for keys of one width, with `scratch_bytes` more in the fixed region
    /// than [`FixedRegion`] knows of.
    #[must_use]
    pub const fn of(policy: &ClusterPolicy, width: KeyWidth, scratch_bytes: u32) -> Self {
        Self {
            fixed_bytes: FixedRegion::of(policy, width, scratch_bytes).bytes as u64,
            chunk_bytes: policy.chunk_bytes as u64,
            load_align_bytes: policy.load_align_bytes as u64,
            key_bytes: width.bytes() as u64,
            key_align_bytes: width.bytes() as u64,
        }
    }

    /// Alignment of every stage in shared memory.
    #[must_use]
    pub const fn stage_align_bytes(self) -> u64 {
        arith::max(self.load_align_bytes, self.key_align_bytes)
    }

    /// Number of keys in a full chunk.
    #[must_use]
    pub const fn chunk_keys(self) -> u64 {
        arith::div_floor(self.chunk_bytes, self.key_bytes)
    }

    /// Number of keys between two multiples of the load alignment: one more than the longest edge.
    #[must_use]
    pub const fn line_keys(self) -> u64 {
        arith::div_floor(self.load_align_bytes, self.key_bytes)
    }

    /// Address of stage 0, given the address of the first byte of dynamic shared memory.
    #[must_use]
    pub const fn stages_base(self, smem_base: u64) -> u64 {
        arith::round_up(smem_base.saturating_add(self.fixed_bytes), self.stage_align_bytes())
    }

    /// The largest distance from the first byte of dynamic shared memory to stage 0, over every base that is
    /// a multiple of [`SMEM_BASE_ALIGN_BYTES`].
    #[must_use]
    pub const fn worst_case_stages_offset(self) -> u64 {
        let stage_align = self.stage_align_bytes();
        // Base and offset are multiples of `step`, so a pad to the next stage boundary is at most one step
        // short of it.
        let step = arith::min(SMEM_BASE_ALIGN_BYTES, stage_align);
        arith::round_up(self.fixed_bytes, step).saturating_add(stage_align.saturating_sub(step))
    }

    /// The smallest budget that holds `stages` stages: the inverse of [`smem_block_tile_layout`].
    #[must_use]
    pub const fn bytes_for_stages(self, stages: u64) -> u64 {
        if stages == 0 {
            return self.fixed_bytes;
        }
        self.worst_case_stages_offset().saturating_add(stages.saturating_mul(self.chunk_bytes))
    }

    /// The most chunks that a segment of `len` keys has, wherever it starts.
    ///
    /// That is when it starts on a multiple of the load alignment: any other start moves keys from the chunks
    /// to the head edge. The tail edge keeps keys off the chunks in any case.
    #[must_use]
    pub const fn worst_case_chunks(self, len: u64) -> u64 {
        let bulk = arith::round_down(len.saturating_mul(self.key_bytes), self.load_align_bytes);
        arith::div_ceil(bulk, self.chunk_bytes)
    }
}

/// A budget of dynamic shared memory, cut into stages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SmemBlockTileLayout {
    /// What was cut.
    pub geometry: TileGeometry,
    /// The budget.
    pub budget_bytes: u64,
    /// Number of stages: 0 where not even one chunk fits, and no launch is possible.
    pub stages: u64,
}

/// Cuts a per-block budget of dynamic shared memory into stages.
#[must_use]
pub const fn smem_block_tile_layout(budget_bytes: u64, geometry: TileGeometry) -> SmemBlockTileLayout {
    let for_stages = budget_bytes.saturating_sub(geometry.worst_case_stages_offset());
    SmemBlockTileLayout { geometry, budget_bytes, stages: arith::div_floor(for_stages, geometry.chunk_bytes) }
}

impl SmemBlockTileLayout {
    /// The same budget with at most `max_stages` stages in use.
    #[must_use]
    pub const fn capped(self, max_stages: Option<u32>) -> Self {
        match max_stages {
            Some(cap) => Self { stages: arith::min(self.stages, cap as u64), ..self },
            None => self,
        }
    }

    /// Keys that the stages of one block hold.
    #[must_use]
    pub const fn block_tile_capacity(self) -> u64 {
        self.stages.saturating_mul(self.geometry.chunk_keys())
    }

    /// The longest segment, in keys, that stays resident in a cluster of `width` blocks wherever it starts.
    ///
    /// The stages of the cluster, and one key less than a line, which the tail edge takes; a segment that
    /// starts inside a line could be longer.
    #[must_use]
    pub const fn resident_capacity(self, width: u64) -> u64 {
        let in_stages = self.block_tile_capacity().saturating_mul(arith::max(width, 1));
        in_stages.saturating_add(self.geometry.line_keys().saturating_sub(1))
    }
}
