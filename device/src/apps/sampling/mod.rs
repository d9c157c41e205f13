//! The kernels that sample tokens, filter logits and compute log-probabilities.
//!
//! | kernel | what it does |
//! | --- | --- |
//! | [`sorted`] | samples from the candidates that a selection has sorted, with a block of [`SamplingParams::threads`] threads |
//! | [`unsorted`] | samples from the whole row |
//! | [`filter`] | applies the filters without sampling |
//! | [`log_softmax`] | computes log-probabilities after a selection or a sampling kernel |
//! | [`short_rows`] | does the work of `unsorted`, `filter` and `log_softmax` for rows that fit in the registers of a few threads |
//!
//! In `unsorted`, `filter` and `log_softmax`, the blocks of a cluster may share a row.
//!
//! All kernels except `short_rows` are launched with at least [`SamplingParams::REDUCTION_BYTES`] of dynamic
//! shared memory. Several threads or blocks read a row's parameters independently, so the parameters must not
//! change while a kernel runs.
//!
//! # Terms
//!
//! Sampling uses the Gumbel-max method, in the form of an [exponential race](ExponentialRace): each token
//! gets a random *score*, and the surviving token with the highest score wins.
//!
//! | term | meaning |
//! | --- | --- |
//! | token, id | a token is identified by its column in the row. If the call passes ids, the output has the column's id instead |
//! | long row | a row that one or more whole blocks read in several passes, rather than holding it in registers |
//! | rule | a row's temperature, min-p, top-p and best logit, as a [`SamplingRule`] |
//! | weight | a token's probability, relative to that of the most likely token |
//! | fixed-point weight | a weight [as an integer](SamplingRule::fixed_weight), so that sums are exact |
//! | descending key | a float [as an integer](cluster_topk_abi::logits::to_descending_key) that is smaller for a larger float |
//! | sort key | [an integer](SamplingRule::sort_key) that orders tokens by descending logit, and then by column. A smaller sort key is better |
//! | survivors | the tokens that top-k, top-p and min-p all keep |
//! | cutoff | the largest sort key that top-k and top-p keep. The cutoff `u64::MAX` keeps all tokens |
//! | limit | an [upper limit](cluster_topk_abi::sampling::CutoffLimit) on the count and the total weight of the best tokens |
//! | cutoff token | the first token, from best to worst, at which the running count or weight exceeds a limit. Top-k and top-p keep the tokens up to and including this one |
//! | race entry | [an integer](SamplingRule::race_entry) that orders tokens by descending score, so the smallest entry wins |
//! | score bounds | [cheap upper and lower bounds](cluster_topk_abi::sampling::ScoreBounds) on a token's score |
//! | score threshold | the highest lower bound in some set of survivors |
//! | contender | a token whose upper bound reaches the score threshold. Only a contender can win |
//! | favourite | the token with the highest upper bound among one thread's tokens |
//! | empty slot | a column whose id is −1. It is excluded like a masked token |
//! | group | the blocks that share a row |
//! | team | the threads that share a short row |
//! | item | one of a thread's logits. Unlike in the selection kernels, it need not have been selected |
//! | pass | a loop over the logits of a row |
//! | ties | tokens that have the same logit |
//! | tile | the eight logits that a thread loads at once |
//! | control thread | the thread that does a block's single-threaded work, such as loading the row's parameters |
//! | reduction slot | the shared memory that one reduction uses as scratch space |
//!
//! # Shared memory
//!
//! A kernel creates the handles to its shared-memory regions once, at its start, and passes them down. A
//! function that takes a handle by `&mut` may write the region, and one that takes it by `&` only reads it. A
//! reduction takes its slot by value, so that the slot cannot be reused by accident.
//!
//! # Registers
//!
//! The kernels for long rows have few registers to spare. They therefore keep some state in shared memory,
//! and recompute cheap values at each use. [`opaque`] and `rematerialize_rule` return their argument
//! unchanged, and `rematerialize::thread_index` returns the thread's index. Their only purpose is to stop the
//! compiler from computing derived values early and holding them in registers.

mod check;
mod cutoff_search;
mod exponents;
pub mod filter;
mod group;
mod interval;
pub mod log_softmax;
mod parameters;
mod race;
mod reduction;
mod row_logits;
pub mod short_rows;
pub mod sorted;
mod steps;
mod tile;
mod tile_cursor;
pub mod unsorted;

use crate::arch::global::Global;
use crate::arch::{Scalar, opaque};
use cluster_topk_abi::logits::logit_from_bits;
use cluster_topk_abi::params::{PassedLogit, RowParameter, SamplingParams};
use cluster_topk_abi::sampling::{ExponentialRace, SamplingRule};
use race::BestContender;

/// The token −1, which means that there is no token.
const NO_TOKEN: u32 = u32::MAX;

