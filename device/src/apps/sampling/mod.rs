//! The sampling kernels. The code calls sampling a token a *draw*.
//!
//! | kernel | what it does |
//! | --- | --- |
//! | [`sorted`] | samples from the candidates that a selection has sorted, with a block of [`SamplingParams::threads`] threads |
//! | [`unsorted`] | samples from the whole row |
//! | [`filter`] | applies the filters without sampling |
//! | [`log_softmax`] | computes log-probabilities after a selection or a draw |
//! | [`short_rows`] | does the work of the previous three for rows that fit in the registers of a few threads |
//!
//! In `unsorted`, `filter` and `log_softmax`, the blocks of a cluster may share a row.
//!
//! All kernels except `short_rows` have at least [`SamplingParams::REDUCTION_BYTES`] of dynamic shared memory. Several
//! threads or blocks read a row's parameters independently, so the parameters must not change while a kernel
//! runs.
//!
//! # Terms
//!
//! Sampling uses the Gumbel-max method, in the form of an exponential *race* between the tokens.
//!
//! | term | meaning |
//! | --- | --- |
//! | weight | a token's probability, relative to that of the most likely token |
//! | units, mass | a weight [as an integer](SamplingRule::units); a sum of such integers |
//! | admitted, refused | kept by min-p; removed by min-p |
//! | nucleus | the [total mass](SamplingRule::nucleus) up to which top-p keeps tokens |
//! | place | [a sort key](SamplingRule::place) that orders tokens by descending logit, and then by index |
//! | limit | how many tokens and how much mass may precede the token that a search looks for. That token *holds* the limit |
//! | group | the blocks that share a row |
//! | team, item | the threads that share a short row; one of a thread's logits |
//! | tile, marks | the eight logits that a thread loads at once; one bit for each of them |
//! | interval, span | a range of logits; a range of places |
//! | tail | the last bucket of a histogram, which takes all logits that are too low for the other buckets |
//! | accountant | the thread that does the computations which a block needs only once |
//! | slot | the scratch memory of one reduction |
//! | entry, ceiling, floor, bar, contender | terms of the [race](cluster_topk_abi::sampling::ScoreBounds), defined in its module |
//! | favourite | the token with the highest ceiling among a thread's tokens |
//! | leader | the token that wins a race, before it is known to pass the filters |
//! | check | [a pass](cluster_topk_abi::sampling::Check) that determines whether the leader passes the filters |
//! | reserve | a logit above the leader's, which the same pass checks in case another race is needed |
//!
//! # Shared memory
//!
//! A kernel creates the handles to its regions once, at its start, and passes them down. A function that
//! takes a handle by `&mut` may write the region, and one that takes it by `&` only reads it. A reduction
//! consumes its slot.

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

/// The bits of the token −1.
const NO_TOKEN: u32 = u32::MAX;

/// The threads of a block that reads a whole row.
const THREADS: u32 = SamplingParams::MAX_THREADS;

/// Writes what a row has drawn: the id of its `leader`, and its `log_probability` among the survivors if that is
/// wanted. `best` is the largest logit that the mask allows. One thread.
///
/// # Safety
///
/// `params` describes live device memory, and has that row.
#[inline(always)]
unsafe fn write_sampled_token(
    params: &SamplingParams,
    row: u32,
    (leader, best): (BestContender, f32),
    log_probability: impl FnOnce() -> f32,
) {
    let of_row = |address: u64| Global::<u32>::new(address + u64::from(row) * 4, 1);
    let id = leader.id();
    of_row(params.tokens).store(0, if id == NO_TOKEN { id } else { id.wrapping_add(params.first_id) });
    if params.log_probabilities != 0 {
        let number = match params.passed_logit {
            PassedLogit::Best => best,
            PassedLogit::None if id != NO_TOKEN => log_probability(),
            // A row without a token has the logit −∞.
            _ => leader.logit,
        };
        of_row(params.log_probabilities).store(0, number.to_bits());
    }
}

/// Whether a draw writes its token's log-probability among the survivors, for which it must add them up.
#[inline(always)]
fn needs_survivor_weight(params: &SamplingParams) -> bool {
    (params.log_probabilities != 0) & (params.passed_logit == PassedLogit::None)
}

/// The bits of a parameter of a row.
///
/// # Safety
///
/// It describes live device memory, is of this size, and has that row.
#[inline(always)]
unsafe fn load_row_parameter<T: Scalar>(of: &RowParameter, row: u32) -> T {
    let address = of.address + u64::from(row) * of.stride_bytes;
    if of.address == 0 { T::truncate(of.immediate_bits) } else { Global::new(address, 1).load(0) }
}

/// The race of a row.
///
/// # Safety
///
/// `params` describes live device memory, and has that row.
#[inline(always)]
unsafe fn race_for_row(params: &SamplingParams, row: u32) -> ExponentialRace {
    let race = ExponentialRace::new(
        load_row_parameter(&params.seed, row),
        load_row_parameter(&params.position, row),
        row,
        params.seed.stride_bytes == 0,
    );
    ExponentialRace { first_id: params.first_id, ..race }
}

/// The rule of a row, but for its best logit. The `floats` are temperature, min-p and top-p.
///
/// # Safety
///
/// They describe live device memory, and have that row.
#[inline(always)]
unsafe fn rule_for_row(floats: [&RowParameter; 3], row: u32) -> SamplingRule {
    SamplingRule::new(load_float_parameters(floats, row))
}

/// # Safety
///
/// That of [`rule_for_row`].
#[inline(always)]
unsafe fn load_float_parameters(floats: [&RowParameter; 3], row: u32) -> [f32; 3] {
    floats.map(|of| f32::from_bits(load_row_parameter(of, row)))
}

/// The same rule. The compiler does not compute what follows from it ahead of a loop, where that would take
/// registers.
#[inline(always)]
fn rematerialize_rule(
    SamplingRule { best_logit, temperature, min_exponent, top_p }: SamplingRule,
) -> SamplingRule {
    let [best_logit, temperature, min_exponent, top_p] =
        [best_logit, temperature, min_exponent, top_p].map(|number| f32::from_bits(opaque(number.to_bits())));
    SamplingRule { best_logit, temperature, min_exponent, top_p }
}

/// The same condition, for a branch that only some threads reach. The compiler would otherwise carry what it
/// learns there into code behind it, and no longer see that all threads take the same way.
#[inline(always)]
fn opaque_condition(condition: bool) -> bool {
    opaque(condition.into()) != 0
}

#[inline(always)]
fn widen_logit<K: Scalar>(params: &SamplingParams, bits: K) -> f32 {
    logit_from_bits(bits.widen() as u32, K::BYTES, params.is_bf16 != 0)
}
