//! The second attempt of a leader whose lists lie in the workspace. The other blocks have ended, so it reads
//! again the keys of the blocks whose list ends too early. Few blocks can: each of them has more than its
//! share of the k best.

use super::deliver::workspace::Lists;
use super::finish::{BUCKETS, Missing, write_within};
use crate::arch::thread::{self, WARP};
use crate::arch::{Scalar, begin_stage, block, opaque, warp};
use crate::group::Block;
use crate::primitives::items::Items;
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::ties::Preference;
use crate::primitives::{strided, warps};
use crate::source::{Candidates, Source};
use crate::stages::cutoff::Cutoff;
use crate::stages::refine::{Search, refine};
use cluster_topk_abi::policy::{GridMemory, GridPolicy};

/// Where the number of items within the bound lies among the block's words.
const COUNT: u32 = 2;

/// Selects from the lists of `blocks` blocks, and from the keys of those that may have left out one of the k
/// best. `keys_of` gives the keys of a block.
///
/// # Safety
///
/// As for [`finish`](super::finish::finish), which has just returned `missing`. The launch provides shared
/// memory for [`candidates`](cluster_topk_abi::params::LaunchParams::candidates) items behind the histogram.
#[inline(always)]
pub(super) unsafe fn reread<K: Key, S: Source<K::Ordered>, const THREADS: u32>(
    segment: &Segment<'_, K>,
    lists: &Lists<K::Ordered>,
    blocks: u32,
    Missing { least, bound }: Missing<K::Ordered>,
    keys_of: impl Fn(u32) -> S,
) {
    begin_stage!("reread");
    let (preference, room) =
        (Preference::of(segment.flags(), segment.len()), opaque(segment.params.launch.candidates));
    let memory = GridMemory::of(
        GridPolicy { threads: THREADS, buckets: BUCKETS },
        <K::Ordered as Scalar>::BYTES,
        room,
        0,
    );
    // SAFETY: what is branched on is the same in the whole block.
    let mut group = unsafe { Block::<THREADS, BUCKETS>::new(&memory) };
    let items = Items::carve(memory.candidates, memory.indices, room);
    let mut source = Rest::<_, _, THREADS> { lists, blocks, bound, keys_of, kept: None };
    if thread::index() == 0 {
        group.words.store(COUNT, 0);
    }
    // SAFETY: some threads may still read the memory of the first attempt.
    unsafe { block::sync() };
    source.each(|ordered, index| {
        if bound.admits(ordered, preference.of_index(index)) {
            let at = group.words.fetch_add(COUNT, 1);
            if at < room {
                items.set(at, ordered, index);
            }
        }
    });
    block::sync();
    let count = group.words.load(COUNT);
    source.kept = (count <= room).then_some(Candidates { items, count });
    let search = Search { least, greatest: bound.ordered, ..Search::among_all::<K>(segment.selected()) };
    let cutoff = refine(&mut group, &source, preference, search);
    // SAFETY: the selected items are listed behind the kept ones.
    unsafe { write_within::<K, THREADS>(segment, &source, cutoff, room) };
}

/// All items that may be within `bound`.
struct Rest<'l, W, F, const THREADS: u32> {
    lists: &'l Lists<W>,
    blocks: u32,
    bound: Cutoff<W>,
    keys_of: F,
    /// Those that are, once they are in shared memory.
    kept: Option<Candidates<W, THREADS>>,
}

impl<W: OrderedKey, S: Source<W>, F: Fn(u32) -> S, const THREADS: u32> Source<W> for Rest<'_, W, F, THREADS> {
    /// All threads of the block call it together.
    #[inline(always)]
    fn each(&self, mut each: impl FnMut(W, u32)) {
        if let Some(kept) = &self.kept {
            return kept.each(each);
        }
        for rank in strided(thread::warp_index(), self.blocks, const { warps(THREADS) }) {
            let header = self.lists.header(rank);
            let list = self.lists.list(rank);
            let count = if header.last.includes(self.bound) { header.count.min(self.lists.room) } else { 0 };
            strided(thread::lane(), count, WARP)
                .map(|at| list.get(at))
                .for_each(|(ordered, index)| each(ordered, index));
        }
        for first in strided(0, self.blocks, WARP) {
            let rank = first + thread::lane();
            let ends_early = rank < self.blocks && !self.lists.header(rank).last.includes(self.bound);
            // SAFETY: the whole block is here, so the whole warp is.
            let mut ranks = unsafe { warp::ballot(warp::ALL, ends_early) };
            while ranks != 0 {
                (self.keys_of)(first + ranks.trailing_zeros()).each(&mut each);
                ranks &= ranks - 1;
            }
        }
    }
}
