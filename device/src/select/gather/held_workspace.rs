//! Gather by any number of blocks that hold all keys in registers. The kernel is launched twice, so that no
//! block waits for another, and no counter needs to be cleared. The leader loads all candidates into
//! registers.

use super::deliver::Deliver;
use super::deliver::workspace::Lists;
use super::find::held::find;
use super::finish::{finish, holds_candidates};
use super::prologue::{Member, segment_or_return};
use super::reread::reread;
use crate::arch::begin_stage;
use crate::arch::thread::{self, WARP};
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::{strided, warps};
use crate::source::{Lines, Source};
use crate::stages::cutoff::Cutoff;
use crate::stages::select::Coverage;
use cluster_topk_abi::params::{KernelParams, Step};
use cluster_topk_abi::policy::{GridTileWorkspace, SegmentLines};

/// Candidates that a thread of the selecting block holds.
const HELD: usize = (GridTileWorkspace::ROWS_PER_WARP * GridTileWorkspace::ROW_LEN / WARP) as usize;

const ROOM: u32 = GridTileWorkspace::ROW_LEN;

/// The index of a place without a candidate.
const NONE: u32 = u32::MAX;

/// Runs one [step](Step) for all segments.
///
/// # Safety
///
/// `GROUPS` divides `ITEMS`. Launched for both steps in turn with the same parameters: with `members` blocks
/// for each segment, at most [`GridTileWorkspace::max_blocks`], and then with one. Blocks have `THREADS`
/// threads, a power of two, at least 32. The launches provide the memory of [`GridTileWorkspace`], and the
/// shared memory of [`GridTileWorkspace::shared_bytes`] for `listed` items, at least k. The blocks hold the
/// longest segment. `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Key, const ITEMS: usize, const GROUPS: usize, const THREADS: u32>(
    params: &KernelParams,
) {
    if params.launch.step == Step::Find {
        return send::<K, ITEMS, GROUPS, THREADS>(params);
    }
    select::<K, THREADS>(params);
}

/// Finds this block's candidates, and writes its list.
///
/// # Safety
///
/// As for [`run`], in the first launch.
#[inline(always)]
unsafe fn send<K: Key, const ITEMS: usize, const GROUPS: usize, const THREADS: u32>(params: &KernelParams) {
    let member = Member::of_grid(params.launch.members);
    let segment = segment_or_return!(member, params, false);
    let lines = SegmentLines::short(segment.len(), member.rank, member.size, K::BYTES);
    if lines.keys > 0 {
        let lists = Lists::at(params.launch.workspace, member, ROOM);
        let wanted = lines.candidates(segment.selected(), segment.len());
        // SAFETY: the whole block is here.
        let header = unsafe { find::<K, ITEMS, GROUPS, THREADS>(&segment, lines, &lists, wanted) };
        strided(header.count + thread::index(), ROOM, THREADS)
            .for_each(|at| lists.write(at, (K::Ordered::WORST, NONE)));
        lists.seal(header);
    }
}

/// Selects from all lists.
///
/// # Safety
///
/// As for [`run`], in the second launch.
#[inline(always)]
unsafe fn select<K: Key, const THREADS: u32>(params: &KernelParams) {
    let (leader, members) = (Member::of_grid(1), params.launch.members);
    let segment = segment_or_return!(leader, params, true);
    begin_stage!("load candidates");
    let lists = Lists::at(params.launch.workspace, Member { size: members, ..leader }, ROOM);
    let lines_of = |rank| SegmentLines::short(segment.len(), rank, members, K::BYTES);
    let blocks = lines_of(0).blocks_with_keys(segment.len());
    let last = if thread::index() < blocks { lists.header(thread::index()).last } else { Cutoff::ALL };
    let candidates = Held::load::<THREADS>(&lists, blocks);
    let candidates = holds_candidates(&segment, members, ROOM).then_some(candidates);
    // SAFETY: the whole block is here, and the first launch has written the lists.
    let missing = unsafe { finish::<K, THREADS, false>(&segment, candidates, Coverage::Within(last)) };
    if let Some(missing) = missing {
        let keys_of = |rank| Lines::<K, THREADS> {
            segment: &segment,
            lines: lines_of(rank),
            greatest: missing.bound.ordered,
        };
        reread::<K, _, THREADS>(&segment, &lists, blocks, missing, keys_of);
    }
}

/// The candidates that a thread holds.
struct Held<W> {
    held: [(W, u32); HELD],
    /// The lists that its warp has taken.
    lists: u32,
}

impl<W: OrderedKey> Held<W> {
    /// Loads the candidates of this thread: two of each list that its warp takes. The block has `THREADS`
    /// threads, and the segment `blocks` lists.
    #[inline(always)]
    fn load<const THREADS: u32>(lists: &Lists<W>, blocks: u32) -> Self {
        let mut held = [(W::WORST, NONE); HELD];
        for (nth, candidate) in held.iter_mut().enumerate() {
            let nth = nth as u32;
            let list = nth / 2 * const { warps(THREADS) } + thread::warp_index();
            if list < blocks {
                *candidate = lists.get(list, nth % 2 * WARP + thread::lane());
            }
        }
        Self { held, lists: blocks.saturating_sub(thread::warp_index()).div_ceil(const { warps(THREADS) }) }
    }
}

impl<W: OrderedKey> Source<W> for Held<W> {
    #[inline(always)]
    fn each(&self, mut each: impl FnMut(W, u32)) {
        for (nth, (ordered, index)) in self.held.iter().enumerate() {
            if nth.is_multiple_of(2) && nth as u32 / 2 >= self.lists {
                break;
            }
            if *index != NONE {
                each(*ordered, *index);
            }
        }
    }
}
