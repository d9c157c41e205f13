//! The parameters and the shared memory of the kernels that draw and filter.

use super::{ScalarSource, TableRows};
use crate::arch::MAX_CLUSTER_WIDTH;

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

impl RowParameter {
    /// The `f32` of all rows, if the host knows it.
    #[must_use]
    #[inline(always)]
    pub const fn known_float(self) -> Option<f32> {
        if self.address == 0 { Some(f32::from_bits(self.bits as u32)) } else { None }
    }
}

/// The caller's logits, for the kernels that read whole rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct Vocabulary {
    /// Device address of their buffer.
    pub logits: u64,
    /// Its elements.
    pub elements: u64,
    /// Elements from a row to the next.
    pub pitch: u64,
    /// Elements from a logit to the next.
    pub stride: u64,
    /// The logit with which each row begins: 0, or a number of each row in device memory.
    pub starts: ScalarSource,
    /// Device address of the mask, whose rows cover the logits; 0 without one.
    pub mask: u64,
    /// Its rows.
    pub mask_rows: TableRows,
    /// The logits of a row.
    pub length: u64,
}

/// Parameters of the kernels of the family `draw`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct DrawParams {
    /// Device address of the candidates' logits: `pitch` for each row, the largest first. A draw from
    /// unsorted tokens has none.
    pub logits: u64,
    /// Device address of their columns, as many `i32`.
    pub candidates: u64,
    /// Device address of the ids of all columns, an `i64` for each; 0 if they are the columns' numbers. Of
    /// the kernels for whole rows, only those whose names end in `_ids` take them.
    pub ids: u64,
    /// Elements from the ids of a row to the next one's.
    pub id_pitch: u64,
    /// Device address of the drawn tokens, an `i32` for each row.
    pub tokens: u64,
    /// Device address of the surviving tokens, `pitch` `i32` for each row; 0 if they are not wanted.
    pub survivors: u64,
    /// Device address of their probabilities, as many `f32`.
    pub probabilities: u64,
    /// Device address of the drawn tokens' log-probabilities, an `f32` for each row; 0 if they are not
    /// wanted.
    pub log_probabilities: u64,
    /// Whole rows.
    pub vocabulary: Vocabulary,
    /// The [candidates](crate::sampling::DrawRule::candidates) of a row.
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
    pub max_k: u32,
    /// The distance between the rows of the candidates and of the survivors.
    pub pitch: u32,
    /// Threads of a block: a multiple of 32.
    pub threads: u32,
    /// Whether logits of 16 bits are `bf16` and not `f16`, 0 or 1.
    pub is_bf16: u32,
    /// Whether top-p is a share of the whole vocabulary, 0 or 1. A draw from sorted candidates then has
    /// [`THREADS`](Self::THREADS) threads.
    pub is_top_p_of_vocabulary: u64,
    /// What is added to each id.
    pub first_id: u32,
    /// What is written in place of the log-probability.
    pub hands_over: HandedOver,
}

/// What a draw writes in place of its token's log-probability, for a [log-softmax](LogSoftmaxParams) of
/// the whole row that follows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum HandedOver {
    /// No log-softmax follows a draw.
    Nothing,
    /// The row's largest logit, which saves the log-softmax a pass.
    BestLogit,
    /// The drawn token's logit. It serves if a mask may have hidden the largest from the draw, or if the
    /// token is an id, by which its logit cannot be found.
    DrawnLogit,
}

impl DrawParams {
    /// The most threads, and those of a block that reads a whole row: one for each bucket of its histograms.
    pub const THREADS: u32 = 1024;
    /// The reductions for which a kernel has scratch memory.
    pub const SLOTS: u32 = 6;
    /// That of one of them: four `u64` of each warp.
    pub const SLOT_BYTES: u32 = 4 * 8 * 32;
    /// That of all, at the front of the dynamic shared memory.
    pub const REDUCTION_BYTES: u32 = Self::SLOTS * Self::SLOT_BYTES;
}

/// Parameters of the kernels that filter logits. [`SearchMemory`] has their launch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct FilterParams {
    /// The logits.
    pub vocabulary: Vocabulary,
    /// Device address of the filtered rows. They are the logits themselves, or share no byte with them.
    pub out: u64,
    /// Elements from one of them to the next.
    pub out_pitch: u64,
    /// The [candidates](crate::sampling::DrawRule::candidates) of a row.
    pub k: ScalarSource,
    /// Temperature, min-p and top-p.
    pub floats: [RowParameter; 3],
    /// The upper bound of `k`.
    pub max_k: u32,
    /// See [`FilterRule`](crate::sampling::FilterRule): 0 or 1.
    pub keeps_ties: u32,
    /// Whether logits of 16 bits are `bf16` and not `f16`, 0 or 1.
    pub is_bf16: u32,
    /// The bits of −∞.
    pub impossible: u32,
    /// Whether top-p is a share of the whole vocabulary, 0 or 1.
    pub is_top_p_of_vocabulary: u64,
}

