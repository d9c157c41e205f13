//! The parameters and the shared-memory layout of the kernels that sample tokens, filter logits and compute
//! log-probabilities. The module [`sampling`](crate::sampling) defines their terms.
//!
//! A sampling kernel has one of two inputs. It reads either *whole rows* of unsorted logits, or *sorted
//! candidates*, which are the `k` best logits of each row from an earlier selection.

use super::{ScalarSource, TableRows};
use crate::arch::MAX_CLUSTER_WIDTH;

/// A per-row argument such as the temperature: either one immediate value, or values in device memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct RowParameter {
    /// Device address of the first row's value, or 0 if all rows use `immediate_bits`.
    pub address: u64,
    /// The distance in bytes between the values of consecutive rows, or 0 if all rows share one value.
    pub stride_bytes: u64,
    /// The bits of the value for all rows. Used only if `address` is 0.
    pub immediate_bits: u64,
}

impl RowParameter {
    /// Returns the value as an `f32` if it is an immediate, and `None` if it is in device memory.
    #[must_use]
    #[inline(always)]
    pub const fn immediate_f32(self) -> Option<f32> {
        if self.address == 0 { Some(f32::from_bits(self.immediate_bits as u32)) } else { None }
    }
}

/// Describes the caller's logits and their mask, for the kernels that read whole rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct LogitRows {
    /// Device address of the buffer of logits.
    pub address: u64,
    /// The length of the buffer, in elements.
    pub buffer_len: u64,
    /// The distance between consecutive rows, in elements.
    pub pitch: u64,
    /// The distance between consecutive logits of a row, in elements.
    pub stride: u64,
    /// The column at which each row starts: either 0, or a per-row value in device memory.
    pub row_starts: ScalarSource,
    /// Device address of the packed bitmask, or 0 if there is none. Each mask row has a bit for every logit
    /// of a row.
    pub mask: u64,
    /// The layout of the mask's rows, and which mask row each row of logits uses.
    pub mask_rows: TableRows,
    /// The number of logits in each row.
    pub row_length: u64,
}

/// The parameters of the kernels that sample a token from each row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct SamplingParams {
    /// Device address of the sorted candidates' logits: `pitch` logits per row, the largest first. The
    /// kernels that sample from whole rows do not use it.
    pub candidate_logits: u64,
    /// Device address of the sorted candidates' columns: `pitch` `i32` values per row.
    pub candidate_columns: u64,
    /// Device address of the token ids, one `i64` per column, or 0 if each token's id is its column. Among
    /// the kernels for whole rows, only those whose names end in `_ids` read the ids.
    pub ids: u64,
    /// The distance between the ids of consecutive rows, in elements.
    pub id_pitch: u64,
    /// Device address of the output for the sampled tokens: one `i32` per row.
    pub tokens: u64,
    /// Device address of the output for the *survivors*, the tokens that pass all filters: `pitch` `i32`
    /// values per row. The address is 0 if the survivors are not requested.
    pub survivors: u64,
    /// Device address of the output for the survivors' probabilities: `pitch` `f32` values per row. It is
    /// used only if the survivors are requested.
    pub probabilities: u64,
    /// Device address of the output for the sampled tokens' log-probabilities: one `f32` per row. It is 0 if
    /// they are not requested.
    pub log_probabilities: u64,
    /// The complete, unsorted rows of logits.
    pub logit_rows: LogitRows,
    /// Each row's [top-k](crate::sampling::SamplingRule::effective_top_k).
    pub k: ScalarSource,
    /// Each row's random seed, a `u64`.
    pub seed: RowParameter,
    /// Each row's position, such as the decoding step, as a `u64`. The seed and the position together
    /// determine the row's random numbers. If all rows share one seed, the row's index is used too.
    pub position: RowParameter,
    /// Each row's temperature, an `f32`.
    pub temperature: RowParameter,
    /// Each row's min-p, an `f32`.
    pub min_p: RowParameter,
    /// Each row's top-p, an `f32`.
    pub top_p: RowParameter,
    /// The upper bound of `k`.
    pub max_k: u32,
    /// The distance in elements between consecutive rows of the candidates, and of the survivors.
    pub pitch: u32,
    /// The block size of the kernel that samples from sorted candidates. It is a multiple of 32.
    pub threads: u32,
    /// 1 if 16-bit logits are `bf16`, and 0 if they are `f16`.
    pub is_bf16: u32,
    /// 1 if top-p is a fraction of the whole vocabulary's weight, and 0 if it is a fraction of the weight
    /// that the other filters keep. If it is 1, the kernel that samples from sorted candidates must have
    /// [`MAX_THREADS`](Self::MAX_THREADS) threads per block.
    pub is_top_p_over_vocabulary: u64,
    /// An offset that is added to each token's id, both in the output and when the token's random number is
    /// derived from the id.
    pub first_id: u32,
    /// Which logit, if any, this kernel passes to a following log-softmax kernel through `log_probabilities`.
    pub passed_logit: PassedLogit,
}

