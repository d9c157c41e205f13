//! The keys of a segment in the registers of a thread block, and its shared memory. The steps of
//! [`block`](crate::select::block) on them are in the files `bound`, `search` and `scatter`.

mod bound;
mod scatter;
mod search;

pub(in crate::select) use bound::Bound;
pub(in crate::select) use scatter::Partitioned;

use super::pass::{BUCKETS, Pass};
use super::write_best::Boundary;
use crate::arch::begin_stage;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::primitives::extremes::extremes_words;
use crate::primitives::find_bucket_scratch;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::set::Set;
use crate::stages::candidates::{Candidates, FEW, MANY, MAX_K, Staged};
use cluster_topk_abi::policy::{BlockMemory, SelectMemory};

/// The ordered keys of a segment: item `i` of thread `t` is key `THREADS × i + t`. `ALONE` says whether the
/// block has the shared memory of a multiprocessor to itself.
pub(in crate::select) struct Tile<
    W,
    const ITEMS: usize,
    const GROUPS: usize,
    const THREADS: u32,
    const ALONE: bool = false,
> {
    pub(in crate::select) held: [W; ITEMS],
    pub(in crate::select) len: u32,
    /// The number of keys of the segment from this thread's first key to the end.
    pub(in crate::select) left: u32,
}

impl<W: OrderedKey, const ITEMS: usize, const GROUPS: usize, const THREADS: u32, const ALONE: bool>
    Tile<W, ITEMS, GROUPS, THREADS, ALONE>
{
    const fn memory() -> BlockMemory {
        assert!(BlockMemory::scratch_words(THREADS) >= find_bucket_scratch(THREADS));
        if ALONE {
            BlockMemory::alone(W::BYTES, THREADS, ITEMS as u32)
        } else {
            BlockMemory::of(W::BYTES, THREADS, ITEMS as u32)
        }
    }

    /// The words behind the histogram that are free until keys are staged there: one for each lane, if there
    /// are any.
    const SPARE: u32 = if Self::memory().rows > 0 { WARP } else { 0 };

    /// The shared memory of a pass.
    #[inline(always)]
    fn pass() -> Pass<THREADS> {
        Self::pass_at(const { Self::memory().histogram })
    }

    /// [`pass`](Self::pass) with the histogram at another place.
    #[inline(always)]
    fn pass_at(histogram: u32) -> Pass<THREADS> {
        let memory = const { Self::memory() };
        // SAFETY: the launch provides it, behind what else there is.
        let histogram = unsafe { Shared::<u32>::carve(histogram, BUCKETS + Self::SPARE) };
        // SAFETY: as above.
        let scratch = unsafe { Shared::<u32>::carve(memory.scratch, find_bucket_scratch(THREADS)) };
        Pass { histogram, scratch }
    }

    /// Copies this thread's keys within `bound` to shared memory, if they are expected to fit. What is held
    /// beyond the last key is at least `worst`, and must not be within the bound.
    #[inline(always)]
    pub(in crate::select) fn stage(&self, bound: &Bound<W>, worst: W) -> Option<Staged<W, ITEMS, THREADS>> {
        begin_stage!("gather");
        let memory = const { Self::memory() };
        if const { Self::memory().rows == 0 }
            || bound.interval.greatest >= worst
            || bound.delegates > memory.delegates_for_rows()
        {
            return None;
        }
        // SAFETY: the launch provides it. The selected items are stored to the same bytes, but after its last
        // use.
        let columns = unsafe { Shared::carve(memory.selected, memory.rows * THREADS) };
        Some(Staged::new(&self.held, bound.interval.greatest, columns, memory.rows, thread::index()))
    }

    /// The largest k for which one warp selects from the candidates. Beyond that it takes longer than all
    /// threads do, if `all_can`.
    pub(in crate::select) const fn max_k_of_warp(all_can: bool) -> u32 {
        // With 64 keys a thread, 8,192 segments of 16,384 keys take 203 µs if one warp selects 128 items, and
        // 170 µs if all threads select 130.
        if ITEMS >= 64 && all_can { 64 } else { MAX_K }
    }

    /// The most candidates of which one warp selects. If there are few segments, with more threads each, it
    /// takes longer than all threads do.
    const BY_WARP: u32 = if ITEMS >= 32 || ITEMS as u32 * 8 >= THREADS { MANY } else { FEW };

    /// The most candidates of which all threads select, or 0: of short segments, where the staged keys leave
    /// no room for a second histogram, and where registers would be spilled. The candidates lie in place
    /// of the first histogram, and the second one in place of the staged keys.
    pub(in crate::select) const BY_BLOCK: u32 = {
        let memory = Self::memory();
        // The histogram, and the boundary or the sorted candidates.
        let has_room = memory.among_candidates().list + memory.list_bytes(BUCKETS / 2) <= memory.bytes(0)
            && Boundary::<W>::BYTES <= memory.list_bytes(0);
        match W::BYTES {
            4 if ITEMS >= 32 && has_room => BUCKETS * 4 / 8,
            8 if ITEMS >= 64 && has_room => BUCKETS * 4 / 10 / WARP * WARP,
            _ => 0,
        }
    };

    /// The candidates of the block, for the keys within a bound if they are few, from which one warp or all
    /// threads select. They lie where the histogram does.
    #[inline(always)]
    pub(in crate::select) fn candidates(by_warp: bool) -> Candidates<W> {
        let memory = const { Self::memory() };
        let capacity = if by_warp { Self::BY_WARP } else { Self::BY_BLOCK };
        const { assert!(MANY * 8 + MANY * 2 <= BUCKETS * 4) };
        // SAFETY: the launch provides it.
        unsafe {
            Candidates::carve(
                memory.histogram,
                memory.histogram + capacity * 8,
                capacity,
                memory.candidate_count(),
            )
        }
    }

    /// The shared memory with which all threads select from the candidates, in place of the staged keys.
    #[inline(always)]
    pub(super) fn among_candidates() -> (Pass<THREADS>, SelectMemory) {
        let memory = const { Self::memory().among_candidates() };
        (Self::pass_at(memory.histogram), memory)
    }

    /// Where the least and the greatest ordered key of each warp lie.
    #[inline(always)]
    fn extremes() -> Shared<W> {
        // SAFETY: the launch provides it, behind the scratch.
        unsafe { Shared::carve(const { Self::memory().extremes }, extremes_words(THREADS)) }
    }

    /// This thread's keys.
    #[inline(always)]
    pub(in crate::select) fn keys(&self) -> Set {
        Set::first::<ITEMS>(self.left.div_ceil(THREADS))
    }
}
