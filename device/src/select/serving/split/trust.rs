//! Whether the sample of a split row is as certain as its size says.
//!
//! It consists of [runs](super::super::runs). If adjacent keys resemble each other, as in a sorted row or in
//! the lists of a vector index, a run is worth one key, and its bound may well leave fewer than `k`. The
//! sampled keys within the bound then crowd into a few runs. A sample of single keys has no such fault.

use super::super::lanes::in_each_lane;
use super::super::runs::RUN;
use super::lane;
use crate::arch::float::multiply_add;
use crate::arch::{block, warp};
use crate::primitives::region::Region;

/// The lanes that load one run in each round.
pub(in super::super) const LANES_OF_RUN: u32 = RUN / 4;

/// A word has the columns within the bound above so many bits, and their pairs below.
const BITS_OF_PAIRS: u32 = 18;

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
pub(in super::super) unsafe fn is_in_doubt(passing: u32, runs: f32, sum: &mut Region<u32>) -> bool {
    // A byte for each run of the warp.
    let shift = lane() / LANES_OF_RUN * 8;
    let of_run = warp::reduce_add(warp::ALL, passing << shift) >> shift & 0xff;
    if passing != 0 {
        sum.get_mut().add(in_each_lane(0), passing * (of_run + ((1 << BITS_OF_PAIRS) - 1)));
    }
    block::sync();
    let both = sum.get().load(0);
    let [columns, pairs] = [both >> BITS_OF_PAIRS, both % (1 << BITS_OF_PAIRS)].map(|count| count as f32);
    (pairs - multiply_add(columns, 0.5, 6.0)) * runs > 1.5 * columns * columns
}
