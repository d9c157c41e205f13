//! The parameters and the shared memory of the kernels that draw and filter.

use super::{ScalarSource, TableRows};
use crate::arch::MAX_CLUSTER_WIDTH;

/// Where a kernel finds a parameter of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct RowParameter {
    /// Device address of the first row's; 0 if `immediate_bits` holds that of all rows.
    pub address: u64,
    /// Bytes from a row's to the next; 0 if they share one.
    pub stride_bytes: u64,
    /// The bits of a number that the host knows.
    pub immediate_bits: u64,
}

impl RowParameter {
    /// The `f32` of all rows, if the host knows it.
    #[must_use]
    #[inline(always)]
    pub const fn immediate_f32(self) -> Option<f32> {
        if self.address == 0 { Some(f32::from_bits(self.immediate_bits as u32)) } else { None }
    }
}

/// The caller's logits, for the kernels that read whole rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct LogitRows {
    /// Device address of their buffer.
    pub address: u64,
    /// Its elements.
    pub buffer_len: u64,
    /// Elements from a row to the next.
    pub pitch: u64,
    /// Elements from a logit to the next.
    pub stride: u64,
    /// The logit with which each row begins: 0, or a number of each row in device memory.
    pub row_starts: ScalarSource,
    /// Device address of the mask, whose rows cover the logits; 0 without one.
    pub mask: u64,
    /// Its rows.
    pub mask_rows: TableRows,
    /// The logits of a row.
    pub row_length: u64,
}

/// Parameters of the kernels of the family `draw`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct SamplingParams {
    /// Device address of the candidates' logits: `pitch` for each row, the largest first. A draw from
    /// unsorted tokens has none.
    pub candidate_logits: u64,
    /// Device address of their columns, as many `i32`.
    pub candidate_columns: u64,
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
    pub logit_rows: LogitRows,
    /// The [candidates](crate::sampling::SamplingRule::candidate_columns) of a row.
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
    /// [`MAX_THREADS`](Self::MAX_THREADS) threads.
    pub is_top_p_over_vocabulary: u64,
    /// What is added to each id.
    pub first_id: u32,
    /// What is written in place of the log-probability.
    pub passed_logit: PassedLogit,
}

/// What a draw writes in place of its token's log-probability, for a [log-softmax](LogSoftmaxParams) of
/// the whole row that follows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum PassedLogit {
    /// No log-softmax follows a draw.
    None,
    /// The row's largest logit, which saves the log-softmax a pass.
    Best,
    /// The drawn token's logit. It serves if a mask may have hidden the largest from the draw, or if the
    /// token is an id, by which its logit cannot be found.
    Sampled,
}

impl SamplingParams {
    /// The most threads, and those of a block that reads a whole row: one for each bucket of its histograms.
    pub const MAX_THREADS: u32 = 1024;
    /// The reductions for which a kernel has scratch memory.
    pub const REDUCTION_SLOTS: u32 = 6;
    /// That of one of them: four `u64` of each warp.
    pub const REDUCTION_SLOT_BYTES: u32 = 4 * 8 * 32;
    /// That of all, at the front of the dynamic shared memory.
    pub const REDUCTION_BYTES: u32 = Self::REDUCTION_SLOTS * Self::REDUCTION_SLOT_BYTES;
}

/// Parameters of the kernels that filter logits. [`CutoffSearchLayout`] has their launch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct FilterParams {
    /// The logits.
    pub logit_rows: LogitRows,
    /// Device address of the filtered rows. They are the logits themselves, or share no byte with them.
    pub out: u64,
    /// Elements from one of them to the next.
    pub out_pitch: u64,
    /// The [candidates](crate::sampling::SamplingRule::candidate_columns) of a row.
    pub k: ScalarSource,
    /// Temperature, min-p and top-p.
    pub float_parameters: [RowParameter; 3],
    /// The upper bound of `k`.
    pub max_k: u32,
    /// See [`FilterRule`](crate::sampling::FilterRule): 0 or 1.
    pub keeps_ties: u32,
    /// Whether logits of 16 bits are `bf16` and not `f16`, 0 or 1.
    pub is_bf16: u32,
    /// The bits of −∞.
    pub neg_infinity_bits: u32,
    /// Whether top-p is a share of the whole vocabulary, 0 or 1.
    pub is_top_p_over_vocabulary: u64,
}

