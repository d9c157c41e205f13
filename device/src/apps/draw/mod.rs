//! Draws a token for each row: [`sorted`] behind a selection of its candidates, with a block of
//! [`DrawParams::threads`] threads, and [`unsorted`] from the whole row. [`filter`] stops before the draw.
//! The latter two may share a row among the blocks of a cluster.
//!
//! Every kernel has [`DrawParams::REDUCTION_BYTES`] of dynamic shared memory or more. Each thread reads the
//! row's parameters for itself, so nobody may write them meanwhile.

pub mod filter;
mod group;
mod search;
pub mod sorted;
mod tile;
pub mod unsorted;
pub mod vocabulary;

use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::warp::{self, ALL};
use crate::arch::{Scalar, block, opaque};
use cluster_topk_abi::logits::widened;
use cluster_topk_abi::params::{DrawParams, DrawRule, RowParameter};
use core::array::from_fn;

/// The bits of the token −1.
const NO_TOKEN: u32 = u32::MAX;

/// The threads of a block that reads a whole row.
const THREADS: u32 = DrawParams::THREADS;

/// Writes the token that this block's row has drawn. One thread.
///
/// # Safety
///
/// `params` describes live device memory.
#[inline(always)]
unsafe fn write(params: &DrawParams, (token, log_probability): (u32, f32)) {
    let of_row = |address: u64| Global::<u32>::new(address + u64::from(group::row()) * 4, 1);
    of_row(params.tokens).store(0, token);
    if params.log_probabilities != 0 {
        of_row(params.log_probabilities).store(0, log_probability.to_bits());
    }
}

/// The bits of a parameter of this block's row.
///
/// # Safety
///
/// It describes live device memory, and is of this size.
#[inline(always)]
unsafe fn own<T: Scalar>(of: &RowParameter) -> T {
    let address = of.address + u64::from(group::row()) * of.step;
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

/// An array in shared memory. The compiler does not compute its addresses ahead of a loop, where each would
/// take a register.
///
/// # Safety
///
/// That of [`Shared::carve`].
#[inline(always)]
unsafe fn carve<T: Scalar>(offset: u32, len: u32) -> Shared<T> {
    Shared::carve(opaque(offset), len)
}

/// The same rule. The compiler does not compute what follows from it ahead of a loop, where that would take
/// registers.
#[inline(always)]
fn anew(DrawRule { best, temperature, min_p, top_p }: DrawRule) -> DrawRule {
    let [best, temperature, min_p, top_p] =
        [best, temperature, min_p, top_p].map(|number| f32::from_bits(opaque(number.to_bits())));
    DrawRule { best, temperature, min_p, top_p }
}

/// The same condition, for a branch that only some threads reach. The compiler would otherwise carry what it
/// learns there into code behind it, and no longer see that all threads take the same way.
#[inline(always)]
fn apart(condition: bool) -> bool {
    opaque(condition.into()) != 0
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
    let (all, index) = (carve::<u64>(24 * WARP * number, 3 * WARP), own_index());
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
