use super::{FilterParams, LogSoftmaxParams, SamplingParams};

/// How the kernels for short rows of logits divide their threads. A *team* holds one row in its registers. It
/// is a warp or a part of one, whose threads are a power of two, or a whole block of several warps.
///
/// They are launched with [`blocks`](Self::blocks) of [`block_threads`](Self::block_threads), and
/// [`SHARED_BYTES`](Self::SHARED_BYTES) of dynamic shared memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct TeamLayout {
    /// The rows of the call. The last block may have more teams.
    pub rows: u32,
    /// The threads of a team.
    pub threads_per_team: u32,
    /// Their binary logarithm, rounded up.
    pub threads_log2: u32,
    /// The most logits that one of them has.
    pub items_per_thread: u32,
}

impl TeamLayout {
    /// The most logits that a thread holds.
    pub const MAX_ITEMS_PER_THREAD: u32 = 32;
    /// A thread works on so many logits at once, and skips the chunks that lie behind the row.
    pub const ITEMS_PER_CHUNK: u32 = 4;
    /// The most threads of a team.
    pub const MAX_THREADS: u32 = 256;
    /// The threads of a block that has several teams.
    const MULTI_TEAM_BLOCK_THREADS: u32 = 128;
    /// The most logits that a team holds.
    pub const MAX_ROW_LENGTH: u32 = Self::MAX_THREADS * Self::MAX_ITEMS_PER_THREAD;
    /// The words of a slot, in which the warps of a team exchange up to four words each.
    pub const REDUCTION_SLOT_WORDS: u32 = 4 * Self::MAX_THREADS / 32;
    /// Two slots.
    pub const SHARED_BYTES: u32 = 2 * 4 * Self::REDUCTION_SLOT_WORDS;

    /// The smallest teams of at least `threads` that hold rows of this length. Neither number is above its
    /// limit.
    #[must_use]
    pub fn new(rows: u32, length: u32, threads: u32) -> Self {
        let least = threads.max(length.div_ceil(Self::MAX_ITEMS_PER_THREAD));
        let threads_per_team =
            if least > 32 { least.next_multiple_of(32) } else { least.next_power_of_two() };
        Self {
            rows,
            threads_per_team,
            threads_log2: threads_per_team.next_power_of_two().ilog2(),
            items_per_thread: length.div_ceil(threads_per_team),
        }
    }

    /// The threads of a block. A team of several warps has its block to itself, for the sake of its barriers.
    #[must_use]
    #[inline(always)]
    pub const fn block_threads(self) -> u32 {
        if self.threads_per_team > 32 { self.threads_per_team } else { Self::MULTI_TEAM_BLOCK_THREADS }
    }

    /// The teams of a block.
    #[must_use]
    #[inline(always)]
    pub const fn teams_per_block(self) -> u32 {
        if self.threads_per_team > 32 { 1 } else { Self::MULTI_TEAM_BLOCK_THREADS >> self.threads_log2 }
    }

    /// The blocks of the launch.
    #[must_use]
    pub const fn blocks(self) -> u32 {
        self.rows.div_ceil(self.teams_per_block())
    }
}

/// Parameters of a kernel for short rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct TeamParams<P> {
    /// Those of the kernel that does the same for long rows.
    pub base: P,
    /// The launch.
    pub layout: TeamLayout,
}

/// Those of a draw.
pub type TeamSamplingParams = TeamParams<SamplingParams>;

/// Those of a filter.
pub type TeamFilterParams = TeamParams<FilterParams>;

/// Those of a log-softmax.
pub type TeamLogSoftmaxParams = TeamParams<LogSoftmaxParams>;
