//! Draws a token for each row: [`sorted`] behind a selection of its candidates, with a block of
//! [`DrawParams::threads`] threads, and [`unsorted`] from the whole row. [`filter`] stops before the draw,
//! and [`log_softmax`] follows one. The latter three may share a row among the blocks of a cluster. [`short`]
//! does their work for rows that fit the registers of a few threads.
//!
//! Every other kernel has [`DrawParams::REDUCTION_BYTES`] of dynamic shared memory or more. Several threads
//! or blocks read a row's parameters, each for itself, so nobody may write them meanwhile.
//!
//! # Words
//!
//! | word | meaning |
//! | --- | --- |
//! | weight | a token's probability, relative to that of the best token |
//! | units, mass | a weight [as an integer](DrawRule::units); a sum of such integers |
//! | admitted, refused | left by min-p; removed by it |
//! | nucleus | the units [up to which](DrawRule::nucleus) top-p keeps tokens |
//! | place | [a number](DrawRule::place) that orders tokens by falling logit, and then by index |
//! | limit | the tokens and the units that may come before the token which a search looks for. That token *holds* the limit |
//! | group | the blocks that share a row |
//! | team, item | the threads that share a short row; one of a thread's logits |
//! | tile, marks | the eight logits that a thread loads at once; a bit for each of them |
//! | interval, span | a range of logits; a range of places |
//! | tail | the last bucket of a histogram, which has all logits that are too low for the others |
//! | accountant | the thread of a block that computes what only one need compute |
//! | slot | the scratch memory of one reduction |
//! | entry, ceiling, floor, bar, contender | those of the [race](cluster_topk_abi::sampling::ScoreBounds) |
//! | favourite | of a thread's tokens the one with the highest ceiling |
//! | leader, check | the first of a race; [a pass](cluster_topk_abi::sampling::Check) that tells whether it survives |
//! | reserve | a logit above the leader's that the same pass checks, for the next race |
//!
//! # Shared memory
//!
//! A kernel makes the handles of its regions once, at its top, and passes them on. A function that takes one
//! by `&mut` may write it, and one that takes it by `&` only reads. A reduction consumes its slot.

mod check;
mod exponents;
pub mod filter;
mod group;
mod interval;
pub mod log_softmax;
mod parameters;
mod race;
mod search;
pub mod short;
mod slots;
pub mod sorted;
mod steps;
mod tile;
pub mod unsorted;
mod vocabulary;
mod walk;

use crate::arch::global::Global;
use crate::arch::{Scalar, opaque};
use cluster_topk_abi::logits::widened;
use cluster_topk_abi::params::{DrawParams, HandedOver, RowParameter};
use cluster_topk_abi::sampling::{DrawRule, Race};
use race::Leader;

/// The bits of the token −1.
const NO_TOKEN: u32 = u32::MAX;

/// The threads of a block that reads a whole row.
const THREADS: u32 = DrawParams::THREADS;

/// Writes what a row has drawn: the id of its `leader`, and its `log_probability` among the survivors if that is
/// wanted. `best` is the largest logit that the mask allows. One thread.
///
/// # Safety
///
/// `params` describes live device memory, and has that row.
#[inline(always)]
unsafe fn write(
    params: &DrawParams,
    row: u32,
    (leader, best): (Leader, f32),
    log_probability: impl FnOnce() -> f32,
) {
    let of_row = |address: u64| Global::<u32>::new(address + u64::from(row) * 4, 1);
    let id = leader.id();
    of_row(params.tokens).store(0, if id == NO_TOKEN { id } else { id.wrapping_add(params.first_id) });
    if params.log_probabilities != 0 {
        let number = match params.hands_over {
            HandedOver::BestLogit => best,
            HandedOver::Nothing if id != NO_TOKEN => log_probability(),
            // A row without a token has the logit −∞.
            _ => leader.logit,
        };
        of_row(params.log_probabilities).store(0, number.to_bits());
    }
}

/// Whether a draw writes its token's log-probability among the survivors, for which it must add them up.
#[inline(always)]
fn needs_survivors(params: &DrawParams) -> bool {
    (params.log_probabilities != 0) & (params.hands_over == HandedOver::Nothing)
}

/// The bits of a parameter of a row.
///
/// # Safety
///
/// It describes live device memory, is of this size, and has that row.
#[inline(always)]
unsafe fn of_row<T: Scalar>(of: &RowParameter, row: u32) -> T {
    let address = of.address + u64::from(row) * of.step;
    if of.address == 0 { T::truncate(of.bits) } else { Global::new(address, 1).load(0) }
}

/// The race of a row.
///
/// # Safety
///
/// `params` describes live device memory, and has that row.
#[inline(always)]
unsafe fn race_of(params: &DrawParams, row: u32) -> Race {
    let race =
        Race::new(of_row(&params.seed, row), of_row(&params.position, row), row, params.seed.step == 0);
    Race { first_id: params.first_id, ..race }
}

/// The rule of a row, but for its best logit. The `floats` are temperature, min-p and top-p.
///
/// # Safety
///
/// They describe live device memory, and have that row.
#[inline(always)]
unsafe fn rule_of(floats: [&RowParameter; 3], row: u32) -> DrawRule {
    DrawRule::new(floats_of(floats, row))
}

/// # Safety
///
/// That of [`rule_of`].
#[inline(always)]
unsafe fn floats_of(floats: [&RowParameter; 3], row: u32) -> [f32; 3] {
    floats.map(|of| f32::from_bits(of_row(of, row)))
}

/// The same rule. The compiler does not compute what follows from it ahead of a loop, where that would take
/// registers.
#[inline(always)]
fn anew(DrawRule { best, temperature, least_exponent, top_p }: DrawRule) -> DrawRule {
    let [best, temperature, least_exponent, top_p] =
        [best, temperature, least_exponent, top_p].map(|number| f32::from_bits(opaque(number.to_bits())));
    DrawRule { best, temperature, least_exponent, top_p }
}

/// The same condition, for a branch that only some threads reach. The compiler would otherwise carry what it
/// learns there into code behind it, and no longer see that all threads take the same way.
#[inline(always)]
fn apart(condition: bool) -> bool {
    opaque(condition.into()) != 0
}

#[inline(always)]
fn logit<K: Scalar>(params: &DrawParams, bits: K) -> f32 {
    widened(bits.widen() as u32, K::BYTES, params.is_bf16 != 0)
}