/// The block size of the kernels for long rows.
const THREADS: u32 = SamplingParams::MAX_THREADS;

/// Writes the id of the `winner` of a row's race plus `params.first_id`, or −1 if there is no winner. One
/// thread per row calls this function.
///
/// If log-probabilities are requested, the function also writes either the winner's `log_probability` among
/// the survivors, or a logit that the log-softmax kernel needs next (see [`PassedLogit`]). `best_logit` is
/// the largest logit that the mask allows.
///
/// # Safety
///
/// `params` must describe live device memory, and `row` must be one of its rows.
#[inline(always)]
unsafe fn write_sampled_token(
    params: &SamplingParams,
    row: u32,
    (winner, best_logit): (BestContender, f32),
    log_probability: impl FnOnce() -> f32,
) {
    let row_output = |address: u64| Global::<u32>::new(address + u64::from(row) * 4, 1);
    let id = winner.id();
    row_output(params.tokens).store(0, if id == NO_TOKEN { id } else { id.wrapping_add(params.first_id) });
    if params.log_probabilities != 0 {
        let value = match params.passed_logit {
            PassedLogit::Best => best_logit,
            PassedLogit::None if id != NO_TOKEN => log_probability(),
            // The next kernel needs the winner's logit, or the row has no token to sample. In the second
            // case, the logit is −∞.
            _ => winner.logit,
        };
        row_output(params.log_probabilities).store(0, value.to_bits());
    }
}

/// Returns whether the kernel must write the sampled token's log-probability among the survivors, which
/// requires the survivors' total weight.
#[inline(always)]
fn needs_survivor_weight(params: &SamplingParams) -> bool {
    (params.log_probabilities != 0) & (params.passed_logit == PassedLogit::None)
}

/// Loads the bits of a per-row parameter.
///
/// # Safety
///
/// `parameter` must be an immediate, or describe live device memory that has a `T` for `row`.
#[inline(always)]
unsafe fn load_row_parameter<T: Scalar>(parameter: &RowParameter, row: u32) -> T {
    let address = parameter.address + u64::from(row) * parameter.stride_bytes;
    if parameter.address == 0 {
        T::truncate(parameter.immediate_bits)
    } else {
        Global::new(address, 1).load(0)
    }
}

/// Creates the race of a row from its seed and position.
///
/// # Safety
///
/// `params` must describe live device memory, and `row` must be one of its rows.
#[inline(always)]
unsafe fn race_for_row(params: &SamplingParams, row: u32) -> ExponentialRace {
    // The last argument says whether all rows share one seed.
    let race = ExponentialRace::new(
        load_row_parameter(&params.seed, row),
        load_row_parameter(&params.position, row),
        row,
        params.seed.stride_bytes == 0,
    );
    ExponentialRace { first_id: params.first_id, ..race }
}

/// Creates the sampling rule of a row, with its best logit not yet set. `floats` are the temperature, min-p
/// and top-p.
///
/// # Safety
///
/// Each of `floats` must be an immediate, or describe live device memory that has an `f32` for `row`.
#[inline(always)]
unsafe fn rule_for_row(floats: [&RowParameter; 3], row: u32) -> SamplingRule {
    SamplingRule::new(load_float_parameters(floats, row))
}

/// Loads a row's temperature, min-p and top-p.
///
/// # Safety
///
/// Each of `floats` must be an immediate, or describe live device memory that has an `f32` for `row`.
#[inline(always)]
unsafe fn load_float_parameters(floats: [&RowParameter; 3], row: u32) -> [f32; 3] {
    floats.map(|parameter| f32::from_bits(load_row_parameter(parameter, row)))
}

/// Returns the rule unchanged, but hidden from the optimiser. Otherwise the compiler would hoist values that
/// are derived from the rule out of loops, and each of them would occupy a register.
#[inline(always)]
fn rematerialize_rule(
    SamplingRule { best_logit, temperature, min_exponent, top_p }: SamplingRule,
) -> SamplingRule {
    let [best_logit, temperature, min_exponent, top_p] =
        [best_logit, temperature, min_exponent, top_p].map(|value| f32::from_bits(opaque(value.to_bits())));
    SamplingRule { best_logit, temperature, min_exponent, top_p }
}

/// Returns `condition` unchanged, but hidden from the optimiser. Use it for a branch that only some threads
/// reach. Otherwise the compiler would propagate what it learns in that branch into later code, and could
/// then no longer prove that the later branches are uniform across threads.
#[inline(always)]
fn opaque_condition(condition: bool) -> bool {
    opaque(condition.into()) != 0
}

/// Converts the bits of a logit to `f32`.
#[inline(always)]
fn widen_logit<K: Scalar>(params: &SamplingParams, bits: K) -> f32 {
    logit_from_bits(bits.widen() as u32, K::BYTES, params.is_bf16 != 0)
}
