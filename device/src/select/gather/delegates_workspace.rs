//! Gather by any number of blocks that keep delegates while they read. It serves few long segments with k up
//! to 4,096. The kernel is launched twice, so that no block waits for another, and no counter needs to be
//! cleared.

use super::deliver::workspace::Lists;
use super::deliver::{Deliver, Header};
use super::find::delegates::find;
use super::finish::finish;
use super::prologue::{Member, segment_or_return};
use super::reread::reread;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, begin_stage, thread};
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::radix_sort::Records;
use crate::primitives::ties::Preference;
use crate::primitives::{block_exclusive_sum, block_scan_scratch, strided};
use crate::source::{Keys, Source};
use crate::stages::bound::delegates::KeysOfBlock;
use crate::stages::cutoff::Cutoff;
use crate::stages::select::Coverage;
use cluster_topk_abi::params::{KernelParams, Step};
use cluster_topk_abi::policy::{HeldTile, Prefilter};

/// Candidates that a thread of the selecting block loads at once. The first so many stay in registers.
const HELD: usize = 12;

/// Runs one [step](Step) for all segments.
///
/// # Safety
///
/// Launched for both steps in turn with the same parameters: with 2 to `THREADS` blocks for each segment, and
/// then with one. `listed` is at least k, and `candidates` at least the delegates of a block. The launches
/// provide shared memory for both, and [`Prefilter::segment_bytes`] of workspace for each segment. `params`
/// describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32>(params: &KernelParams) {
    let planned = Prefilter::of(K::BYTES, params.launch.listed, params.launch.members.max(1));
    if params.launch.step == Step::Find {
        let member = Member::of_grid(params.launch.members);
        let segment = segment_or_return!(member, params, true);
        let lists = Lists::at(params.launch.workspace, member, planned.row_len);
        // SAFETY: the whole block is here.
        return lists.seal(unsafe { find::<K, THREADS>(&segment, member, &lists, planned) });
    }
    select::<K, THREADS>(params, planned.row_len);
    Member::of_grid(1).end::<K, THREADS>(params);
}

/// Selects from all lists, which have `room` places each.
///
/// # Safety
///
/// As for [`run`], in the second launch.
#[inline(always)]
unsafe fn select<K: Key, const THREADS: u32>(params: &KernelParams, room: u32) {
    let (leader, blocks) = (Member::of_grid(1), params.launch.members.max(1));
    let segment = segment_or_return!(leader, params, false);
    begin_stage!("load candidates");
    let lists = Lists::at(params.launch.workspace, Member { size: blocks, ..leader }, room);
    // As many threads for each list.
    let threads = (THREADS / blocks).max(1);
    let (rank, first) = (thread::index() / threads, thread::index() % threads);
    let header = if rank < blocks { lists.header(rank) } else { Header { last: Cutoff::ALL, count: 0 } };
    let candidates =
        Part::load(lists.list(if rank < blocks { rank } else { 0 }), first, header.count, threads);
    let memory = HeldTile::selection_memory(THREADS, <K::Ordered as Scalar>::BYTES, 0);
    // SAFETY: in place of the list of the selected items, which is written only after another barrier.
    let scratch = unsafe { Shared::carve(memory.order, const { block_scan_scratch(THREADS) }) };
    // Only keys that have changed can leave too few.
    // SAFETY: the whole block is here.
    let (_, all) =
        unsafe { block_exclusive_sum::<THREADS>(scratch, if first == 0 { header.count } else { 0 }) };
    let candidates = (all >= segment.selected()).then_some(candidates);
    let missing = finish::<K, THREADS, false>(&segment, candidates, Coverage::Within(header.last));
    if let Some(missing) = missing {
        let preference = Preference::of(params.flags, segment.len());
        let keys_of = |rank| {
            KeysOfBlock(
                Keys::<K, THREADS>::of(&segment, KeyOrder::of(params), rank, blocks),
                preference,
                missing.bound.ordered,
            )
        };
        reread::<K, _, THREADS>(&segment, &lists, blocks, missing, keys_of);
    }
}

/// A thread's candidates: every `step`-th of a list of `count`, from `first` on.
struct Part<W> {
    list: Records<W>,
    /// The first ones.
    held: [(W, u32); HELD],
    first: u32,
    count: u32,
    step: u32,
}

impl<W: OrderedKey> Part<W> {
    #[inline(always)]
    fn load(list: Records<W>, first: u32, count: u32, step: u32) -> Self {
        let part = Self { list, held: [(W::WORST, 0); HELD], first, count, step };
        if first < count { Self { held: part.batch(first), ..part } } else { part }
    }

    /// Loads the candidates from `next` on, of which there is at least one.
    #[inline(always)]
    fn batch(&self, next: u32) -> [(W, u32); HELD] {
        // Beyond the end the last one is loaded again: without a branch all loads are in flight together.
        core::array::from_fn(|nth| self.list.get((next + nth as u32 * self.step).min(self.count - 1)))
    }
}

impl<W: OrderedKey> Source<W> for Part<W> {
    #[inline(always)]
    fn each(&self, mut each: impl FnMut(W, u32)) {
        for next in strided(self.first, self.count, HELD as u32 * self.step) {
            let batch = if next == self.first { self.held } else { self.batch(next) };
            for (nth, (ordered, index)) in batch.iter().enumerate() {
                if next + nth as u32 * self.step >= self.count {
                    break;
                }
                each(*ordered, *index);
            }
        }
    }
}
