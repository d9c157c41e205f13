//! The shared memory of a block. Only this file and the `memory` of each path make [regions](Region). A step
//! gets those that it uses as arguments, and by `&mut` those that it writes.
//!
//! ```text
//! Area::SCRATCH     for reductions of the block; nothing there outlasts one
//! Area::LASTING     BlockMemory: what the paths and the jobs leave for each other
//! Area::OF_PATH     the notes and the counters of a path      ┐
//! the histogram                                               │ overlaid
//! the list          selected items                            │
//! the slots         keys, and later the memory of a sort      ┘
//! ```
//!
//! **Overlays.** The survey of the lengths and each path lay out the overlaid parts in their own way, since a
//! block is on one of them at a time. So each must pass a barrier before it writes there: one of the block
//! if it follows another, and one of the group before it leaves a row to another. A region that is written
//! earlier, or that another path reads, belongs to [`BlockMemory`].
//!
//! An [`Area`] hands out regions that lie apart. Each layout is also evaluated as a constant, so one that
//! does not fit its area does not compile. The regions that depend on the call are made of [`Span`]s,
//! which the test `map_of_plans` checks.

mod notes;

pub(super) use notes::{Gathering, Job, NotedRow, Pieces, Place, Reader, SortNotes, Trouble};

use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use crate::arch::{Scalar, Vec16};
use crate::output::team::Team;
use crate::primitives::region::{ReadOnly, Region};
use crate::primitives::strided;
use cluster_topk_abi::params::Span;
use cluster_topk_abi::policy::ServingMemory;
use core::marker::PhantomData;

/// Bytes that are still free.
pub(super) struct Area {
    start: u32,
    end: u32,
}

impl Area {
    const SCRATCH: Self = Self { start: 0, end: Team::<1024, false>::SCRATCH };
    const LASTING: Self = Self { start: Self::SCRATCH.end, end: 1792 };
    pub(super) const OF_PATH: Self = Self { start: Self::LASTING.end, end: ServingMemory::HISTOGRAM };

    /// Its first `len` elements. They are aligned for vectors, if they fill one.
    ///
    /// # Safety
    ///
    /// In a launch of the serving kernel, and while no other layout uses the area.
    #[inline(always)]
    pub(super) const unsafe fn take<T: Scalar>(&mut self, len: u32) -> Region<T> {
        let offset = self.start.next_multiple_of(if len * T::BYTES < 16 { T::BYTES } else { 16 });
        self.start = offset + len * T::BYTES;
        assert!(self.start <= self.end, "the regions do not fit their area");
        Region::new(offset, len)
    }

    /// Its last `len` words.
    ///
    /// # Safety
    ///
    /// As for [`take`](Self::take).
    #[inline(always)]
    pub(super) const unsafe fn take_last(&mut self, len: u32) -> Region<u32> {
        self.end -= 4 * len;
        assert!(self.start <= self.end, "the regions do not fit their area");
        Region::new(self.end, len)
    }

    /// The words that have been [taken last](Self::take_last) from [`OF_PATH`](Self::OF_PATH), and so many
    /// `buckets` of the histogram behind them. One loop of vectors clears all of these.
    ///
    /// # Safety
    ///
    /// As for [`take`](Self::take).
    #[inline(always)]
    pub(super) const unsafe fn with_histogram(&mut self, buckets: u32) -> Region<u32> {
        self.take_last(self.end % 16 / 4);
        Region::new(self.end, (ServingMemory::HISTOGRAM - self.end) / 4 + buckets)
    }

    /// # Safety
    ///
    /// As for [`take`](Self::take).
    #[inline(always)]
    pub(super) const unsafe fn note<T: Noted>(&mut self) -> Note<T> {
        Note { words: self.take(T::WORDS), of: PhantomData }
    }
}

/// The region of a span.
///
/// # Safety
///
/// In a launch of the serving kernel that the span is of, and while no region that overlays it is used.
#[inline(always)]
pub(super) const unsafe fn region<T: Scalar>(span: Span<T>) -> Region<T> {
    Region::new(span.offset, span.len)
}

/// A value that one thread leaves in shared memory for the others, or for a later step.
pub(super) trait Noted {
    const WORDS: u32;
    fn store(self, words: Shared<u32>);
    fn load(words: ReadOnly<u32>) -> Self;
}

/// The region of such a value. A barrier lies between a store and the loads of other threads.
pub(super) struct Note<T> {
    words: Region<u32>,
    of: PhantomData<T>,
}

impl<T: Noted> Note<T> {
    #[inline(always)]
    pub(super) fn load(&self) -> T {
        T::load(self.words.get())
    }

    #[inline(always)]
    pub(super) fn store(&mut self, value: T) {
        value.store(self.words.get_mut());
    }

