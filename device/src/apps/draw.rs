//! Draws a token from the sorted candidates that a selection has written. One block serves a row, and each thread a run of neighbouring candidates:
//!
//! 1. The candidates end at the first that is impossible, or too light for min-p.
//! 2. A prefix sum of their weights tells where top-p ends them.
//! 3. One unit of the survivors' weights is drawn. The thread that has it writes the token.

use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::warp::{self, ALL};
use crate::arch::{Scalar, block};
use crate::primitives::segment::read;
use crate::primitives::strided;
use cluster_topk_abi::logits::widened;
use cluster_topk_abi::params::{DrawParams, DrawRule, RowParameter};

const THREADS: u32 = DrawParams::THREADS;
/// The bits of the token −1.
const NO_TOKEN: u32 = u32::MAX;

/// Draws the token of a row by each block.
///
/// # Safety
///
/// Launched with a block of [`DrawParams::THREADS`] threads for each row, and [`DrawParams::SHARED_BYTES`] of dynamic shared memory; `params` describes
/// live device memory.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &DrawParams) {
    let (row, pitch) = (u64::from(thread::block_index()), u64::from(params.pitch));
    let logits = Global::<K>::new(params.logits + row * pitch * u64::from(K::BYTES), pitch);
    // SAFETY: survivors are not written if their address is 0, and each place by one thread.
    let of_row = |address: u64| unsafe { Global::<u32>::new(address + row * pitch * 4, pitch) };
    let (candidates, survivors, probabilities) =
        (of_row(params.candidates), of_row(params.survivors), of_row(params.probabilities));
    // SAFETY: one thread writes it: the one with the drawn unit, or the first if there is none.
    let token = unsafe { Global::<u32>::new(params.tokens + row * 4, 1) };

    let logit = |rank: u32| widened(logits.load(rank.into()).widen() as u32, K::BYTES, params.is_bf16 != 0);
    let float = |parameter| f32::from_bits(bits::<u32>(parameter, row) as u32);
    let integer = |parameter| bits::<u64>(parameter, row);
    let k = (read(&params.k, row).max(0) as u64).min(pitch) as u32;
    let rule = DrawRule {
        best: if k > 0 { logit(0) } else { 0.0 },
        temperature: float(&params.temperature),
        min_p: float(&params.min_p),
        top_p: float(&params.top_p),
    };
    let each = k.div_ceil(THREADS);
    let first = (thread::index() * each).min(k);
    let end = (first + each).min(k);

    let (mut admitted, mut units) = (first, 0);
    while admitted < end && rule.admits(admitted, logit(admitted)) {
        units += rule.units(logit(admitted));
        admitted += 1;
    }
    // SAFETY: the whole block is here, as it is below, and each sum has its own number.
    if unsafe { prefix_sum(0, u64::from(admitted < end)) }.0 > 0 {
        (admitted, units) = (first, 0);
    }
    let (before, total) = prefix_sum(1, units);

    let (limit, mut surviving, mut units) = (rule.nucleus(total), first, 0);
    while surviving < admitted && before + units < limit {
        units += rule.units(logit(surviving));
        surviving += 1;
    }
    let (_, total) = prefix_sum(2, units);

    // For the threads behind the drawn unit this wraps around, to more than any candidate has.
    let mut ahead =
        DrawRule::drawn(total, integer(&params.seed), integer(&params.position)).wrapping_sub(before);
    for rank in first..surviving {
        let (logit, at) = (logit(rank), u64::from(rank));
        if ahead < rule.units(logit) {
            token.store(0, candidates.load(at));
        }
        ahead = ahead.wrapping_sub(rule.units(logit));
        if params.survivors != 0 {
            survivors.store(at, candidates.load(at));
            probabilities.store(at, rule.probability(logit, total).to_bits());
        }
    }
    if total == 0 && thread::index() == 0 {
        token.store(0, NO_TOKEN);
    }
    if params.survivors != 0 {
        let clear = |rank: u32| {
            survivors.store(rank.into(), NO_TOKEN);
            probabilities.store(rank.into(), 0);
        };
        (surviving..end).for_each(clear);
        strided(k + thread::index(), params.pitch, THREADS).for_each(clear);
    }
}

/// The bits of a row's parameter, which is a `T`.
///
/// # Safety
///
/// `parameter` describes live device memory, with such a row.
#[inline(always)]
unsafe fn bits<T: Scalar>(parameter: &RowParameter, row: u64) -> u64 {
    if parameter.address == 0 {
        return parameter.bits;
    }
    Global::<T>::new(parameter.address + row * parameter.step, 1).load(0).widen()
}

/// The sum of the values of the threads below this one, and that of all. One block barrier.
///
/// # Safety
///
/// The whole block calls it together, with a `number` below 3 that it has not had before: that part of the shared memory is used.
#[inline(always)]
unsafe fn prefix_sum(number: u32, value: u64) -> (u64, u64) {
    const WARPS: u32 = THREADS / WARP;
    // SAFETY: the launch provides the memory.
    let of_warps = unsafe { Shared::<u64>::carve(8 * WARPS * number, WARPS) };
    let mut inclusive = value;
    for step in 0..WARP.ilog2() {
        // SAFETY: the whole block is here, so the whole warp is.
        let below = unsafe { warp::shuffle_up(ALL, inclusive, 1 << step) };
        inclusive += if thread::lane() >= 1 << step { below } else { 0 };
    }
    if thread::lane() == WARP - 1 {
        of_warps.store(thread::warp_index(), inclusive);
    }
    block::sync();
    let (mut before, mut total) = (inclusive - value, 0);
    for other in 0..WARPS {
        let sum = of_warps.load(other);
        before += if other < thread::warp_index() { sum } else { 0 };
        total += sum;
    }
    (before, total)
}