/// Parameters of the kernels that write log-probabilities behind a selection or a draw.
///
/// That for long rows is launched with [`SHARED_BYTES`](Self::SHARED_BYTES), and a block or a cluster of
/// [`SamplingParams::MAX_THREADS`] for each row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct LogSoftmaxParams {
    /// The logits.
    pub logit_rows: LogitRows,
    /// As [`SamplingParams::ids`]. They only say which places are empty.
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
    pub words_per_token: u32,
    /// What has been added to each token's column.
    pub first_id: u32,
    /// What a draw has left in `log_probabilities`. Otherwise the tokens are sorted, the best first.
    pub passed_logit: PassedLogit,
    /// Whether logits of 16 bits are `bf16` and not `f16`, 0 or 1.
    pub is_bf16: u32,
    /// Zero.
    pub reserved: u32,
}

impl LogSoftmaxParams {
    /// The dynamic shared memory of a block: its reductions, and the exchanges within its cluster.
    pub const SHARED_BYTES: u32 = CutoffSearchLayout::HISTOGRAMS_OFFSET;
}

/// The dynamic shared memory of the kernels that search whole rows, in bytes from its front.
///
/// They are launched with [`BYTES`](Self::BYTES) of it, and a block of [`SamplingParams::MAX_THREADS`] threads for
/// each row. Those of the modules `draw_cluster_*` may have a cluster of any width instead.
#[derive(Clone, Copy, Debug)]
pub struct CutoffSearchLayout;

impl CutoffSearchLayout {
    /// The most [places](crate::sampling::SamplingRule::place) that the list holds. A bucket of 150,000 normal logits has up to
    /// half of that.
    pub const LIST_CAPACITY: u32 = 3072;
    /// The most tokens that are compared with each other.
    pub const MAX_FINALISTS: u32 = 32;
    /// Twelve `u64`: a limit, and how far its search has come.
    pub const STATE_BYTES: u32 = 12 * 8;
    /// Four `u64` of each block.
    pub const EXCHANGE_BYTES: u32 = 4 * 8 * MAX_CLUSTER_WIDTH;
    /// Four words for each bucket, and for each run of 32 buckets.
    pub const HISTOGRAM_BYTES: u32 = 16 * (SamplingParams::MAX_THREADS + SamplingParams::MAX_THREADS / 32);

    /// For each [slot](SamplingParams::REDUCTION_SLOTS) an exchange between the blocks of a cluster.
    pub const EXCHANGES_OFFSET: u32 = SamplingParams::REDUCTION_BYTES;
    /// Two histograms.
    pub const HISTOGRAMS_OFFSET: u32 =
        Self::EXCHANGES_OFFSET + SamplingParams::REDUCTION_SLOTS * Self::EXCHANGE_BYTES;
    /// The list.
    pub const LIST_OFFSET: u32 = Self::HISTOGRAMS_OFFSET + 2 * Self::HISTOGRAM_BYTES;
    /// Two `u64` for each finalist.
    pub const FINALISTS_OFFSET: u32 = Self::LIST_OFFSET + 8 * Self::LIST_CAPACITY;
    /// The target.
    pub const STATE_OFFSET: u32 = Self::FINALISTS_OFFSET + 16 * Self::MAX_FINALISTS;
    /// The units of the tokens that are left and of the vocabulary, two `u64` each.
    pub const TOTALS_OFFSET: u32 = Self::STATE_OFFSET + Self::STATE_BYTES;
    /// Temperature, least exponent, top-p and `k`, a word each.
    pub const PARAMETERS_OFFSET: u32 = Self::TOTALS_OFFSET + 4 * 8;
    /// The four words of the key of the [race](crate::sampling::Race).
    pub const RACE_KEY_OFFSET: u32 = Self::PARAMETERS_OFFSET + 4 * 4;
    /// Five words of each thread: what its first pass has learnt about the race.
    pub const FAVORITES_OFFSET: u32 = Self::RACE_KEY_OFFSET + 4 * 4;
    /// For each block the length of its part of the list, a `u32`.
    pub const LIST_COUNTS_OFFSET: u32 = Self::FAVORITES_OFFSET + 5 * 4 * SamplingParams::MAX_THREADS;
    /// The number of finalists, a `u32`.
    pub const FINALIST_COUNT_OFFSET: u32 = Self::LIST_COUNTS_OFFSET + 4 * MAX_CLUSTER_WIDTH;
    /// The end.
    pub const BYTES: u32 = Self::FINALIST_COUNT_OFFSET + 4;
}

// No GPU from sm_80 on allows a block less.
const _: () = assert!(CutoffSearchLayout::BYTES <= 99 << 10);
