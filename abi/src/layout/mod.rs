//! Computes how many keys fit in the shared memory of a block of the cluster radix kernel.
//!
//! Rust has no static shared memory, so the block takes everything from one *budget* of dynamic shared
//! memory. The parts of a fixed size come first ([`FixedRegion`]). The remainder is divided into *stages*,
//! each of which holds one *chunk* of keys. The keys in all stages are the block's *tile*.
//!
//! ```text
//! | fixed region | pad | stage 0 | stage 1 | … | stage m−1 | unused |
//! ^                    ^
//! base: a multiple     a multiple of the stage alignment
//! of SMEM_BASE_ALIGN_BYTES
//! ```
//!
//! A bulk copy fills a stage from global memory, so the stage must have the same alignment as its source. The
//! base address of dynamic shared memory is less strictly aligned. The layout therefore reserves the largest
//! padding that any base could need, and [`TileGeometry::stages_base`] computes the actual address.
//!
//! All sizes are in bytes, unless the name says keys, chunks or stages.

mod fixed;

pub use fixed::FixedRegion;

use crate::arith;
use crate::key_order::KeyWidth;
use crate::policy::ClusterPolicy;

/// The guaranteed alignment of the start of dynamic shared memory, in bytes.
pub const SMEM_BASE_ALIGN_BYTES: u64 = 16;

/// The sizes and alignments in a block's shared memory that are fixed when a kernel is compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TileGeometry {
    /// Size of the [`FixedRegion`].
    pub fixed_bytes: u64,
    /// Size of a chunk, and so of a stage: a positive multiple of
    /// [`load_align_bytes`](Self::load_align_bytes).
    pub chunk_bytes: u64,
    /// Alignment of a chunk in global memory: a power of two, at least the key width.
    pub load_align_bytes: u64,
    /// Size of one key: 1, 2, 4 or 8.
    pub key_bytes: u64,
    /// Alignment of a key: a power of two. For every supported key type, it equals `key_bytes`.
    pub key_align_bytes: u64,
}

impl TileGeometry {
    /// Returns the geometry for a valid `policy` and keys of the given width, with `scratch_bytes` of
    /// additional scratch memory in the [`FixedRegion`].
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

    /// Returns the alignment of every stage in shared memory.
    #[must_use]
    pub const fn stage_align_bytes(self) -> u64 {
        arith::max(self.load_align_bytes, self.key_align_bytes)
    }

    /// Returns the number of keys in a full chunk.
    #[must_use]
    pub const fn chunk_keys(self) -> u64 {
        arith::div_floor(self.chunk_bytes, self.key_bytes)
    }

    /// Returns the number of keys in a *line*, which is the range between two consecutive multiples of the
    /// load alignment. The unaligned head and tail of a segment are each shorter than a line.
    #[must_use]
    pub const fn line_keys(self) -> u64 {
        arith::div_floor(self.load_align_bytes, self.key_bytes)
    }

    /// Returns the address of stage 0, if dynamic shared memory starts at `smem_base`.
    #[must_use]
    pub const fn stages_base(self, smem_base: u64) -> u64 {
        arith::round_up(smem_base.saturating_add(self.fixed_bytes), self.stage_align_bytes())
    }

    /// Returns the largest possible offset of stage 0 in dynamic shared memory, for any base address that is
    /// a multiple of [`SMEM_BASE_ALIGN_BYTES`].
    #[must_use]
    pub const fn worst_case_stages_offset(self) -> u64 {
        let stage_align = self.stage_align_bytes();
        // The base and the rounded size are multiples of `step`, so the padding is at most
        // `stage_align - step`.
        let step = arith::min(SMEM_BASE_ALIGN_BYTES, stage_align);
        arith::round_up(self.fixed_bytes, step).saturating_add(stage_align.saturating_sub(step))
    }

    /// Returns the smallest budget that holds `stages` stages. This is the inverse of
    /// [`smem_block_tile_layout`].
    #[must_use]
    pub const fn bytes_for_stages(self, stages: u64) -> u64 {
        if stages == 0 {
            return self.fixed_bytes;
        }
        self.worst_case_stages_offset().saturating_add(stages.saturating_mul(self.chunk_bytes))
    }

    /// Returns the maximum number of chunks in a segment of `len` keys, for any start address.
    ///
    /// An aligned start is the worst case, because any other start moves keys from the chunks to the
    /// unaligned head. The keys of the unaligned tail are never part of a chunk.
    #[must_use]
    pub const fn worst_case_chunks(self, len: u64) -> u64 {
        let bulk = arith::round_down(len.saturating_mul(self.key_bytes), self.load_align_bytes);
        arith::div_ceil(bulk, self.chunk_bytes)
    }
}

/// A budget of dynamic shared memory, divided into stages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SmemBlockTileLayout {
    /// The sizes of the fixed region and of each stage.
    pub geometry: TileGeometry,
    /// Total dynamic shared memory per block.
    pub budget_bytes: u64,
    /// Number of stages. It is 0 if not even one chunk fits, in which case no launch is possible.
    pub stages: u64,
}

/// Divides a block's budget of dynamic shared memory into as many stages as fit.
#[must_use]
pub const fn smem_block_tile_layout(budget_bytes: u64, geometry: TileGeometry) -> SmemBlockTileLayout {
    let bytes_for_stages = budget_bytes.saturating_sub(geometry.worst_case_stages_offset());
    SmemBlockTileLayout {
        geometry,
        budget_bytes,
        stages: arith::div_floor(bytes_for_stages, geometry.chunk_bytes),
    }
}

impl SmemBlockTileLayout {
    /// Returns this layout, limited to at most `max_stages` stages.
    #[must_use]
    pub const fn capped(self, max_stages: Option<u32>) -> Self {
        match max_stages {
            Some(cap) => Self { stages: arith::min(self.stages, cap as u64), ..self },
            None => self,
        }
    }

    /// Returns the number of keys that the stages of one block hold.
    #[must_use]
    pub const fn block_tile_capacity(self) -> u64 {
        self.stages.saturating_mul(self.geometry.chunk_keys())
    }

    /// Returns the maximum length of a segment that fits in the shared memory of a cluster of `cluster_width`
    /// blocks, for any start address.
    ///
    /// This is the capacity of all stages, plus the longest possible unaligned tail. Some longer segments fit
    /// too, if their start is unaligned, because the head is stored outside the stages.
    #[must_use]
    pub const fn resident_capacity(self, cluster_width: u64) -> u64 {
        let in_stages = self.block_tile_capacity().saturating_mul(arith::max(cluster_width, 1));
        in_stages.saturating_add(self.geometry.line_keys().saturating_sub(1))
    }
}
