//! Samples from the sorted candidates that a selection has written. Each thread takes a run of adjacent
//! candidates.
//!
//! 1. The list is cut at the first candidate that has no probability, or that min-p removes.
//! 2. A prefix sum of the weights finds the top-p cutoff. If top-p refers to the whole vocabulary, an earlier
//!    pass over the row supplies the total weight.
//! 3. Each remaining token computes its entry in the race. The first thread that holds the smallest entry
//!    writes the token.

use super::race::Leader;
use super::slots::BlockSlot;
use super::vocabulary::Logits;
use super::{NO_TOKEN, logit, needs_survivors, race_of, rule_of, write};
use crate::arch::global::Global;
use crate::arch::{Scalar, thread};
use crate::primitives::segment::read;
use crate::primitives::strided;
use cluster_topk_abi::params::DrawParams;
use cluster_topk_abi::sampling::{DrawRule, Mass, Race};

/// This block's row.
struct Row<'p, K> {
    params: &'p DrawParams,
    number: u64,
    /// The logits of its candidates.
    logits: Global<K>,
    rule: DrawRule,
    /// How many candidates count.
    k: u32,
    race: Race,
}

impl<'p, K: Scalar> Row<'p, K> {
    /// # Safety
    ///
    /// `params` describes live device memory.
    #[inline(always)]
    unsafe fn of(params: &'p DrawParams) -> Self {
        let (number, pitch) = (u64::from(thread::block_index()), u64::from(params.pitch));
        let logits = Global::<K>::new(params.logits + number * pitch * u64::from(K::BYTES), pitch);
        let (race, k) = (race_of(params, thread::block_index()), read(&params.k, number));
        let best = if pitch > 0 { logit(params, logits.load(0)) } else { f32::NEG_INFINITY };
        let floats = [&params.temperature, &params.min_p, &params.top_p];
        let rule = DrawRule { best, ..rule_of(floats, thread::block_index()) };
        Self { params, number, logits, rule, k: rule.candidates(k, params.max_k), race }
    }

    /// The low half of the id of a column, or the column if there are no ids.
    #[inline(always)]
    fn id_of(&self, column: u32) -> u32 {
        let DrawParams { ids, id_pitch, vocabulary, .. } = self.params;
        if *ids == 0 {
            return column;
        }
        // SAFETY: the promise made with the row.
        let ids = unsafe { Global::<u64>::new(ids + self.number * id_pitch * 8, vocabulary.length) };
        // If the logits have changed under the selection, it may have written any column.
        ids.load_once_below(column.into(), column, vocabulary.length as u32, NO_TOKEN.into()) as u32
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
    let Row { rule, k, race, .. } = row;
    let [for_vocabulary, for_admitted, for_survivors, for_winner, for_writer, ..] = BlockSlot::all();
    let vocabulary = (params.is_top_p_of_vocabulary != 0 && rule.top_p < 1.0 && k > 1)
        .then(|| Logits::<K>::of(&params.vocabulary, params.is_bf16).units(rule, for_vocabulary));
    let [candidates, survivors, probabilities] =
        [params.candidates, params.survivors, params.probabilities].map(|address| row.words(address));
    let logit = |rank: u32| super::logit(params, row.logits.load(rank.into()));
    // The race and `write` add the first id themselves.
    let token = |rank: u32| row.id_of(candidates.load(rank.into()));
    let each = k.div_ceil(params.threads.max(1));
    let first = (thread::index() * each).min(k);
    let end = (first + each).min(k);
    let with = |units: Mass, rank: u32| units.and(Mass::of(rule.units(logit(rank))));

    let (mut surviving, mut units) = (first, Mass::default());
    while surviving < end && rule.admits(logit(surviving)) {
        units = with(units, surviving);
        surviving += 1;
    }
    if rule.top_p < 1.0 {
        let [before, total] = for_admitted.prefix_sums(params.threads, units.0).map(Mass);
        // At most one thread has the end of the nucleus within its run.
        let (limit, admitted) = (rule.nucleus(vocabulary.unwrap_or(total)), surviving);
        if before.and(units).exceeds(limit) {
            (surviving, units) = (first, Mass::default());
            while surviving < admitted && !before.and(units).exceeds(limit) {
                units = with(units, surviving);
                surviving += 1;
            }
        }
    }
    let mut total = Mass::default();
    if params.survivors != 0 || needs_survivors(params) {
        total = Mass(for_survivors.prefix_sums(params.threads, units.0)[1]);
    }

    let mut own = Leader::NONE;
    // Of equal entries the earlier stays in the lead, so the rank can stand in for the column.
    (first..surviving).for_each(|rank| own.meet((rule, race), logit(rank), [rank, token(rank)]));
    let winner = for_winner.least_wide(params.threads, own.entry);
    let mut writes = own.entry == winner;
    // Columns with the same id can have the same entry, and without a survivor all threads have.
    if (params.ids != 0) | (winner == Race::NO_ENTRY) {
        let claim = if writes { thread::index() } else { u32::MAX };
        writes = for_writer.least(params.threads, claim) == thread::index();
    }
    if writes {
        write(params, thread::block_index(), (own, rule.best), || rule.log_probability(own.logit, total));
    }
    if params.survivors != 0 {
        for rank in first..surviving {
            survivors.store(rank.into(), race.id(token(rank)));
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
