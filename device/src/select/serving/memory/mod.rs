//! The shared memory of a block. Only this file and the `memory` of each path make [regions](SharedRegion). A step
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
//! earlier, or that another path reads, belongs to [`ServingBlockMemory`].
//!
//! An [`SharedArena`] hands out regions that lie apart. Each layout is also evaluated as a constant, so one that
//! does not fit its area does not compile. The regions that depend on the call are made of [`SmemSpan`]s,
//! which the test `map_of_plans` checks.

mod state;

pub(super) use state::{
    FastRowHeader, FastSortArguments, GatheredCounts, GeneralRowHeader, PieceLayout, RecoveryState, RowJob,
    RowReader,
};

use crate::arch::shared::Shared;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Scalar, Vec16};
use crate::output::team::OutputTeam;
use crate::primitives::region::{ReadOnlyShared, SharedRegion};
use crate::primitives::strided;
use cluster_topk_abi::params::SmemSpan;
use cluster_topk_abi::policy::ServingMemory;
use core::marker::PhantomData;

/// Bytes that are still free.
pub(super) struct SharedArena {
    start: u32,
    end: u32,
}

impl SharedArena {
    const SCRATCH: Self = Self { start: 0, end: OutputTeam::<1024, false>::SCRATCH_BYTES };
    const PERSISTENT: Self = Self { start: Self::SCRATCH.end, end: 1792 };
    pub(super) const PER_PATH: Self =
        Self { start: Self::PERSISTENT.end, end: ServingMemory::HISTOGRAM_OFFSET };

    /// Its first `len` elements. They are aligned for vectors, if they fill one.
    ///
    /// # Safety
    ///
    /// In a launch of the serving kernel, and while no other layout uses the area.
    #[inline(always)]
    pub(super) const unsafe fn alloc<T: Scalar>(&mut self, len: u32) -> SharedRegion<T> {
        let offset = self.start.next_multiple_of(if len * T::BYTES < 16 { T::BYTES } else { 16 });
        self.start = offset + len * T::BYTES;
        assert!(self.start <= self.end, "the regions do not fit their area");
        SharedRegion::new(offset, len)
    }

    /// Its last `len` words.
    ///
    /// # Safety
    ///
    /// As for [`alloc`](Self::alloc).
    #[inline(always)]
    pub(super) const unsafe fn alloc_from_end(&mut self, len: u32) -> SharedRegion<u32> {
        self.end -= 4 * len;
        assert!(self.start <= self.end, "the regions do not fit their area");
        SharedRegion::new(self.end, len)
    }

    /// The words that have been [taken last](Self::alloc_from_end) from [`PER_PATH`](Self::PER_PATH), and so many
    /// `buckets` of the histogram behind them. One loop of vectors clears all of these.
    ///
    /// # Safety
    ///
    /// As for [`alloc`](Self::alloc).
    #[inline(always)]
    pub(super) const unsafe fn tail_and_histogram(&mut self, buckets: u32) -> SharedRegion<u32> {
        self.alloc_from_end(self.end % 16 / 4);
        SharedRegion::new(self.end, (ServingMemory::HISTOGRAM_OFFSET - self.end) / 4 + buckets)
    }

    /// # Safety
    ///
    /// As for [`alloc`](Self::alloc).
    #[inline(always)]
    pub(super) const unsafe fn alloc_cell<T: SharedCellValue>(&mut self) -> SharedCell<T> {
        SharedCell { words: self.alloc(T::WORDS), value_type: PhantomData }
    }
}

/// The region of a span.
///
/// # Safety
///
/// In a launch of the serving kernel that the span is of, and while no region that overlays it is used.
#[inline(always)]
pub(super) const unsafe fn region<T: Scalar>(span: SmemSpan<T>) -> SharedRegion<T> {
    SharedRegion::new(span.offset, span.len)
}

/// A value that one thread leaves in shared memory for the others, or for a later step.
pub(super) trait SharedCellValue {
    const WORDS: u32;
    fn store(self, words: Shared<u32>);
    fn load(words: ReadOnlyShared<u32>) -> Self;
}

/// The region of such a value. A barrier lies between a store and the loads of other threads.
pub(super) struct SharedCell<T> {
    words: SharedRegion<u32>,
    value_type: PhantomData<T>,
}

impl<T: SharedCellValue> SharedCell<T> {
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
    pub(super) fn words(&self) -> ReadOnlyShared<u32> {
        self.words.get()
    }
}

/// The regions that no path overlays.
pub(super) struct ServingBlockMemory {
    pub(super) exchange: GroupExchange,
    pub(super) jobs: JobQueue,
    pub(super) split: SplitRowState,
    /// The general path writes it before its first barrier.
    pub(super) general_header: GeneralRowHeader,
    /// The fast path leaves them for the sort.
    pub(super) sort_arguments: FastSortArguments,
}