    /// Its words, for a peer to read.
    #[inline(always)]
    pub(super) fn words(&self) -> ReadOnly<u32> {
        self.words.get()
    }
}

/// The regions that no path overlays.
pub(super) struct BlockMemory {
    pub(super) exchange: Exchange,
    pub(super) jobs: Jobs,
    pub(super) split: SplitNotes,
    /// The general path writes it before its first barrier.
    pub(super) place: Place,
    /// The fast path leaves them for the sort.
    pub(super) for_sort: SortNotes,
}

// SAFETY: no region is used.
const _: BlockMemory = unsafe { BlockMemory::new() };

impl BlockMemory {
    /// # Safety
    ///
    /// A thread of the serving kernel calls it once.
    #[inline(always)]
    pub(super) const unsafe fn new() -> Self {
        let mut scratch = Area::SCRATCH;
        let mut area = Area::LASTING;
        Self {
            exchange: Exchange {
                of_warps: scratch.take(WARP),
                of_group: scratch.take(1),
                record: area.take(4),
            },
            jobs: Jobs {
                rows: area.take(ServingMemory::MAX_ROWS),
                present: area.note(),
                done: area.take(1),
                claims: area.take(1),
            },
            split: SplitNotes {
                slab: area.take(1),
                first_entry: area.take(1),
                tally: area.take(1),
                trouble: area.note(),
            },
            place: Place::new(&mut area),
            for_sort: SortNotes::new(&mut area),
        }
    }
}

/// Where the threads of a [group](super::group) combine their values.
pub(super) struct Exchange {
    /// The extremes of each warp, and of a wide cluster.
    pub(super) of_warps: Region<u64>,
    pub(super) of_group: Region<u64>,
    /// The four words that the block tells its cluster about its keys.
    pub(super) record: Region<u32>,
}

impl Exchange {
    /// The block as a team, whose operations overwrite the extremes.
    ///
    /// # Safety
    ///
    /// All threads of the block call every operation together.
    #[inline(always)]
    pub(super) unsafe fn team<const THREADS: u32>(&mut self) -> Team<THREADS, false> {
        Team::new()
    }
}

/// The jobs of a block whose rows are [assigned](super::assign) by their lengths.
pub(super) struct Jobs {
    /// The row of each job but the first.
    pub(super) rows: Region<u32>,
    pub(super) present: Note<Job>,
    /// How many the block has had before. No register is free for that.
    pub(super) done: Region<u32>,
    /// A count of the threads that have found the first.
    pub(super) claims: Region<u32>,
}

/// Where a block hands over its part of a [split](super::split) row.
pub(super) struct SplitNotes {
    /// The number of its slab, and where that begins.
    pub(super) slab: Region<u32>,
    pub(super) first_entry: Region<u32>,
    /// Which of the slab's tallies this launch uses.
    pub(super) tally: Region<u32>,
    pub(super) trouble: Note<Trouble>,
}

/// Counts that are added up over the blocks of a cluster.
pub(super) struct ClusterSums {
    pub(super) all: Region<u32>,
    /// Those of the blocks of a lower rank.
    pub(super) ahead: Region<u32>,
}

impl ClusterSums {
    /// # Safety
    ///
    /// As for [`Area::take`].
    #[inline(always)]
    pub(super) const unsafe fn new(area: &mut Area, counts: u32) -> Self {
        Self { all: area.take(counts), ahead: area.take(counts) }
    }
}

/// The layout of the survey of the lengths, which precedes a block's first job.
pub(super) struct SurveyMemory {
    /// For each warp, a vector with the totals of its rows.
    pub(super) totals: Region<u32>,
    /// For each warp, its jobs.
    pub(super) jobs: Region<u32>,
    /// In the slots: the extent of each row that the block looks at, so that it is loaded once.
    pub(super) extents: Region<u64>,
}

// SAFETY: a span may be all zeros, and no region is used.
const _: SurveyMemory = unsafe { SurveyMemory::new(core::mem::zeroed()) };

impl SurveyMemory {
    /// # Safety
    ///
    /// No job has begun, and the `extents` are those of this launch.
    #[inline(always)]
    pub(super) const unsafe fn new(extents: Span<u64>) -> Self {
        let mut area = Area::OF_PATH;
        Self { totals: area.take(4 * WARP), jobs: area.take(WARP), extents: region(extents) }
    }
}

/// Clears a region of whole vectors. All threads of the block, and a barrier follows.
#[inline(always)]
pub(super) fn clear<const THREADS: u32>(region: &mut Region<u32>, thread_index: u32) {
    let words = region.get_mut();
    strided(4 * thread_index, words.len(), 4 * THREADS).for_each(|at| words.store16(at, Vec16([0; 4])));
}
