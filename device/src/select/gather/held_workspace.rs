//! Selects the k best keys of a segment with any number of thread blocks, which hold all keys in registers. The kernel is launched twice, so that no
//! block waits for another, and no counter needs to be cleared.
//!
//! 1. *Bound.* Each block takes [lines](SegmentLines) from everywhere in the segment, and bounds the best of its own keys by delegates, as
//!    [`block_select`](crate::select::block) does.
//! 2. *Gather.* It writes its keys within the bound, its *candidates*, to a row of its own in the workspace: more than it is likely to have of the
//!    k best.
//! 3. *Select.* In the second launch one block loads all candidates into registers, and writes the k best.
//!
//! If keys change while the kernel runs, the result is arbitrary, but every loop ends and no access is out of bounds.

use super::deliver::workspace::Rows;
use super::find::held::{CandidateRow, write_best};
use super::finish::{Header, holds_candidates, select_best_of_blocks};
use crate::arch::begin_stage;
use crate::arch::thread::{self, WARP};
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::{strided, warps};
use crate::source::Source;
use cluster_topk_abi::params::LaunchParams;
use cluster_topk_abi::params::{KernelParams, Step};
use cluster_topk_abi::policy::{GridTileWorkspace, SegmentLines};

/// Candidates that a thread of the selecting block holds.
const HELD: usize = (GridTileWorkspace::ROWS_PER_WARP * GridTileWorkspace::ROW_LEN / WARP) as usize;

/// The index of a place without a candidate.
const NONE: u32 = u32::MAX;

/// Runs one [step](Step) for all segments.
///
/// # Safety
///
/// `GROUPS` divides `ITEMS`. Launched for both steps in turn with the same parameters: with [`LaunchParams::members`](cluster_topk_abi::params::LaunchParams::members) blocks for each segment, at most
/// [`GridTileWorkspace::max_blocks`], and then with one. Blocks have `THREADS` threads, a power of two, at least 32. The launches provide the memory of
/// [`GridTileWorkspace`], and shared memory for [`LaunchParams::listed`](cluster_topk_abi::params::LaunchParams::listed) selected items, at
/// least k. The blocks hold the longest segment. `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Key, const ITEMS: usize, const GROUPS: usize, const THREADS: u32>(
    params: &KernelParams,
) {
    match params.launch.step {
        // SAFETY: the caller's promise.
        Step::Find => unsafe { gather::<K, ITEMS, GROUPS, THREADS>(params) },
        // SAFETY: as above.
        Step::Select => unsafe { select::<K, THREADS>(params) },
    }
}

/// Writes this block's row: its best keys, and perhaps some more.
///
/// # Safety
///
/// As for [`run`].
#[inline(always)]
unsafe fn gather<K: Key, const ITEMS: usize, const GROUPS: usize, const THREADS: u32>(params: &KernelParams) {
    let (call, blocks) = (params, params.launch.members.max(1));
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
    let row = Row { rows: unsafe { rows_of(params, number) }, rank };
    let wanted = lines.candidates(k, len);
    // SAFETY: the whole block is here, and the launch provides the memory.
    let written = unsafe { write_best::<K, _, ITEMS, GROUPS, THREADS>(call, &segment, lines, &row, wanted) };
    for at in strided(written.count + thread::index(), GridTileWorkspace::ROW_LEN, THREADS) {
        row.rows.write(rank, at, (K::Ordered::WORST, NONE));
    }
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
unsafe fn select<K: Key, const THREADS: u32>(params: &KernelParams) {
    let (call, number) = (params, thread::block_index());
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
    let rows = unsafe { rows_of(params, number) };
    let count = SegmentLines::blocks_with_keys(segment.len(), params.launch.members);
    let header = (thread::index() < count).then(|| rows.header(thread::index()));
    let candidates = Held::load::<THREADS>(&rows, count);
    let are_complete = holds_candidates(&segment, params.launch.members, GridTileWorkspace::ROW_LEN);
    // SAFETY: the whole block is here, the first launch has written the rows, and this one provides the memory.
    unsafe { select_best_of_blocks::<K, _, THREADS>(call, &segment, header, candidates, are_complete) };
}

/// The rows of segment `number`.
///
/// # Safety
///
/// The launch provides the workspace that [`GridTileWorkspace`] describes, and only the blocks of the segment use its part.
#[inline(always)]
unsafe fn rows_of<W: OrderedKey>(params: &KernelParams, number: u32) -> Rows<W> {
    let LaunchParams { workspace, members, .. } = &params.launch;
    let of_segment = GridTileWorkspace::segment_bytes(W::BYTES, *members).wrapping_mul(number.into());
    // SAFETY: the caller's promise.
    unsafe { Rows::at(workspace.wrapping_add(of_segment), *members, GridTileWorkspace::ROW_LEN) }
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

/// The candidates that a thread holds.
struct Held<W> {
    held: [(W, u32); HELD],
    /// The rows that its warp has taken.
    rows: u32,
}

impl<W: OrderedKey> Held<W> {
    /// Loads the candidates of this thread: two of each row that its warp takes. The block has `THREADS` threads, and the segment `blocks` rows.
    #[inline(always)]
    fn load<const THREADS: u32>(rows: &Rows<W>, blocks: u32) -> Self {
        let mut held = [(W::WORST, NONE); HELD];
        for (nth, candidate) in held.iter_mut().enumerate() {
            let nth = nth as u32;
            let row = nth / 2 * const { warps(THREADS) } + thread::warp_index();
            if row < blocks {
                *candidate = rows.get(row, nth % 2 * WARP + thread::lane());
            }
        }
        Self { held, rows: blocks.saturating_sub(thread::warp_index()).div_ceil(const { warps(THREADS) }) }
    }
}

impl<W: OrderedKey> Source<W> for Held<W> {
    #[inline(always)]
    fn each(&self, mut each: impl FnMut(W, u32)) {
        for (nth, (ordered, index)) in self.held.iter().enumerate() {
            if nth.is_multiple_of(2) && nth as u32 / 2 >= self.rows {
                break;
            }
            if *index != NONE {
                each(*ordered, *index);
            }
        }
    }
}