// SAFETY: no region is used.
const _: ServingBlockMemory = unsafe { ServingBlockMemory::new() };

impl ServingBlockMemory {
    /// # Safety
    ///
    /// A thread of the serving kernel calls it once.
    #[inline(always)]
    pub(super) const unsafe fn new() -> Self {
        let mut scratch = SharedArena::SCRATCH;
        let mut area = SharedArena::PERSISTENT;
        Self {
            exchange: GroupExchange {
                warp_min_max: scratch.alloc(WARP_SIZE),
                group_min_max: scratch.alloc(1),
                published_words: area.alloc(4),
            },
            jobs: JobQueue {
                rows: area.alloc(ServingMemory::MAX_ROWS),
                current: area.alloc_cell(),
                completed_count: area.alloc(1),
                first_job_claims: area.alloc(1),
            },
            split: SplitRowState {
                slab_index: area.alloc(1),
                slab_offset: area.alloc(1),
                counter_set: area.alloc(1),
                recovery: area.alloc_cell(),
            },
            general_header: GeneralRowHeader::new(&mut area),
            sort_arguments: FastSortArguments::new(&mut area),
        }
    }
}

/// Where the threads of a [group](super::group) combine their values.
pub(super) struct GroupExchange {
    /// The extremes of each warp, and of a wide cluster.
    pub(super) warp_min_max: SharedRegion<u64>,
    pub(super) group_min_max: SharedRegion<u64>,
    /// The four words that the block tells its cluster about its keys.
    pub(super) published_words: SharedRegion<u32>,
}

impl GroupExchange {
    /// The block as a team, whose operations overwrite the extremes.
    ///
    /// # Safety
    ///
    /// All threads of the block call every operation together.
    #[inline(always)]
    pub(super) unsafe fn team<const THREADS: u32>(&mut self) -> OutputTeam<THREADS, false> {
        OutputTeam::new()
    }
}

/// The jobs of a block whose rows are [assigned](super::assign) by their lengths.
pub(super) struct JobQueue {
    /// The row of each job but the first.
    pub(super) rows: SharedRegion<u32>,
    pub(super) current: SharedCell<RowJob>,
    /// How many the block has had before. No register is free for that.
    pub(super) completed_count: SharedRegion<u32>,
    /// A count of the threads that have found the first.
    pub(super) first_job_claims: SharedRegion<u32>,
}

/// Where a block hands over its part of a [split](super::split) row.
pub(super) struct SplitRowState {
    /// The number of its slab, and where that begins.
    pub(super) slab_index: SharedRegion<u32>,
    pub(super) slab_offset: SharedRegion<u32>,
    /// Which of the slab's tallies this launch uses.
    pub(super) counter_set: SharedRegion<u32>,
    pub(super) recovery: SharedCell<RecoveryState>,
}

/// Counts that are added up over the blocks of a cluster.
pub(super) struct ClusterSums {
    pub(super) total: SharedRegion<u32>,
    /// Those of the blocks of a lower rank.
    pub(super) prefix: SharedRegion<u32>,
}

impl ClusterSums {
    /// # Safety
    ///
    /// As for [`SharedArena::alloc`].
    #[inline(always)]
    pub(super) const unsafe fn new(area: &mut SharedArena, counts: u32) -> Self {
        Self { total: area.alloc(counts), prefix: area.alloc(counts) }
    }
}

/// The layout of the survey of the lengths, which precedes a block's first job.
pub(super) struct LengthSurveyMemory {
    /// For each warp, a vector with the totals of its rows.
    pub(super) warp_totals: SharedRegion<u32>,
    /// For each warp, its jobs.
    pub(super) warp_job_counts: SharedRegion<u32>,
    /// In the slots: the extent of each row that the block looks at, so that it is loaded once.
    pub(super) extents: SharedRegion<u64>,
}

// SAFETY: a span may be all zeros, and no region is used.
const _: LengthSurveyMemory = unsafe { LengthSurveyMemory::new(core::mem::zeroed()) };

impl LengthSurveyMemory {
    /// # Safety
    ///
    /// No job has begun, and the `extents` are those of this launch.
    #[inline(always)]
    pub(super) const unsafe fn new(extents: SmemSpan<u64>) -> Self {
        let mut area = SharedArena::PER_PATH;
        Self {
            warp_totals: area.alloc(4 * WARP_SIZE),
            warp_job_counts: area.alloc(WARP_SIZE),
            extents: region(extents),
        }
    }
}

/// Clears a region of whole vectors. All threads of the block, and a barrier follows.
#[inline(always)]
pub(super) fn clear<const THREADS: u32>(region: &mut SharedRegion<u32>, thread_index: u32) {
    let words = region.get_mut();
    strided(4 * thread_index, words.len(), 4 * THREADS).for_each(|at| words.store16(at, Vec16([0; 4])));
}
