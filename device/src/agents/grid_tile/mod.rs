//! Selects the k best keys of a segment with any number of thread blocks, which hold all keys in registers. The kernel is launched twice, so that no
//! block waits for another, and no counter needs to be cleared.
//!
//! 1. *Bound.* Each block takes [lines](SegmentLines) from everywhere in the segment, and bounds the best of its own keys by delegates, as
//!    [`block_select`](super::block_select) does.
//! 2. *Gather.* It writes its keys within the bound, its *candidates*, to a row of its own in the workspace: more than it is likely to have of the
//!    k best.
//! 3. *Select.* In the second launch one block loads all candidates into registers, and writes the k best.
//!
//! If keys change while the kernel runs, the result is arbitrary, but every loop ends and no access is out of bounds.

mod rows;

use self::rows::Rows;
use super::own_best::{CandidateRow, write_best};
use super::select_candidates::{Header, holds_candidates, select_best_of_blocks};
use crate::arch::{begin_stage, thread};
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::{GridParams, GridStep};
use cluster_topk_abi::policy::{GridTileWorkspace, SegmentLines};

/// Runs one [step](GridStep) for all segments.
///
/// # Safety
///
/// `GROUPS` divides `ITEMS`. Launched for both steps in turn with the same parameters: with [`GridParams::members`] blocks for each segment, at most
/// [`GridTileWorkspace::max_blocks`], and then with one. Blocks have `THREADS` threads, a power of two, at least 32. The launches provide the memory of
/// [`GridTileWorkspace`], and shared memory for [`KernelParams::order_items`](cluster_topk_abi::params::KernelParams::order_items) selected items, at
/// least k. The blocks hold the longest segment. `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K, const ITEMS: usize, const GROUPS: usize, const THREADS: u32>(params: &GridParams)
where
    K: Key + core::ops::BitXor<Output = K>,
{
    match params.step {
        // SAFETY: the caller's promise.
        GridStep::Gather => unsafe { gather::<K, ITEMS, GROUPS, THREADS>(params) },
        // SAFETY: as above.
        GridStep::Select => unsafe { select::<K, THREADS>(params) },
    }
}

/// Writes this block's row: its best keys, and perhaps some more.
///
/// # Safety
///
/// As for [`run`].
#[inline(always)]
unsafe fn gather<K, const ITEMS: usize, const GROUPS: usize, const THREADS: u32>(params: &GridParams)
where
    K: Key + core::ops::BitXor<Output = K>,
{
    let (call, blocks) = (&params.call, params.members.max(1));
    let (number, rank) = (thread::block_index() / blocks, thread::block_index() % blocks);
    if number >= call.num_segments {
        return;
    }
    // SAFETY: the caller's promise.
    let segment = unsafe { Segment::<K>::of(call, number.into()) };
    let (len, k) = (segment.len(), segment.selected());
    let lines = SegmentLines::of(len, rank, blocks);
    if k == 0 || lines.keys == 0 {
        return;
    }
    // SAFETY: as above.
    let row = Row { rows: unsafe { Rows::of(params, number) }, rank };
    let wanted = lines.candidates(k, len);
    // SAFETY: the whole block is here, and the launch provides the memory.
    let written = unsafe { write_best::<K, _, ITEMS, GROUPS, THREADS>(call, &segment, lines, &row, wanted) };
    row.rows.end(rank, written.count, THREADS);
    if thread::index() == 0 {
        row.rows.set_header(rank, Header::of(&written, lines, call.flags, len));
    }
}

/// Selects from all rows of segment `block index`, and writes the items to its output row.
///
/// # Safety
///
/// As for [`run`].
#[inline(always)]
unsafe fn select<K, const THREADS: u32>(params: &GridParams)
where
    K: Key + core::ops::BitXor<Output = K>,
{
    let (call, number) = (&params.call, thread::block_index());
    if number >= call.num_segments {
        return;
    }
    // SAFETY: the caller's promise, here and below.
    let segment = unsafe { Segment::<K>::of(call, number.into()) };
    segment.fill(thread::index(), THREADS);
    if segment.selected() == 0 {
        return;
    }
    begin_stage!("load candidates");
    // SAFETY: as above.
    let rows = unsafe { Rows::of(params, number) };
    let count = SegmentLines::blocks_with_keys(segment.len(), params.members);
    let header = (thread::index() < count).then(|| rows.header(thread::index()));
    let candidates = rows.candidates::<THREADS>(count);
    let are_complete = holds_candidates(&segment, params.members, GridTileWorkspace::ROW_LEN);
    // SAFETY: the whole block is here, the first launch has written the rows, and this one provides the memory.
    unsafe { select_best_of_blocks::<K, _, THREADS>(call, &segment, header, candidates, are_complete) };
}

/// The row of a block in the workspace.
struct Row<W> {
    rows: Rows<W>,
    rank: u32,
}

impl<W: OrderedKey> CandidateRow<W> for Row<W> {
    #[inline(always)]
    fn room(&self) -> u32 {
        GridTileWorkspace::ROW_LEN
    }

    #[inline(always)]
    unsafe fn wait(&self) {}

    #[inline(always)]
    fn write(&self, at: u32, candidate: (W, u32)) {
        self.rows.write(self.rank, at, candidate);
    }
}
