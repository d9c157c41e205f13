use super::{DrawParams, FilterParams, LogSoftmaxParams};

/// How the kernels for short rows of logits divide their threads. A *team* holds one row in its registers. It
/// is a warp or a part of one, whose threads are a power of two, or a whole block of several warps.
///
/// They are launched with [`blocks`](Self::blocks) of [`block_threads`](Self::block_threads), and
/// [`SHARED_BYTES`](Self::SHARED_BYTES) of dynamic shared memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct Teams {
    /// The rows of the call. The last block may have more teams.
    pub rows: u32,
    /// The threads of a team.
    pub threads: u32,
    /// Their binary logarithm, rounded up.
    pub thread_bits: u32,
    /// The most logits that one of them has.
    pub items: u32,
}

impl Teams {
    /// The most logits that a thread holds.
    pub const ITEMS: u32 = 32;
    /// A thread works on so many logits at once, and skips the chunks that lie behind the row.
    pub const CHUNK: u32 = 4;
    /// The most threads of a team.
    pub const MOST_THREADS: u32 = 256;
    /// The threads of a block that has several teams.
    const THREADS_OF_SMALL_TEAMS: u32 = 128;
    /// The most logits that a team holds.
    pub const LONGEST_ROW: u32 = Self::MOST_THREADS * Self::ITEMS;
    /// The words of a slot, in which the warps of a team exchange up to four words each.
    pub const SLOT_WORDS: u32 = 4 * Self::MOST_THREADS / 32;
    /// Two slots.
    pub const SHARED_BYTES: u32 = 2 * 4 * Self::SLOT_WORDS;

    /// The smallest teams of at least `threads` that hold rows of this length. Neither number is above its
    /// limit.
    #[must_use]
    pub fn of(rows: u32, length: u32, threads: u32) -> Self {
        let least = threads.max(length.div_ceil(Self::ITEMS));
        let threads = if least > 32 { least.next_multiple_of(32) } else { least.next_power_of_two() };
        Self {
            rows,
            threads,
            thread_bits: threads.next_power_of_two().ilog2(),
            items: length.div_ceil(threads),
        }
    }

    /// The threads of a block. A team of several warps has its block to itself, for the sake of its barriers.
    #[must_use]
    #[inline(always)]
    pub const fn block_threads(self) -> u32 {
        if self.threads > 32 { self.threads } else { Self::THREADS_OF_SMALL_TEAMS }
    }

    /// The teams of a block.
    #[must_use]
    #[inline(always)]
    pub const fn of_block(self) -> u32 {
        if self.threads > 32 { 1 } else { Self::THREADS_OF_SMALL_TEAMS >> self.thread_bits }
    }

    /// The blocks of the launch.
    #[must_use]
    pub const fn blocks(self) -> u32 {
        self.rows.div_ceil(self.of_block())
    }
}

/// Parameters of a kernel for short rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct ShortParams<P> {
    /// Those of the kernel that does the same for long rows.
    pub call: P,
    /// The launch.
    pub teams: Teams,
}

/// Those of a draw.
pub type ShortDrawParams = ShortParams<DrawParams>;

/// Those of a filter.
pub type ShortFilterParams = ShortParams<FilterParams>;

/// Those of a log-softmax.
pub type ShortLogSoftmaxParams = ShortParams<LogSoftmaxParams>;
