//! Parameters of the serving kernel.
//!
//! A block gets its keys in one of two ways. It either keeps all of them in shared memory, where they are
//! *resident*, or it *streams* them and keeps only the candidates that pass a bound. A streaming warp reads
//! one *chunk* at a time into its *ring*, a double buffer in shared memory.
//!
//! In a [divided](RowAssignment::Divided) launch, a long row may be *split* into *parts*, one per block. The
//! blocks write their candidates to the row's *slab*, a region of the workspace, and the block that finishes
//! last selects from the slab.

use super::{FastPathParams, Flags, KernelParams, Options, WordKeyOrder};
use crate::policy::ServingMemory;

/// Parameters of the serving kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct ServingParams {
    /// Precomputed values for the fast path.
    pub fast_path: FastPathParams,
    /// The parameters of the whole call.
    pub call: KernelParams,
    /// The mapping from keys to unsigned integers in which the best key is the smallest.
    pub order: WordKeyOrder,
    /// The planner's settings for this launch.
    pub plan: ServingPlan,
    /// The device memory for split rows, which only a divided launch uses.
    pub exchange: SplitRowExchange,
}

/// The device memory through which the blocks of a split row pass their candidates to the row's last block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct SplitRowExchange {
    /// Device address of the [counters](ServingPlan::counter_bytes) with which the blocks coordinate. They
    /// must be zero, or exactly as the previous divided launch left them: each slab has two sets of counters,
    /// and a launch can use one set while it clears the other for the next launch.
    pub counters: u64,
    /// Number of slabs (one per split row) whose counters persist between launches. The slabs' contents do
    /// not persist. This launch clears these counters for the next launch, which then needs no memset. It is
    /// 0 if the counters are not reused.
    pub persistent_slabs: u64,
    /// Device address of the slabs, aligned to 16 bytes.
    pub slabs: u64,
}

impl ServingParams {
    /// Returns the parameters for `call`. `applies_options` says whether this kernel applies the call's
    /// options and [`Flags::BY_INDEX`]. If it does not, they are left to other launches.
    #[must_use]
    pub fn new(
        mut call: KernelParams,
        plan: ServingPlan,
        applies_options: bool,
        exchange: SplitRowExchange,
    ) -> Self {
        if !applies_options {
            (call.options, call.flags) = (Options::NONE, call.flags.difference(Flags::BY_INDEX));
        }
        Self {
            call,
            order: WordKeyOrder::from_call(&call),
            plan,
            fast_path: FastPathParams::new(&call, &plan),
            exchange,
        }
    }
}

/// How the rows of a call are assigned to blocks or clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum RowAssignment {
    /// Block or cluster `i` handles row `i`.
    ByBlockIndex = 0,
    /// Each block inspects a range of consecutive rows, and handles those that have at least
    /// [`min_len`](ServingPlan::min_len) keys.
    ByLength = 1,
    /// The rows that have at least [`min_len`](ServingPlan::min_len) keys are distributed over all blocks.
    /// The longest rows are split among several blocks.
    Divided = 2,
}

/// Which path the serving kernel tries first, and when it starts to load keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum StartMode {
    /// The kernel skips the fast path.
    GeneralPath = 0,
    /// The kernel tries the fast path. It loads a row's length first, and then the row's keys.
    LoadAfterLength = 1,
    /// The kernel tries the fast path. It starts to load a row's keys before the row's length has arrived.
    LoadEarly = 2,
}

