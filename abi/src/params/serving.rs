//! What the serving kernel is told.

use super::{FastPathParams, Flags, KernelParams, Options, WordKeyOrder};
use crate::policy::ServingMemory;

/// Parameters of the serving kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct ServingParams {
    /// What its fast path is told.
    pub fast_path: FastPathParams,
    /// The call.
    pub call: KernelParams,
    /// The order of its keys.
    pub order: WordKeyOrder,
    /// What the planner has decided.
    pub plan: ServingPlan,
    /// Where the blocks of split rows meet.
    pub exchange: SplitRowExchange,
}

/// The device memory through which the blocks of a split row hand over their candidates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct SplitRowExchange {
    /// The address of the [counters](ServingPlan::counter_bytes). They are zero, or as a divided launch has
    /// left them.
    pub counters: u64,
    /// The slabs whose counters a later launch may use without a fill.
    pub persistent_slabs: u64,
    /// The address of the slabs, a multiple of 16.
    pub slabs: u64,
}

impl ServingParams {
    /// Those of a call. Unless the kernel `has_options`, other launches serve them.
    #[must_use]
    pub fn new(
        mut call: KernelParams,
        plan: ServingPlan,
        has_options: bool,
        exchange: SplitRowExchange,
    ) -> Self {
        if !has_options {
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

/// Which rows a block or a cluster selects from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum RowAssignment {
    /// The row of its own number.
    ByBlockIndex = 0,
    /// Those of a block's adjacent rows that are long enough.
    ByLength = 1,
    /// The blocks divide all rows that are long enough among them, and split the longest.
    Divided = 2,
}

/// How a launch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum StartMode {
    /// On the general path.
    GeneralPath = 0,
    /// On the fast path if the call has [`FastPathParams`]. It loads a row's length, and then its keys.
    LoadAfterLength = 1,
    /// The same, but it loads both at once.
    LoadEarly = 2,
}

/// What the planner has decided for a launch of the serving kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct ServingPlan {
    /// Which rows it serves.
    pub assignment: RowAssignment,
    /// Its first steps.
    pub start_mode: StartMode,
    /// The adjacent rows that a block looks at, or in a divided launch each thread.
    pub rows_per_scan: u32,
    /// Shorter rows are left to another launch, if rows are assigned by length.
    pub min_len: u32,
    /// A row of up to this many keys gets one block.
    pub max_single_block_len: u32,
    /// A block holds up to this many adjacent keys, and streams more.
    pub max_resident_keys: u32,
    /// The slots of eight bytes, a multiple of 4. The general path has their keys in the first half of that
    /// memory and their preferences in the second; held keys take both. The fast path for long rows has a
    /// key and its index in each.
    pub slot_capacity: u32,
    /// The warps that stream. The ring of each takes [`RING_BYTES`](Self::RING_BYTES) of the slots: on the
    /// general path a turn from the end of each half, and on the fast path both turns behind the
    /// candidates.
    pub streaming_warps: u32,
    /// The candidates of a split row that its last block takes into its slots: at most the capacity. Its
    /// slab of the workspace has room for so many.
    pub slab_capacity: u32,
    /// The slab has room for so many more for each block of the row: at least `k`.
    pub slab_capacity_per_part: u32,
    /// The buckets of the histogram: a power of two from 1,024 to 4,096.
    pub buckets: u32,
    /// For a row that one block streams.
    pub sample: KeySamplePlan,
    /// For one that several do.
    pub multi_block_sample: KeySamplePlan,
    /// The shared memory of a block.
    pub memory: ServingMemory,
}

/// How a streamed row is sampled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct KeySamplePlan {
    /// One of so many keys is taken.
    pub step: u32,
    /// The rank of the sampled key that bounds the `k` best.
    pub rank: u32,
}

impl KeySamplePlan {
    /// By how many sampled keys the bound may lie behind that of `rank`. With less, some row of most batches
    /// takes a second pass to find it.
    #[must_use]
    #[inline(always)]
    pub const fn rank_slack(rank: u32) -> u32 {
        rank / 4 + 1
    }
}

impl ServingPlan {
    /// The longest row of a warp.
    pub const MAX_WARP_ROW_LEN: u32 = 1024;
    /// What a warp reads at a time.
    pub const BYTES_PER_CHUNK: u32 = 2048;
    /// The shared memory of a warp that streams: two turns.
    pub const RING_BYTES: u32 = 2 * Self::BYTES_PER_CHUNK;
    /// The most blocks of a divided launch.
    pub const MAX_DIVIDED_BLOCKS: u32 = 1024;
    /// The most blocks of a split row.
    pub const MAX_PARTS_PER_ROW: u32 = 255;
    /// The fewest keys for each of their threads.
    pub const MIN_KEYS_PER_THREAD: u32 = 8;

    /// The bytes of the counters of so many slabs: 16 in which the blocks take their tickets, and two tallies
    /// for each slab.
    #[must_use]
    #[inline(always)]
    pub const fn counter_bytes(slabs: u64) -> u64 {
        16 + 16 * slabs
    }

    /// The candidates that a block has room for while it streams.
    #[must_use]
    #[inline(always)]
    pub const fn candidate_capacity(&self) -> u32 {
        self.slot_capacity - self.streaming_warps * (Self::BYTES_PER_CHUNK / 4)
    }
}
