//! Gather by any number of blocks that keep delegates while they read. It serves few long segments with k up to 4,096. The kernel is launched twice, so
//! that no block waits for another while keys are read. If a list leaves out one of the k best, all blocks select again as [`cooperative`] does. So the
//! second launch has all blocks, too.

use super::cooperative;
use super::deliver::workspace::Lists;
use super::deliver::{Deliver, Header};
use super::find::delegates::find;
use super::finish::{BUCKETS, finish};
use super::prologue::{Member, segment_or_return};
use crate::arch::shared::Shared;
use crate::arch::{Scalar, begin_stage, thread};
use crate::group::Grid;
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::radix_sort::Records;
use crate::primitives::segment::Segment;
use crate::primitives::{block_exclusive_sum, block_scan_scratch, strided};
use crate::source::Source;
use crate::stages::cutoff::Cutoff;
use crate::stages::select::Coverage;
use cluster_topk_abi::params::{KernelParams, LaunchParams, Step};
use cluster_topk_abi::policy::{GridMemory, GridPolicy, GridWorkspace, Prefilter};

/// Candidates that a thread of the selecting block loads at once. The first so many stay in registers.
const HELD: usize = 12;

/// Runs one [step](Step) for all segments.
///
/// # Safety
///
/// Launched for both steps in turn, as [`cooperative::run`] is, and with the same parameters; only the second launch needs to be cooperative, and nothing needs to
/// be zero. There is a group of 2 to `THREADS` blocks for each segment. [`LaunchParams::listed`] is at least k, and [`LaunchParams::candidates`] at least the
/// delegates of a block. Behind the [`GridWorkspace`] lie [`Prefilter::segment_bytes`] for each segment.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32>(params: &KernelParams) {
    let LaunchParams { workspace, groups, members, candidates, listed, step, .. } = &params.launch;
    let member = Member::of_grid(*members);
    // SAFETY: the caller's promise, here and below.
    let segment = unsafe { segment_or_return!(member, params, *step == Step::Find) };
    let (word, policy) = (<K::Ordered as Scalar>::BYTES, GridPolicy { threads: THREADS, buckets: BUCKETS });
    let (layout, memory) = (
        GridWorkspace::of(policy, word, *groups, member.size, *candidates),
        GridMemory::of(policy, word, 0, 0),
    );
    let exchange = workspace.wrapping_add(layout.exchange_bytes.wrapping_mul(member.number.into()));
    // SAFETY: as above; the first launch clears the exchange for the second.
    let group = unsafe { Grid::<THREADS, BUCKETS>::new(member.rank, member.size, exchange, &memory) };
    let planned = Prefilter::of(K::BYTES, *listed, member.size);
    // SAFETY: as above.
    let lists = unsafe { Lists::at(workspace.wrapping_add(layout.bytes()), member, planned.row_len) };
    if *step == Step::Find {
        group.clear_exchange();
        // SAFETY: as above; the whole block is here.
        return lists.seal(unsafe { find::<K, THREADS>(&segment, member, &lists, planned) });
    }
    // SAFETY: as above; the branch is the same in the whole block.
    let is_incomplete =
        member.rank == 0 && !unsafe { select::<K, THREADS>(&segment, &lists, member.size, &memory) };
    begin_stage!("barrier");
    // SAFETY: as above.
    if unsafe { group.broadcast_once(is_incomplete) } {
        // SAFETY: as above; the whole group is here.
        unsafe { cooperative::run::<K, THREADS, BUCKETS>(params) };
    }
}

/// Selects from the lists of `blocks` blocks, and writes the items. Returns false, without writing any, if some of the k best may be missing.
///
/// # Safety
///
/// As for [`run`]; all threads of the leader call it together, after the first launch.
#[inline(always)]
unsafe fn select<K: Key, const THREADS: u32>(
    segment: &Segment<'_, K>,
    lists: &Lists<K::Ordered>,
    blocks: u32,
    memory: &GridMemory,
) -> bool {
    begin_stage!("load candidates");
    // As many threads for each list.
    let threads = (THREADS / blocks.max(1)).max(1);
    let (rank, first) = (thread::index() / threads, thread::index() % threads);
    let header = if rank < blocks { lists.header(rank) } else { Header { last: Cutoff::ALL, count: 0 } };
    let candidates =
        Part::load(lists.list(if rank < blocks { rank } else { 0 }), first, header.count, threads);
    // SAFETY: in place of the list of the selected items, which is written only after another barrier.
    let scratch = unsafe { Shared::carve(memory.order, const { block_scan_scratch(THREADS) }) };
    // Only keys that have changed can leave too few.
    // SAFETY: the caller's promise.
    let (_, all) =
        unsafe { block_exclusive_sum::<THREADS>(scratch, if first == 0 { header.count } else { 0 }) };
    // SAFETY: as above; the branch is the same in the whole block.
    all >= segment.selected()
        && unsafe { finish::<K, THREADS, false>(segment, Some(candidates), Coverage::Within(header.last)) }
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
