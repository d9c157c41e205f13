//! Draws a token for each row, behind a selection of its candidates or of the best one alone. One block
//! serves a row. [`filter`] stops before the draw, and needs no selection.
//!
//! Every kernel is launched with a block of [`DrawParams::threads`] threads for each row, and
//! [`DrawParams::REDUCTION_BYTES`] of dynamic shared memory or more. Each thread reads the row's parameters
//! for itself, so nobody may write them meanwhile.

pub mod filter;
mod search;
pub mod sorted;
pub mod unsorted;
pub mod vocabulary;

use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::warp::{self, ALL};
use crate::arch::{Scalar, block, opaque};
use crate::primitives::segment::read;
use crate::primitives::warp_reduce;
use cluster_topk_abi::logits::widened;
use cluster_topk_abi::params::{DrawParams, DrawRule, RowParameter};
use core::array::from_fn;

/// The bits of the token −1.
const NO_TOKEN: u32 = u32::MAX;

/// This block's row.
struct Row<'p, K> {
    params: &'p DrawParams,
    number: u64,
    /// The logits of its candidates.
    logits: Global<K>,
    rule: DrawRule,
    /// How many candidates count.
    k: u32,
    random: u64,
}

impl<'p, K: Scalar> Row<'p, K> {
    /// # Safety
    ///
    /// `params` describes live device memory.
    #[inline(always)]
    unsafe fn of(params: &'p DrawParams) -> Self {
        let (number, pitch) = (u64::from(thread::block_index()), u64::from(params.pitch));
        let logits = Global::<K>::new(params.logits + number * pitch * u64::from(K::BYTES), pitch);
        let (seed, position, k) = (own(&params.seed), own(&params.position), read(&params.k, number));
        let best = if pitch > 0 { logit(params, logits.load(0)) } else { f32::NEG_INFINITY };
        let rule = rule_of(best, [&params.temperature, &params.min_p, &params.top_p]);
        Self {
            params,
            number,
            logits,
            rule,
            k: rule.candidates(k, params.max_k),
            random: DrawRule::random(seed, position),
        }
    }

    /// The row's part of a buffer with a word for each candidate. One thread writes each.
    #[inline(always)]
    fn words(&self, address: u64) -> Global<u32> {
        let pitch = u64::from(self.params.pitch);
        // SAFETY: the promise made with the row.
        unsafe { Global::new(address + self.number * pitch * 4, pitch) }
    }

    /// Writes the drawn token. One thread.
    #[inline(always)]
    fn write(&self, (token, log_probability): (u32, f32)) {
        // SAFETY: the promise made with the row.
        let of_row = |address: u64| unsafe { Global::<u32>::new(address + self.number * 4, 1) };
        of_row(self.params.tokens).store(0, token);
        if self.params.log_probabilities != 0 {
            of_row(self.params.log_probabilities).store(0, log_probability.to_bits());
        }
    }
}

/// The bits of a parameter of this block's row.
///
/// # Safety
///
/// It describes live device memory, and is of this size.
#[inline(always)]
unsafe fn own<T: Scalar>(of: &RowParameter) -> T {
    let address = of.address + u64::from(thread::block_index()) * of.step;
    if of.address == 0 { T::truncate(of.bits) } else { Global::new(address, 1).load(0) }
}

/// The rule of this block's row, by its temperature, min-p and top-p.
///
/// # Safety
///
/// They describe live device memory.
#[inline(always)]
unsafe fn rule_of(best: f32, floats: [&RowParameter; 3]) -> DrawRule {
    let [temperature, min_p, top_p] = floats.map(|of| f32::from_bits(own(of)));
    DrawRule { best, temperature, min_p, top_p }
}

/// The thread's index. The compiler does not compute what follows from it ahead of the passes over a row,
/// where that would take registers.
#[inline(always)]
fn own_index() -> u32 {
    opaque(thread::index())
}

#[inline(always)]
fn logit<K: Scalar>(params: &DrawParams, bits: K) -> f32 {
    widened(bits.widen() as u32, K::BYTES, params.is_bf16 != 0)
}

/// In each lane the values of the last thread of the warp with the lane's number, or `neutral` if there is no
/// such warp. One block barrier.
///
/// # Safety
///
/// The whole block of `threads` calls it together, with a `number` below 4 and at most three values. A
/// barrier has followed the last call with that number.
#[inline(always)]
unsafe fn of_warps<const N: usize>(threads: u32, number: u32, values: [u64; N], neutral: u64) -> [u64; N] {
    let (all, index) = (Shared::<u64>::carve(24 * WARP * number, 3 * WARP), own_index());
    let lane = index % WARP;
    if lane == WARP - 1 {
        (0..N).for_each(|nth| all.store(nth as u32 * WARP + index / WARP, values[nth]));
    }
    block::sync();
    from_fn(|nth| all.load_below(nth as u32 * WARP + lane, lane, threads / WARP, neutral))
}

/// For each of the values, the sum of those of the threads below this one, and that of all.
///
/// # Safety
///
/// As for [`of_warps`].
#[inline(always)]
unsafe fn prefix_sums<const N: usize>(threads: u32, number: u32, values: [u64; N]) -> [[u64; N]; 2] {
    let index = own_index();
    let inclusive = |mut sums: [u64; N]| {
        for step in 0..WARP.ilog2() {
            for sum in &mut sums {
                let below = warp::shuffle_up(ALL, *sum, 1 << step);
                *sum += if index % WARP >= 1 << step { below } else { 0 };
            }
        }
        sums
    };
    let within = inclusive(values);
    let of_warp = of_warps(threads, number, within, 0);
    let through = inclusive(of_warp);
    let (mut before, mut all) = ([0; N], [0; N]);
    for nth in 0..N {
        before[nth] =
            warp::shuffle(ALL, through[nth] - of_warp[nth], index / WARP) + within[nth] - values[nth];
        all[nth] = warp::shuffle(ALL, through[nth], WARP - 1);
    }
    [before, all]
}

/// The least of all threads' values.
///
/// # Safety
///
/// As for [`of_warps`].
#[inline(always)]
unsafe fn least(threads: u32, number: u32, value: u64) -> u64 {
    warp_reduce(of_warps(threads, number, [warp_reduce(value, u64::min)], u64::MAX)[0], u64::min)
}
