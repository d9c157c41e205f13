//! The parameters and the launch layout of the sampling kernels for short rows.

use super::{FilterParams, LogSoftmaxParams, SamplingParams};

/// How the sampling kernels for short rows divide their threads into teams.
///
/// A *team* holds one row in its registers. It is either a power-of-two number of lanes of one warp, or a
/// whole block of several warps.
///
/// The kernels are launched with [`blocks`](Self::blocks) blocks of [`block_threads`](Self::block_threads)
/// threads each, and [`SHARED_BYTES`](Self::SHARED_BYTES) of dynamic shared memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct TeamLayout {
    /// The number of rows in the call. The last block may contain teams that have no row.
    pub rows: u32,
    /// The size of a team: a power of two up to 32, or a multiple of 32 up to
    /// [`MAX_THREADS`](Self::MAX_THREADS).
    pub threads_per_team: u32,
    /// The base-2 logarithm of `threads_per_team`, rounded up.
    pub threads_log2: u32,
    /// The number of logits that each thread holds: the row length divided by `threads_per_team`, rounded up.
    pub items_per_thread: u32,
}

impl TeamLayout {
    /// The maximum number of logits that a thread holds in its registers.
    pub const MAX_ITEMS_PER_THREAD: u32 = 32;
    /// A thread processes its logits in chunks of this size, and skips the chunks past the end of the row.
    pub const ITEMS_PER_CHUNK: u32 = 4;
    /// The maximum number of threads in a team.
    pub const MAX_THREADS: u32 = 256;
    /// The block size when a team is at most one warp, so that a block holds several teams.
    const MULTI_TEAM_BLOCK_THREADS: u32 = 128;
    /// The maximum number of logits that a team can hold.
    pub const MAX_ROW_LENGTH: u32 = Self::MAX_THREADS * Self::MAX_ITEMS_PER_THREAD;
    /// The size, in 32-bit words, of the shared-memory slot for one reduction over a team. Each warp writes
    /// up to four words to the slot.
    pub const REDUCTION_SLOT_WORDS: u32 = 4 * Self::MAX_THREADS / 32;
    /// The dynamic shared memory of a block: two reduction slots, which are used alternately.
    pub const SHARED_BYTES: u32 = 2 * 4 * Self::REDUCTION_SLOT_WORDS;

    /// Returns the layout with the smallest teams that have at least `min_threads` threads and can hold a row
    /// of `length` logits. `length` must not exceed [`MAX_ROW_LENGTH`](Self::MAX_ROW_LENGTH), and
    /// `min_threads` must not exceed [`MAX_THREADS`](Self::MAX_THREADS).
    #[must_use]
    pub fn new(rows: u32, length: u32, min_threads: u32) -> Self {
        let needed_threads = min_threads.max(length.div_ceil(Self::MAX_ITEMS_PER_THREAD));
        let threads_per_team = if needed_threads > 32 {
            needed_threads.next_multiple_of(32)
        } else {
            needed_threads.next_power_of_two()
        };
        Self {
            rows,
            threads_per_team,
            threads_log2: threads_per_team.next_power_of_two().ilog2(),
            items_per_thread: length.div_ceil(threads_per_team),
        }
    }

    /// Returns the block size. A team of several warps has a block to itself, because it uses block barriers.
    #[must_use]
    #[inline(always)]
    pub const fn block_threads(self) -> u32 {
        if self.threads_per_team > 32 { self.threads_per_team } else { Self::MULTI_TEAM_BLOCK_THREADS }
    }

    /// Returns the number of teams, and so of rows, that each block handles.
    #[must_use]
    #[inline(always)]
    pub const fn teams_per_block(self) -> u32 {
        if self.threads_per_team > 32 { 1 } else { Self::MULTI_TEAM_BLOCK_THREADS >> self.threads_log2 }
    }

    /// Returns the number of blocks to launch.
    #[must_use]
    pub const fn blocks(self) -> u32 {
        self.rows.div_ceil(self.teams_per_block())
    }
}

/// The parameters of a sampling kernel for short rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct TeamParams<P> {
    /// The parameters of the corresponding kernel for long rows.
    pub base: P,
    /// How the launch's threads are divided into teams.
    pub layout: TeamLayout,
}

/// The parameters of the kernels that sample from short rows.
pub type TeamSamplingParams = TeamParams<SamplingParams>;

/// The parameters of the kernels that filter short rows.
pub type TeamFilterParams = TeamParams<FilterParams>;

/// The parameters of the kernels that compute log-probabilities for short rows.
pub type TeamLogSoftmaxParams = TeamParams<LogSoftmaxParams>;
