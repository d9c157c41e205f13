//! Compares the candidates of a long row with the splitter. Each thread processes a *batch* of several
//! candidates without branching, so that their loads are in flight together.

use super::super::output::KEY_TO_RELOAD;
use super::super::row::key_to_item_value;
use super::LongRow;
use super::filter::{LongRowCandidate, LongRowFilter};
use super::pass_outcome::LongRowSplitter;
use crate::arch::thread::WARP_SIZE;
use crate::arch::warp;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::strided;
use crate::select::serving::keys::for_each_set_bit;
use crate::select::serving::memory::SharedCell;
use crate::select::serving::non_uniform::reserve_slots;
use crate::select::serving::{lane, thread_index};
use core::array::from_fn;
use core::hint::select_unpredictable;

/// The number of candidates that a thread processes at a time.
pub(super) const BATCH_SIZE: usize = 4;
/// The batch size for steps that also need the candidates' keys or 64-bit indices. Larger batches would spill
/// registers.
pub(super) const BATCH_SIZE_WITH_KEYS: usize = 2;

/// A candidate that has been compared with the splitter. An entry that only pads a batch is neither better
/// than the splitter nor in it.
#[derive(Clone, Copy)]
pub(super) struct ClassifiedCandidate {
    /// The candidate's offset in the block's array of candidates.
    slot: u32,
    pub(super) index: u32,
    /// The normalised key, or [`KEY_TO_RELOAD`] if [narrowing](super::narrow) has overwritten the stored key.
    pub(super) key: f32,
    pub(super) is_better: bool,
    pub(super) is_in_splitter: bool,
}

/// A block's candidates, together with the final splitter and the filter that defines its buckets.
#[derive(Clone, Copy)]
pub(super) struct LongRowSelection<'m> {
    pub(super) splitter: LongRowSplitter,
    pub(super) filter: &'m SharedCell<LongRowFilter>,
    pub(super) candidates: &'m SharedRegion<u64>,
}

/// Reserves a slot in the caller's destination array for each candidate in `batch` that is better than the
/// splitter, by advancing `slot_counter`. Returns one slot per candidate, which is meaningful only for a
/// better candidate. For each element of the batch, the lanes of a warp get consecutive slots.
///
/// # Safety
///
/// All lanes of the warp must call this together.
#[inline(always)]
pub(super) unsafe fn reserve_better_slots<const N: usize>(
    batch: [ClassifiedCandidate; N],
    slot_counter: &mut SharedRegion<u32>,
) -> [u32; N] {
    let mut warp_total = 0;
    let slots_in_warp = batch.map(|candidate| {
        let lanes = warp::ballot(warp::FULL_MASK, candidate.is_better);
        let slot = warp_total + (lanes & warp::lanes_below()).count_ones();
        warp_total += lanes.count_ones();
        slot
    });
    // The counter's index is written as `lane()`, which is 0 here. With a constant index, ptxas would add
    // code that sums over the lanes, although `warp_total` is already the sum.
    let warp_first_slot = if lane() == 0 { slot_counter.get_mut().fetch_add(lane(), warp_total) } else { 0 };
    let warp_first_slot = warp::shuffle(warp::FULL_MASK, warp_first_slot, 0);
    slots_in_warp.map(|slot| warp_first_slot + slot)
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Calls `visit` with each of this thread's batches. All lanes of a warp get the same number of batches.
    #[inline(always)]
    pub(super) fn for_each_batch<const N: usize>(
        &self,
        LongRowSelection { splitter, filter, candidates }: LongRowSelection<'_>,
        mut visit: impl FnMut([ClassifiedCandidate; N]),
    ) {
        let LongRowFilter { buckets, keys_were_replaced, .. } = filter.load();
        // The last warps take the first candidates, because the first warps do the ranking.
        let warp_first_slot = (THREADS - 1 - thread_index()) / WARP_SIZE * WARP_SIZE * N as u32;
        for first_slot in strided(warp_first_slot, splitter.block_candidate_count, THREADS * N as u32) {
            let first_slot = first_slot + lane();
            visit(from_fn(|i| {
                let slot = first_slot + i as u32 * WARP_SIZE;
                // Slots past the last candidate are not loaded. They get a bucket that is worse than any
                // splitter.
                let word = candidates.get().load_if_below(slot, slot, splitter.block_candidate_count, 0);
                let LongRowCandidate { key, index } = LongRowCandidate::from_word(word);
                let bucket = select_unpredictable(
                    slot < splitter.block_candidate_count,
                    buckets.bucket_of(key),
                    u32::MAX,
                );
                ClassifiedCandidate {
                    slot,
                    index,
                    key: if keys_were_replaced { KEY_TO_RELOAD } else { key },
                    is_better: bucket < splitter.bucket,
                    is_in_splitter: bucket == splitter.bucket,
                }
            }));
        }
    }

    /// Calls `send` for each candidate of `batch` that is in the splitter. `send` receives a destination
    /// slot, which is unique within the group, and the candidate's packed
    /// [item](super::super::row::FastRow::splitter_item).
    #[inline(always)]
    pub(super) fn for_each_in_splitter(
        &self,
        LongRowSelection { splitter, candidates, .. }: LongRowSelection<'_>,
        batch: [ClassifiedCandidate; BATCH_SIZE],
        sent_count: &mut SharedRegion<u32>,
        mut send: impl FnMut(u32, u64),
    ) {
        let mask = (0..BATCH_SIZE).fold(0, |mask, i| mask | u32::from(batch[i].is_in_splitter) << i);
        // Candidate `i` of a batch is `i * WARP_SIZE` slots after candidate 0, and is loaded from there
        // again.
        for_each_set_bit(mask, |i| {
            let slot = splitter.count_in_earlier_blocks + reserve_slots(sent_count, 1);
            let LongRowCandidate { key, index } =
                LongRowCandidate::from_word(candidates.get().load(batch[0].slot + i * WARP_SIZE));
            send(slot, self.row.splitter_item(key_to_item_value(key), index));
        });
    }
}
