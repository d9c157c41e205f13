//! Draws from the sorted candidates that a selection has written. Each thread has a run of neighbouring
//! candidates:
//!
//! 1. The candidates end at the first that is impossible, or too light for min-p.
//! 2. A prefix sum of their weights tells where top-p ends them. If it is a share of the vocabulary, a pass
//!    over the row has added that up.
//! 3. One unit of the survivors' weights is drawn. The thread that has it writes the token.

use super::slots::BlockSlot;
use super::vocabulary::Logits;
use super::{NO_TOKEN, logit, own, random_of, write};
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
        let (random, k) = (random_of(params, thread::block_index()), read(&params.k, number));
        let best = if pitch > 0 { logit(params, logits.load(0)) } else { f32::NEG_INFINITY };
        let floats = [&params.temperature, &params.min_p, &params.top_p];
        let [temperature, min_p, top_p] = floats.map(|of| f32::from_bits(own(of)));
        let rule = DrawRule { best, temperature, min_p, top_p };
        Self { params, number, logits, rule, k: rule.candidates(k, params.max_k), random }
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
    let [for_vocabulary, for_refused, for_admitted, for_survivors] = BlockSlot::all();
    let vocabulary = (params.is_top_p_of_vocabulary != 0 && rule.top_p < 1.0 && k > 1)
        .then(|| Logits::<K>::of(&params.vocabulary, params.is_bf16).units(rule, for_vocabulary));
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
    if warp::reduce_min(ALL, for_refused.of_warps(params.threads, [refused.into()], k.into())[0] as u32)
        < first
    {
        (admitted, units) = (first, Mass::default());
    }
    let [before, total] = for_admitted.prefix_sums(params.threads, units.0).map(Mass);

    // At most one thread has the end of the nucleus within its run.
    let (limit, mut surviving) = (rule.nucleus(vocabulary.unwrap_or(total)), admitted);
    if before.and(units).exceeds(limit) {
        (surviving, units) = (first, Mass::default());
        while surviving < admitted && !before.and(units).exceeds(limit) {
            units = with(units, surviving);
            surviving += 1;
        }
    }
    let total = Mass(for_survivors.prefix_sums(params.threads, units.0)[1]);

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
