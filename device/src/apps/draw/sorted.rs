//! Draws from the sorted candidates that a selection has written. Each thread has a run of neighbouring
//! candidates:
//!
//! 1. The candidates end at the first that is impossible, or too light for min-p.
//! 2. A prefix sum of their weights tells where top-p ends them.
//! 3. One unit of the survivors' weights is drawn. The thread that has it writes the token.

use super::{NO_TOKEN, logit, of_warps, own, prefix_sums, rule_of, write};
use crate::arch::global::Global;
use crate::arch::warp::{self, ALL};
use crate::arch::{Scalar, thread};
use crate::primitives::segment::read;
use crate::primitives::strided;
use cluster_topk_abi::params::{DrawParams, DrawRule, Mass};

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
}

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
    let with = |units: Mass, rank: u32| units.and(Mass::of(rule.units(logit(rank))));

    let (mut admitted, mut units) = (first, Mass::default());
    while admitted < end && rule.admits(admitted, logit(admitted)) {
        units = with(units, admitted);
        admitted += 1;
    }
    let refused = warp::reduce_min(ALL, if admitted < end { admitted } else { k });
    if warp::reduce_min(ALL, of_warps(params.threads, 0, [refused.into()], k.into())[0] as u32) < first {
        (admitted, units) = (first, Mass::default());
    }
    let [before, total] = prefix_sums(params.threads, 1, units.0).map(Mass);

    // Only one thread has the end of the nucleus within its run.
    let (limit, mut surviving) = (rule.nucleus(total), admitted);
    if before.and(units).exceeds(limit) {
        (surviving, units) = (first, Mass::default());
        while surviving < admitted && !before.and(units).exceeds(limit) {
            units = with(units, surviving);
            surviving += 1;
        }
    }
    let total = Mass(prefix_sums(params.threads, 2, units.0)[1]);

    let drawn = total.share(random);
    if before.and(units).exceeds(drawn) && !before.exceeds(drawn) {
        let (mut rank, mut through) = (first, before);
        while rank + 1 < surviving {
            through = with(through, rank);
            if through.exceeds(drawn) {
                break;
            }
            rank += 1;
        }
        write(params, (candidates.load(rank.into()), rule.log_probability(logit(rank), total)));
    }
    if !total.exceeds(Mass::default()) && thread::index() == 0 {
        write(params, (NO_TOKEN, f32::NEG_INFINITY));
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
