//! Detects a split row whose key sample is less reliable than its size suggests.
//!
//! The sample consists of [runs](super::super::sample_runs) of adjacent keys. If adjacent keys are similar,
//! as in a sorted row or in the lists of a vector index, a whole run tells no more than a single key. The
//! bound may then let fewer than `k` keys pass. The symptom is that the sampled keys that pass the bound are
//! concentrated in a few runs. A sample of single keys does not have this problem.

use super::super::non_uniform::non_uniform_zero;
use super::super::sample_runs::KEYS_PER_RUN;
use super::lane;
use crate::arch::{block, warp};
use crate::primitives::region::SharedRegion;

/// The number of adjacent lanes that load one run together, with four keys each.
pub(in super::super) const LANES_PER_RUN: u32 = KEYS_PER_RUN / 4;

/// The width of the lower of the two counts that [`is_sample_correlated`] packs into one word. The upper
/// count is the number of sampled values that pass the bound, and the lower count is the number of ordered
/// pairs of them that share a run.
const PAIR_COUNT_BITS: u32 = 18;

/// Returns whether the sampled keys that pass the bound share a run more often than chance explains.
///
/// A thread samples four keys per round, but keeps only a few values, its *columns*. Each column is the best
/// of several of the thread's keys. `passing` is the number of this thread's columns that pass the bound, and
/// `runs` is the number of runs that the whole block samples in its first round.
///
/// If the keys are independent and n columns pass, about n² / `runs` ordered pairs of them belong to the
/// lanes of the same run. The threshold adds a margin, so that only about one sample of independent keys in
/// 10,000 is rejected.
///
/// # Safety
///
/// All threads of the block must call this together. `sum` must have been cleared, followed by a barrier.
#[inline(always)]
pub(in super::super) unsafe fn is_sample_correlated(
    passing: u32,
    runs: u32,
    sum: &mut SharedRegion<u32>,
) -> bool {
    // Sum `passing` over the lanes of each run. A warp has four runs, and each uses its own byte of the sum.
    let shift = lane() / LANES_PER_RUN * 8;
    let passing_in_run = warp::reduce_add(warp::FULL_MASK, passing << shift) >> shift & 0xff;
    // One atomic adds `passing` to the count of columns, and `passing * (passing_in_run - 1)` to the count of
    // pairs. With a constant index of 0, the assembler would first sum over the lanes, so the index is
    // `non_uniform_zero()`.
    if passing != 0 {
        sum.get_mut().add(non_uniform_zero(), passing * (passing_in_run + ((1 << PAIR_COUNT_BITS) - 1)));
    }
    block::sync();
    let packed = sum.get().load(0);
    let (columns, pairs) = (packed >> PAIR_COUNT_BITS, packed % (1 << PAIR_COUNT_BITS));
    // This is `pairs > 1.5 n² / runs + n / 2 + 6`, where n is `columns`.
    2 * runs * pairs > (3 * columns + runs) * columns + 12 * runs
}