/// The planner's settings for a launch of the serving kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct ServingPlan {
    /// How rows are assigned to blocks.
    pub assignment: RowAssignment,
    /// Which path is tried first.
    pub start_mode: StartMode,
    /// Number of consecutive rows whose lengths are inspected by each block under
    /// [`RowAssignment::ByLength`], or by each thread under [`RowAssignment::Divided`].
    pub rows_per_scan: u32,
    /// Rows with fewer keys than this are left to another launch. [`RowAssignment::ByBlockIndex`] ignores it.
    pub min_len: u32,
    /// On the general path and in a divided launch, a row of up to this many keys is handled by a single
    /// block. The fast path in a cluster ignores this field, and uses a single block if the row fits in that
    /// block's registers.
    pub max_single_block_len: u32,
    /// A block keeps up to this many keys resident in shared memory, if they are contiguous. A block with
    /// more keys streams them.
    pub max_resident_keys: u32,
    /// Number of *slots*, which are the 8-byte units of the shared memory that holds a block's keys or
    /// candidates; a multiple of 4.
    ///
    /// * When the general path streams, it stores the candidates' keys in the first half of this memory. The
    ///   second half holds their *tie-break preferences*: integers, derived from the indices, that order
    ///   equal keys.
    /// * Resident keys use both halves.
    /// * The fast path for long rows stores a key and its index in each slot.
    pub slot_capacity: u32,
    /// Number of warps that stream keys. Each warp's ring takes [`RING_BYTES`](Self::RING_BYTES) of the
    /// slots' memory. The general path puts one buffer of the ring at the end of each half of that memory,
    /// and the fast path puts both buffers after the candidates.
    pub streaming_warps: u32,
    /// Maximum number of candidates that the last block to finish a split row loads from the row's slab into
    /// its slots; at most [`slot_capacity`](Self::slot_capacity). The slab itself is larger: it has this many
    /// entries, plus [`slab_capacity_per_part`](Self::slab_capacity_per_part) for each of the row's blocks.
    pub slab_capacity: u32,
    /// Number of entries that a split row's slab has for each of the row's blocks, in addition to
    /// `slab_capacity`; at least `k`. The *slab* is the region of the workspace that receives the row's
    /// candidates.
    pub slab_capacity_per_part: u32,
    /// Number of histogram buckets: a power of two from 1,024 to 4,096.
    pub buckets: u32,
    /// The key sample for a row that a single block streams.
    pub sample: KeySamplePlan,
    /// The key sample for a row that several blocks stream.
    pub multi_block_sample: KeySamplePlan,
    /// The layout of a block's shared memory.
    pub memory: ServingMemory,
}

/// How the keys of a streamed row are sampled to estimate a bound on the k-th key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct KeySamplePlan {
    /// The sample takes one in every `step` keys.
    pub step: u32,
    /// The bound is the sampled key at this position when the sample is ordered best first.
    pub rank: u32,
}

impl KeySamplePlan {
    /// Returns the tolerance of the search for the bound: the search may settle for a sampled key that is up
    /// to this many ranks worse than `rank`. With a smaller tolerance, most calls would have a row that needs
    /// a second pass to find its bound.
    #[must_use]
    #[inline(always)]
    pub const fn rank_slack(rank: u32) -> u32 {
        rank / 4 + 1
    }
}

impl ServingPlan {
    /// Maximum length of the rows that a separate launch of the warp kernel can take over from the serving
    /// kernel.
    pub const MAX_WARP_ROW_LEN: u32 = 1024;
    /// Size of a chunk, which is what a streaming warp reads per iteration.
    pub const BYTES_PER_CHUNK: u32 = 2048;
    /// Size of a streaming warp's ring in shared memory, which buffers two chunks.
    pub const RING_BYTES: u32 = 2 * Self::BYTES_PER_CHUNK;
    /// Maximum number of blocks in a divided launch.
    pub const MAX_DIVIDED_BLOCKS: u32 = 1024;
    /// Maximum number of blocks that share a split row. The kernel counts the finished blocks in the low 8
    /// bits of a word.
    pub const MAX_PARTS_PER_ROW: u32 = 255;
    /// Each block of a split row gets at least this many keys per thread, which limits the number of parts.
    pub const MIN_KEYS_PER_THREAD: u32 = 8;

    /// Returns the size in bytes of the counters for `slabs` slabs.
    ///
    /// Each slab has two 8-byte sets of counters, which launches use alternately. They follow a 16-byte
    /// header, whose counter tells the blocks which set the current launch uses.
    #[must_use]
    #[inline(always)]
    pub const fn counter_bytes(slabs: u64) -> u64 {
        16 + 16 * slabs
    }

    /// Returns the number of slots that remain for candidates while the rings are in use.
    #[must_use]
    #[inline(always)]
    pub const fn candidate_capacity(&self) -> u32 {
        // A ring holds two chunks and a slot has 8 bytes, so a ring takes `BYTES_PER_CHUNK / 4` slots.
        self.slot_capacity - self.streaming_warps * (Self::BYTES_PER_CHUNK / 4)
    }
}
