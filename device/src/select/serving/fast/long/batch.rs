//! Sorting out the candidates once the splitter is known. A thread takes several at a time, without a branch,
//! so that their loads are in flight together.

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

/// The candidates of a thread.
pub(super) const BATCH_SIZE: usize = 4;
/// Those of a step that needs their keys, too, or indices of 64 bits. More would spill registers.
pub(super) const BATCH_SIZE_WITH_KEYS: usize = 2;

/// A candidate, and where it stands beside the splitter. One beyond the block's last is worse.
#[derive(Clone, Copy)]
pub(super) struct ClassifiedCandidate {
    slot: u32,
    pub(super) index: u32,
    /// The key, or [`KEY_TO_RELOAD`].
    pub(super) key: f32,
    pub(super) is_better: bool,
    pub(super) is_in_splitter: bool,
}

/// The block's candidates, with the splitter that has decided.
#[derive(Clone, Copy)]
pub(super) struct LongRowSelection<'m> {
    pub(super) splitter: LongRowSplitter,
    pub(super) filter: &'m SharedCell<LongRowFilter>,
    pub(super) candidates: &'m SharedRegion<u64>,
}

/// The places of a batch's better keys among all that the block has `listed`. Those of a warp's lanes are
/// adjacent.
///
/// # Safety
///
/// All lanes of the warp call it together.
#[inline(always)]
pub(super) unsafe fn reserve_better_slots<const N: usize>(
    batch: [ClassifiedCandidate; N],
    listed: &mut SharedRegion<u32>,
) -> [u32; N] {
    let mut of_warp = 0;
    let in_warp = batch.map(|one| {
        let lanes = warp::ballot(warp::FULL_MASK, one.is_better);
        let place = of_warp + (lanes & warp::lanes_below()).count_ones();
        of_warp += lanes.count_ones();
        place
    });
    // The lane, which is 0, keeps the assembler from adding up the lanes once more.
    let first = if lane() == 0 { listed.get_mut().fetch_add(lane(), of_warp) } else { 0 };
    let first = warp::shuffle(warp::FULL_MASK, first, 0);
    in_warp.map(|place| first + place)
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Calls `each` with the batches of this thread. All lanes of a warp have equally many.
    #[inline(always)]
    pub(super) fn for_each_batch<const N: usize>(
        &self,
        LongRowSelection { splitter, filter, candidates }: LongRowSelection<'_>,
        mut each: impl FnMut([ClassifiedCandidate; N]),
    ) {
        let LongRowFilter { buckets, keys_were_replaced, .. } = filter.load();
        // The last warps begin, since the first ones rank.
        let of_warp = (THREADS - 1 - thread_index()) / WARP_SIZE * WARP_SIZE * N as u32;
        for first in strided(of_warp, splitter.block_candidate_count, THREADS * N as u32) {
            let first = first + lane();
            each(from_fn(|nth| {
                let slot = first + nth as u32 * WARP_SIZE;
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

    /// Calls `send` for each key of a batch that is in the splitter: with its place among these, and its
    /// [item](super::Row::splitter_item).
    #[inline(always)]
    pub(super) fn for_each_in_splitter(
        &self,
        LongRowSelection { splitter, candidates, .. }: LongRowSelection<'_>,
        batch: [ClassifiedCandidate; BATCH_SIZE],
        sent: &mut SharedRegion<u32>,
        mut send: impl FnMut(u32, u64),
    ) {
        let marks = (0..BATCH_SIZE).fold(0, |marks, nth| marks | u32::from(batch[nth].is_in_splitter) << nth);
        for_each_set_bit(marks, |nth| {
            let place = splitter.count_in_earlier_blocks + reserve_slots(sent, 1);
            let LongRowCandidate { key, index } =
                LongRowCandidate::from_word(candidates.get().load(batch[0].slot + nth * WARP_SIZE));
            send(place, self.row.splitter_item(key_to_item_value(key), index));
        });
    }
}