/// The logit that a sampling kernel passes to the [log-softmax kernel](LogSoftmaxParams) that follows it. The
/// logit is stored in the row's log-probability output, which the log-softmax kernel then overwrites.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum PassedLogit {
    /// No logit is passed. In [`SamplingParams`], this means that no log-softmax kernel follows. In
    /// [`LogSoftmaxParams`], it means that the previous kernel was a selection, not a sampling kernel.
    None,
    /// The row's largest logit, which saves the log-softmax kernel a pass over the row.
    Best,
    /// The sampled token's logit. It is passed in two cases: if a mask may have hidden the largest logit from
    /// the sampling kernel, or if the output token is an id instead of a column, so that the log-softmax
    /// kernel could not look up its logit.
    Sampled,
}

impl SamplingParams {
    /// The maximum block size. A block that reads a whole row has exactly this many threads, one for each
    /// bucket of its histograms.
    pub const MAX_THREADS: u32 = 1024;
    /// The number of shared-memory slots for reductions. Each reduction uses one slot as scratch space.
    pub const REDUCTION_SLOTS: u32 = 6;
    /// The size of one reduction slot: four `u64` values for each of 32 warps.
    pub const REDUCTION_SLOT_BYTES: u32 = 4 * 8 * 32;
    /// The total size of the reduction slots, which are at the start of dynamic shared memory.
    pub const REDUCTION_BYTES: u32 = Self::REDUCTION_SLOTS * Self::REDUCTION_SLOT_BYTES;
}

/// The parameters of the kernels that filter logits. [`CutoffSearchLayout`] describes how the kernel for long
/// rows is launched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct FilterParams {
    /// The input logits.
    pub logit_rows: LogitRows,
    /// Device address of the filtered rows. The output is either the input itself, or does not overlap it.
    pub out: u64,
    /// The distance between consecutive output rows, in elements.
    pub out_pitch: u64,
    /// Each row's [top-k](crate::sampling::SamplingRule::effective_top_k).
    pub k: ScalarSource,
    /// Each row's temperature, min-p and top-p, in that order. Each is an `f32`.
    pub float_parameters: [RowParameter; 3],
    /// The upper bound of `k`.
    pub max_k: u32,
    /// 1 if top-k also keeps all tokens that tie with the k-th token, and otherwise 0.
    pub keeps_ties: u32,
    /// 1 if 16-bit logits are `bf16`, and 0 if they are `f16`.
    pub is_bf16: u32,
    /// The bits of −∞ in the logits' type. The kernel writes them for each removed token.
    pub neg_infinity_bits: u32,
    /// 1 if top-p is a fraction of the whole vocabulary's weight, and 0 if it is a fraction of the weight
    /// that the other filters keep.
    pub is_top_p_over_vocabulary: u64,
}

/// The parameters of the kernels that compute log-probabilities after a selection or a sampling kernel.
///
/// The kernel for long rows is launched with one block or one cluster per row. Each block has
/// [`SamplingParams::MAX_THREADS`] threads and [`SHARED_BYTES`](Self::SHARED_BYTES) of dynamic shared memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct LogSoftmaxParams {
    /// The input logits.
    pub logit_rows: LogitRows,
    /// Device address of the [token ids](SamplingParams::ids), or 0 if there are none. They are used only to
    /// exclude the columns whose id is −1.
    pub ids: u64,
    /// The distance between the ids of consecutive rows, in elements.
    pub id_pitch: u64,
    /// Each row's temperature, an `f32`.
    pub temperature: RowParameter,
    /// Device address of the tokens that the previous kernel wrote, `k` per row. A token whose logit is −∞ or
    /// NaN is overwritten with −1.
    pub tokens: u64,
    /// Device address of the output for the tokens' log-probabilities: `k` `f32` values per row.
    pub log_probabilities: u64,
    /// Device address of the output for the log-sum-exps: one `f32` per row. It is 0 if they are not
    /// requested.
    pub log_sum_exps: u64,
    /// The number of tokens per row. It is 1 after a sampling kernel.
    pub k: u32,
    /// The size of a token in 32-bit words: 1 or 2.
    pub words_per_token: u32,
    /// The offset that the previous kernel added to each token's column.
    pub first_id: u32,
    /// Which logit a sampling kernel has left in `log_probabilities`. It is `None` after a selection, whose
    /// tokens must be sorted with the best first.
    pub passed_logit: PassedLogit,
    /// 1 if 16-bit logits are `bf16`, and 0 if they are `f16`.
    pub is_bf16: u32,
    /// Padding, always 0.
    pub reserved: u32,
}

impl LogSoftmaxParams {
    /// The dynamic shared memory of a block: the reduction slots, and the buffers through which the blocks of
    /// a cluster exchange their results.
    pub const SHARED_BYTES: u32 = CutoffSearchLayout::HISTOGRAMS_OFFSET;
}

