//! Selects the k best keys of a segment with any number of thread blocks, which read the keys once and take no sample. It serves few long segments
//! with k up to 4,096. The kernel is launched twice, so that no block waits for another while keys are read.
//!
//! 1. *Prefilter.* Each block [finds the best of its own keys](crate::stages::bound::delegates), its *candidates*, and writes them to a row of its own in the
//!    workspace: more than it is likely to have of the k best.
//! 2. *Select.* In the second launch the first block selects from all candidates, and writes the k best.
//! 3. *Fall back.* If a block has left out one of the k best, all blocks select again as [`cooperative`] does. So the second launch has all blocks, too.
//!
//! If keys change while the kernel runs, the result is arbitrary, but every loop ends and no access is out of bounds.

use super::cooperative;
use super::deliver::workspace::Rows;
use super::finish::{BUCKETS, Header, select_if_complete};
use crate::arch::shared::Shared;
use crate::arch::{Scalar, begin_stage, thread};
use crate::group::{Grid, Group};
use crate::primitives::extremes::extremes_words;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::radix_sort::Records;
use crate::primitives::segment::Segment;
use crate::primitives::{block_exclusive_sum, block_scan_scratch, strided};
use crate::source::{Keys, Source};
use crate::stages::bound::delegates::{PrefilterMemory, list_words, prefilter};
use crate::stages::cutoff::{Cutoff, Preference};
use crate::stages::select::Coverage;
use cluster_topk_abi::params::{KernelParams, Step};
use cluster_topk_abi::policy::{GridMemory, GridPolicy, GridWorkspace, Prefilter};

/// Candidates that a thread of the selecting block loads at once. The first so many stay in registers.
const HELD: usize = 12;

/// Runs one [step](Step) for all segments.
///
/// # Safety
///
/// Launched for both steps in turn, as [`cooperative::run`] is, and with the same parameters; only the second launch needs to be cooperative, and nothing needs to
/// be zero. There is a group of 2 to `THREADS` blocks for each segment. [`order_items`](cluster_topk_abi::params::KernelParams::order_items) is at least
/// k, and [`LaunchParams::candidates`](cluster_topk_abi::params::LaunchParams::candidates) at least the delegates of a block. Behind the [`GridWorkspace`] lie [`Prefilter::segment_bytes`] for each segment.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32>(params: &KernelParams) {
    let members = params.launch.members.max(1);
    let (number, rank) = (thread::block_index() / members, thread::block_index() % members);
    if number >= params.num_segments {
        return;
    }
    let (word, policy) = (<K::Ordered as Scalar>::BYTES, GridPolicy { threads: THREADS, buckets: BUCKETS });
    let layout = GridWorkspace::of(policy, word, params.launch.groups, members, params.launch.candidates);
    let exchange = params.launch.workspace.wrapping_add(layout.exchange_bytes.wrapping_mul(number.into()));
    let memory = GridMemory::of(policy, word, 0, 0);
    // SAFETY: the caller's promise; the first launch clears the exchange for the second.
    let group = unsafe { Grid::<THREADS, BUCKETS>::new(rank, members, exchange, &memory) };
    let planned = Prefilter::of(K::BYTES, params.launch.listed, members);
    let of_segment = planned.segment_bytes(word, members).wrapping_mul(number.into());
    let start = params.launch.workspace.wrapping_add(layout.bytes()).wrapping_add(of_segment);
    // SAFETY: the caller's promise, here and below.
    let rows = unsafe { Rows::at(start, members, planned.row_len) };
    // SAFETY: as above.
    let segment = unsafe { Segment::<K>::of(params, number.into()) };
    let block = Block { params, segment, group, rows, memory };
    match params.launch.step {
        // SAFETY: as above.
        Step::Find => unsafe { block.gather(planned) },
        Step::Select => {
            // SAFETY: as above; the branch is the same in the whole block.
            let is_incomplete = rank == 0 && !unsafe { block.select() };
            begin_stage!("barrier");
            // SAFETY: as above.
            if unsafe { group.broadcast_once(is_incomplete) } {
                // SAFETY: as above; the whole group is here.
                unsafe { cooperative::run::<K, THREADS, BUCKETS>(params) };
            }
        }
    }
}

