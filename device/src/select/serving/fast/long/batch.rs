//! Sorting out the candidates once the splitter is known. A thread takes several at a time, without a branch,
//! so that their loads are in flight together.

use super::super::output::LOST_KEY;
use super::super::row::value_of;
use super::LongRow;
use super::filter::{Candidate, Filter};
use super::verdict::Splitter;
use crate::arch::thread::WARP;
use crate::arch::warp;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::primitives::strided;
use crate::select::serving::keys::each_bit;
use crate::select::serving::lanes::take_places;
use crate::select::serving::memory::Note;
use crate::select::serving::{lane, thread_index};
use core::array::from_fn;
use core::hint::select_unpredictable;

/// The candidates of a thread.
pub(super) const AT_ONCE: usize = 4;
/// Those of a step that needs their keys, too, or indices of 64 bits. More would spill registers.
pub(super) const WITH_KEYS: usize = 2;

/// A candidate, and where it stands beside the splitter. One beyond the block's last is worse.
#[derive(Clone, Copy)]
pub(super) struct Judged {
    slot: u32,
    pub(super) index: u32,
    /// The key, or [`LOST_KEY`].
    pub(super) key: f32,
    pub(super) is_better: bool,
    pub(super) is_within: bool,
}

/// The block's candidates, with the splitter that has decided.
#[derive(Clone, Copy)]
pub(super) struct Decided<'m> {
    pub(super) splitter: Splitter,
    pub(super) filter: &'m Note<Filter>,
    pub(super) candidates: &'m Region<u64>,
}

/// The places of a batch's better keys among all that the block has `listed`. Those of a warp's lanes are
/// adjacent.
///
/// # Safety
///
/// All lanes of the warp call it together.
#[inline(always)]
pub(super) unsafe fn places<const N: usize>(batch: [Judged; N], listed: &mut Region<u32>) -> [u32; N] {
    let mut of_warp = 0;
    let in_warp = batch.map(|one| {
        let lanes = warp::ballot(warp::ALL, one.is_better);
        let place = of_warp + (lanes & warp::lanes_below()).count_ones();
        of_warp += lanes.count_ones();
        place
    });
    // The lane, which is 0, keeps the assembler from adding up the lanes once more.
    let first = if lane() == 0 { listed.get_mut().fetch_add(lane(), of_warp) } else { 0 };
    let first = warp::shuffle(warp::ALL, first, 0);
    in_warp.map(|place| first + place)
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Calls `each` with the batches of this thread. All lanes of a warp have equally many.
    #[inline(always)]
    pub(super) fn each_batch<const N: usize>(
        &self,
        Decided { splitter, filter, candidates }: Decided<'_>,
        mut each: impl FnMut([Judged; N]),
    ) {
        let Filter { buckets, has_lost_keys, .. } = filter.load();
        // The last warps begin, since the first ones rank.
        let of_warp = (THREADS - 1 - thread_index()) / WARP * WARP * N as u32;
        for first in strided(of_warp, splitter.kept, THREADS * N as u32) {
            let first = first + lane();
            each(from_fn(|nth| {
                let slot = first + nth as u32 * WARP;
                let word = candidates.get().load_below(slot, slot, splitter.kept, 0);
                let Candidate { key, index } = Candidate::of_word(word);
                let bucket = select_unpredictable(slot < splitter.kept, buckets.bucket(key), u32::MAX);
                Judged {
                    slot,
                    index,
                    key: if has_lost_keys { LOST_KEY } else { key },
                    is_better: bucket < splitter.bucket,
                    is_within: bucket == splitter.bucket,
                }
            }));
        }
    }

    /// Calls `send` for each key of a batch that is in the splitter: with its place among these, and its
    /// [item](super::Row::item).
    #[inline(always)]
    pub(super) fn each_within(
        &self,
        Decided { splitter, candidates, .. }: Decided<'_>,
        batch: [Judged; AT_ONCE],
        sent: &mut Region<u32>,
        mut send: impl FnMut(u32, u64),
    ) {
        let marks = (0..AT_ONCE).fold(0, |marks, nth| marks | u32::from(batch[nth].is_within) << nth);
        each_bit(marks, |nth| {
            let place = splitter.ahead + take_places(sent, 1);
            let Candidate { key, index } =
                Candidate::of_word(candidates.get().load(batch[0].slot + nth * WARP));
            send(place, self.row.item(value_of(key), index));
        });
    }
}