/// The layout of the dynamic shared memory in the kernels that search whole rows for the top-k and top-p
/// cutoffs. All offsets are in bytes.
///
/// These kernels are launched with [`BYTES`](Self::BYTES) of dynamic shared memory, and one block of
/// [`SamplingParams::MAX_THREADS`] threads per row. The kernels in the CUDA modules `draw_cluster_*` may
/// instead have a cluster of such blocks per row, of any width.
#[derive(Clone, Copy, Debug)]
pub struct CutoffSearchLayout;

impl CutoffSearchLayout {
    /// The capacity of the list into which the search copies the
    /// [sort keys](crate::sampling::SamplingRule::sort_key) of the histogram bucket that contains the cutoff.
    /// With 150,000 normally distributed logits, a bucket fills at most half of the list.
    pub const LIST_CAPACITY: u32 = 3072;
    /// The maximum number of *finalists*: the last remaining tokens, which are compared with each other
    /// directly.
    pub const MAX_FINALISTS: u32 = 32;
    /// The size of the search state: twelve `u64` values that hold the current
    /// [limit](crate::sampling::CutoffLimit) and the search's progress.
    pub const STATE_BYTES: u32 = 12 * 8;
    /// The size of one buffer for a reduction across a cluster: four `u64` values per block.
    pub const EXCHANGE_BYTES: u32 = 4 * 8 * MAX_CLUSTER_WIDTH;
    /// The size of one histogram. It has four 32-bit words for each bucket, and another four for the sum of
    /// every 32 consecutive buckets.
    pub const HISTOGRAM_BYTES: u32 = 16 * (SamplingParams::MAX_THREADS + SamplingParams::MAX_THREADS / 32);

    /// The offset of the buffers for reductions across a cluster, one for each
    /// [reduction slot](SamplingParams::REDUCTION_SLOTS).
    pub const EXCHANGES_OFFSET: u32 = SamplingParams::REDUCTION_BYTES;
    /// The offset of the two histograms.
    pub const HISTOGRAMS_OFFSET: u32 =
        Self::EXCHANGES_OFFSET + SamplingParams::REDUCTION_SLOTS * Self::EXCHANGE_BYTES;
    /// The offset of the list of [`LIST_CAPACITY`](Self::LIST_CAPACITY) sort keys.
    pub const LIST_OFFSET: u32 = Self::HISTOGRAMS_OFFSET + 2 * Self::HISTOGRAM_BYTES;
    /// The offset of the finalists. Each has two `u64` values: its sort key and its fixed-point weight.
    pub const FINALISTS_OFFSET: u32 = Self::LIST_OFFSET + 8 * Self::LIST_CAPACITY;
    /// The offset of the [search state](Self::STATE_BYTES).
    pub const STATE_OFFSET: u32 = Self::FINALISTS_OFFSET + 16 * Self::MAX_FINALISTS;
    /// The offset of the total weights of the survivors and of the vocabulary, two `u64` values each.
    pub const TOTALS_OFFSET: u32 = Self::STATE_OFFSET + Self::STATE_BYTES;
    /// The offset of the row's temperature, [minimum exponent](crate::sampling::SamplingRule::min_exponent),
    /// top-p and `k`, one 32-bit word each.
    pub const PARAMETERS_OFFSET: u32 = Self::TOTALS_OFFSET + 4 * 8;
    /// The offset of the four 32-bit words of the [key](crate::sampling::ExponentialRace::key) from which the
    /// row's random numbers are derived.
    pub const RACE_KEY_OFFSET: u32 = Self::PARAMETERS_OFFSET + 4 * 4;
    /// The offset of five 32-bit words per thread. Four describe the thread's *favourite*: among the thread's
    /// tokens, the one with the highest [upper bound](crate::sampling::ScoreBounds::upper_bound) on its
    /// score. The fifth word is the thread's largest logit.
    pub const FAVORITES_OFFSET: u32 = Self::RACE_KEY_OFFSET + 4 * 4;
    /// The offset of one `u32` per block of the cluster: the number of sort keys that the block has pushed to
    /// the list.
    pub const LIST_COUNTS_OFFSET: u32 = Self::FAVORITES_OFFSET + 5 * 4 * SamplingParams::MAX_THREADS;
    /// The offset of the number of finalists, a `u32`.
    pub const FINALIST_COUNT_OFFSET: u32 = Self::LIST_COUNTS_OFFSET + 4 * MAX_CLUSTER_WIDTH;
    /// The total size of the dynamic shared memory.
    pub const BYTES: u32 = Self::FINALIST_COUNT_OFFSET + 4;
}

// Every GPU from sm_80 on allows at least 99 KiB of shared memory per block.
const _: () = assert!(CutoffSearchLayout::BYTES <= 99 << 10);