/// A block of the kernel, and its segment.
struct Block<'p, K: Key, const THREADS: u32> {
    params: &'p KernelParams,
    segment: Segment<'p, K>,
    group: Grid<THREADS, BUCKETS>,
    rows: Rows<K::Ordered>,
    memory: GridMemory,
}

impl<K: Key, const THREADS: u32> Block<'_, K, THREADS> {
    /// Writes this block's row: its best keys, and perhaps some more.
    ///
    /// # Safety
    ///
    /// As for [`run`]; all threads of the block call it together.
    #[inline(always)]
    unsafe fn gather(&self, planned: Prefilter) {
        let Self { params: call, segment, group, rows, memory } = self;
        group.clear_exchange();
        if segment.selected() == 0 {
            return;
        }
        let (rank, members) = (group.rank(), group.size());
        let keys = Keys::<K, THREADS>::of(segment, KeyOrder::of(call), rank, members);
        let wanted = Prefilter::of(K::BYTES, segment.selected(), members).rank;
        let policy =
            Prefilter { rank: wanted.min(planned.rank).min(THREADS * Prefilter::DELEGATES), ..planned };
        // SAFETY: the launch provides the memory; scans and reductions use it in turn.
        let extremes = unsafe { Shared::carve(memory.scratch, const { extremes_words(THREADS) }) };
        // SAFETY: in place of the candidates of the second launch, which take eight bytes each.
        let list = unsafe { Shared::carve(memory.candidates, list_words(policy)) };
        let (of, memory) =
            ((policy, Preference::of(call.flags, segment.len())), PrefilterMemory { extremes, list });
        let keep = |at, ordered, index| rows.write(rank, at, (ordered, index));
        // SAFETY: the caller's promise.
        let (last, count) = unsafe { prefilter(&mut group.alone(), &keys, of, memory, keep) };
        if thread::index() == 0 {
            rows.set_header(rank, Header { last, count: count.min(planned.row_len) });
        }
    }

    /// Selects from all rows, and writes the items to the segment's output row. Returns false, without writing any, if some of the k best may be missing.
    ///
    /// # Safety
    ///
    /// As for [`run`]; all threads of the block call it together, after the first launch.
    #[inline(always)]
    unsafe fn select(&self) -> bool {
        let Self { params: call, segment, group, rows, memory } = self;
        segment.fill(thread::index(), THREADS);
        if segment.selected() == 0 {
            return true;
        }
        begin_stage!("load candidates");
        // As many threads for each row.
        let threads = (THREADS / group.size().max(1)).max(1);
        let (row, first) = (thread::index() / threads, thread::index() % threads);
        let has_row = row < group.size();
        let header = if has_row { rows.header(row) } else { Header { last: Cutoff::ALL, count: 0 } };
        let candidates = Part::load(rows.row(if has_row { row } else { 0 }), first, header.count, threads);
        // SAFETY: in place of the list of the selected items, which is written only after another barrier.
        let scratch = unsafe { Shared::carve(memory.order, const { block_scan_scratch(THREADS) }) };
        // Only keys that have changed can leave too few.
        // SAFETY: the caller's promise.
        let (_, all) =
            unsafe { block_exclusive_sum::<THREADS>(scratch, if first == 0 { header.count } else { 0 }) };
        // SAFETY: as above; the branch is the same in the whole block.
        all >= segment.selected()
            && unsafe {
                select_if_complete::<K, _, THREADS>(call, segment, candidates, Coverage::Within(header.last))
            }
    }
}

/// A thread's candidates: every `step`-th of a row of `count`, from `first` on.
struct Part<W> {
    row: Records<W>,
    /// The first ones.
    held: [(W, u32); HELD],
    first: u32,
    count: u32,
    step: u32,
}

impl<W: OrderedKey> Part<W> {
    #[inline(always)]
    fn load(row: Records<W>, first: u32, count: u32, step: u32) -> Self {
        let part = Self { row, held: [(W::WORST, 0); HELD], first, count, step };
        if first < count { Self { held: part.batch(first), ..part } } else { part }
    }

    /// Loads the candidates from `next` on, of which there is at least one.
    #[inline(always)]
    fn batch(&self, next: u32) -> [(W, u32); HELD] {
        // Beyond the end the last one is loaded again: without a branch all loads are in flight together.
        core::array::from_fn(|nth| self.row.get((next + nth as u32 * self.step).min(self.count - 1)))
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
