//! Whether the sample of a split row is as certain as its size says.
//!
//! It consists of [runs](super::super::runs). If adjacent keys resemble each other, as in a sorted row or in
//! the lists of a vector index, a run is worth one key, and its bound may well leave fewer than `k`. The
//! sampled keys within the bound then crowd into a few runs. A sample of single keys has no such fault.

use super::super::non_uniform::non_uniform_zero;
use super::super::sample_runs::KEYS_PER_RUN;
use super::lane;
use crate::arch::{block, warp};
use crate::primitives::region::SharedRegion;

/// The lanes that load one run in each round.
pub(in super::super) const LANES_PER_RUN: u32 = KEYS_PER_RUN / 4;

/// A word has the columns within the bound above so many bits, and their pairs below.
const PAIR_COUNT_BITS: u32 = 18;

/// Whether the columns within the bound, of which this thread has `passing`, lie together more often than
/// chance explains. The first round has so many `runs`.
///
/// Among n such columns of independent keys, about n² / runs ordered pairs share their lanes. The margin
/// above that leaves doubt about one sample in some 10,000.
///
/// # Safety
///
/// All threads of the block call it together. A barrier has followed the clearing of `sum`.
#[inline(always)]
pub(in super::super) unsafe fn is_sample_correlated(
    passing: u32,
    runs: u32,
    sum: &mut SharedRegion<u32>,
) -> bool {
    // A byte for each run of the warp.
    let shift = lane() / LANES_PER_RUN * 8;
    let of_run = warp::reduce_add(warp::FULL_MASK, passing << shift) >> shift & 0xff;
    if passing != 0 {
        sum.get_mut().add(non_uniform_zero(), passing * (of_run + ((1 << PAIR_COUNT_BITS) - 1)));
    }
    block::sync();
    let both = sum.get().load(0);
    let (columns, pairs) = (both >> PAIR_COUNT_BITS, both % (1 << PAIR_COUNT_BITS));
    2 * runs * pairs > (3 * columns + runs) * columns + 12 * runs
}
