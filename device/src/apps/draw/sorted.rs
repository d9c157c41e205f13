//! Draws from the sorted candidates that a selection has written. Each thread has a run of neighbouring candidates:
//!
//! 1. The candidates end at the first that is impossible, or too light for min-p.
//! 2. A prefix sum of their weights tells where top-p ends them.
//! 3. One unit of the survivors' weights is drawn. The thread that has it writes the token.

use super::{NO_TOKEN, Row, of_warps, prefix_sum};
use crate::arch::warp::{self, ALL};
use crate::arch::{Scalar, thread};
use crate::primitives::strided;
use cluster_topk_abi::params::{DrawParams, DrawRule};

/// # Safety
///
/// Launched as [the module](super) says; `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &DrawParams) {
    let row = Row::<K>::of(params);
    let Row { rule, k, random, .. } = row;
    let [candidates, survivors, probabilities] =
        [params.candidates, params.survivors, params.probabilities].map(|address| row.words(address));
    let logit = |rank: u32| super::logit(params, row.logits.load(rank.into()));
    let each = k.div_ceil(params.threads.max(1));
    let first = (thread::index() * each).min(k);
    let end = (first + each).min(k);

    let (mut admitted, mut units) = (first, 0);
    while admitted < end && rule.admits(admitted, logit(admitted)) {
        units += rule.units(logit(admitted));
        admitted += 1;
    }
    let refused = warp::reduce_min(ALL, if admitted < end { admitted } else { k });
    if warp::reduce_min(ALL, of_warps(params, 0, refused.into(), k.into()) as u32) < first {
        (admitted, units) = (first, 0);
    }
    let (before, total) = prefix_sum(params, 1, units);

    // Only one thread has the end of the nucleus within its run.
    let (limit, mut surviving) = (rule.nucleus(total), admitted);
    if before + units >= limit {
        (surviving, units) = (first, 0);
        while surviving < admitted && before + units < limit {
            units += rule.units(logit(surviving));
            surviving += 1;
        }
    }
    let (_, total) = prefix_sum(params, 2, units);

    // For the threads behind the drawn unit this wraps around, to more than any has.
    let mut ahead = DrawRule::drawn(total, random).wrapping_sub(before);
    if ahead < units {
        let mut rank = first;
        while rank + 1 < surviving && ahead >= rule.units(logit(rank)) {
            ahead -= rule.units(logit(rank));
            rank += 1;
        }
        row.write((candidates.load(rank.into()), rule.log_probability(logit(rank), total)));
    }
    if total == 0 && thread::index() == 0 {
        row.write((NO_TOKEN, f32::NEG_INFINITY));
    }
    if params.survivors != 0 {
        for rank in first..surviving {
            survivors.store(rank.into(), candidates.load(rank.into()));
            probabilities.store(rank.into(), rule.probability(logit(rank), total).to_bits());
        }
        let clear = |rank: u32| {
            survivors.store(rank.into(), NO_TOKEN);
            probabilities.store(rank.into(), 0);
        };
        (surviving..end).for_each(clear);
        strided(k + thread::index(), params.pitch, params.threads).for_each(clear);
    }
}