/// Parameters of the kernels that write log-probabilities behind a selection or a draw.
///
/// That for long rows is launched with [`SHARED_BYTES`](Self::SHARED_BYTES), and a block or a cluster of
/// [`DrawParams::THREADS`] for each row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct LogSoftmaxParams {
    /// The logits.
    pub vocabulary: Vocabulary,
    /// As [`DrawParams::ids`]. They only say which places are empty.
    pub ids: u64,
    /// Elements from the ids of a row to the next one's.
    pub id_pitch: u64,
    /// An `f32`.
    pub temperature: RowParameter,
    /// Device address of `k` tokens for each row. Those whose logit is impossible become −1.
    pub tokens: u64,
    /// Device address of their log-probabilities, as many `f32`.
    pub log_probabilities: u64,
    /// Device address of an `f32` for each row; 0 if the log-sum-exps are not wanted.
    pub log_sum_exps: u64,
    /// The tokens of a row. It is 1 behind a draw.
    pub k: u32,
    /// The 32-bit words of a token, 1 or 2.
    pub token_words: u32,
    /// What has been added to each token's column.
    pub first_id: u32,
    /// What a draw has left in `log_probabilities`. Otherwise the tokens are sorted, the best first.
    pub handed_over: HandedOver,
    /// Whether logits of 16 bits are `bf16` and not `f16`, 0 or 1.
    pub is_bf16: u32,
    /// Zero.
    pub reserved: u32,
}

impl LogSoftmaxParams {
    /// The dynamic shared memory of a block: its reductions, and the exchanges within its cluster.
    pub const SHARED_BYTES: u32 = SearchMemory::HISTOGRAMS;
}

/// The dynamic shared memory of the kernels that search whole rows, in bytes from its front.
///
/// They are launched with [`BYTES`](Self::BYTES) of it, and a block of [`DrawParams::THREADS`] threads for
/// each row. Those of the modules `draw_cluster_*` may have a cluster of any width instead.
#[derive(Clone, Copy, Debug)]
pub struct SearchMemory;

impl SearchMemory {
    /// The most [places](crate::sampling::DrawRule::place) that the list holds. A bucket of 150,000 normal logits has up to
    /// half of that.
    pub const PLACES: u32 = 3072;
    /// The most tokens that are compared with each other.
    pub const MOST_FINALISTS: u32 = 32;
    /// Twelve `u64`: a limit, and how far its search has come.
    pub const TARGET_BYTES: u32 = 12 * 8;
    /// Four `u64` of each block.
    pub const EXCHANGE_BYTES: u32 = 4 * 8 * MAX_CLUSTER_WIDTH;
    /// Four words for each bucket, and for each run of 32 buckets.
    pub const HISTOGRAM_BYTES: u32 = 16 * (DrawParams::THREADS + DrawParams::THREADS / 32);

    /// For each [slot](DrawParams::SLOTS) an exchange between the blocks of a cluster.
    pub const EXCHANGES: u32 = DrawParams::REDUCTION_BYTES;
    /// Two histograms.
    pub const HISTOGRAMS: u32 = Self::EXCHANGES + DrawParams::SLOTS * Self::EXCHANGE_BYTES;
    /// The list.
    pub const LIST: u32 = Self::HISTOGRAMS + 2 * Self::HISTOGRAM_BYTES;
    /// Two `u64` for each finalist.
    pub const FINALISTS: u32 = Self::LIST + 8 * Self::PLACES;
    /// The target.
    pub const TARGET: u32 = Self::FINALISTS + 16 * Self::MOST_FINALISTS;
    /// The units of the tokens that are left and of the vocabulary, two `u64` each.
    pub const TOTALS: u32 = Self::TARGET + Self::TARGET_BYTES;
    /// Temperature, least exponent, top-p and `k`, a word each.
    pub const PARAMETERS: u32 = Self::TOTALS + 4 * 8;
    /// The four words of the key of the [race](crate::sampling::Race).
    pub const RACE: u32 = Self::PARAMETERS + 4 * 4;
    /// Five words of each thread: what its first pass has learnt about the race.
    pub const PROSPECTS: u32 = Self::RACE + 4 * 4;
    /// For each block the length of its part of the list, a `u32`.
    pub const LIST_COUNTS: u32 = Self::PROSPECTS + 5 * 4 * DrawParams::THREADS;
    /// The number of finalists, a `u32`.
    pub const FINALIST_COUNT: u32 = Self::LIST_COUNTS + 4 * MAX_CLUSTER_WIDTH;
    /// The end.
    pub const BYTES: u32 = Self::FINALIST_COUNT + 4;
}

// No GPU from sm_80 on allows a block less.
const _: () = assert!(SearchMemory::BYTES <= 99 << 10);
