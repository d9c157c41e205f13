//! The layout of a block's shared memory.
//!
//! Only this module and each path's own `memory` module create [regions](SharedRegion), which are arrays in
//! shared memory. A step of the kernel receives the regions that it uses as arguments, and takes those that
//! it writes by `&mut`. From the lowest address to the highest, shared memory holds:
//!
//! ```text
//! SharedArena::SCRATCH      scratch space that is valid only during one block-wide reduction
//! SharedArena::PERSISTENT   ServingBlockMemory: state that is passed between paths and jobs
//! SharedArena::PER_PATH     the state and the counters of one path          ┐
//! the histogram                                                             │ overlaid
//! the list                  the selected items                              │
//! the slot area             the keys, and later the scratch space of a sort ┘
//! ```
//!
//! **Overlays.** A block runs only one phase at a time: the fast path, the general path, or the *survey* of
//! the row lengths from which it derives its jobs. Each phase therefore has its own layout for the overlaid
//! parts. Two barriers keep the layouts apart. A phase that follows another must execute a block barrier
//! before it writes to the overlaid parts. A path must execute a barrier of the whole group before it leaves
//! a row to the other path. A region that is written before these barriers, or that another path reads,
//! belongs in [`ServingBlockMemory`].
//!
//! A [`SharedArena`] allocates regions that do not overlap. Each layout is also evaluated as a constant, so a
//! layout that does not fit its arena fails to compile. Regions whose position or size depends on the call
//! are created from [`SmemSpan`]s. The test `map_of_plans` checks that spans which are in use at the same
//! time do not overlap.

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

/// A bump allocator for a range of shared memory. The bytes `start..end` are still free.
pub(super) struct SharedArena {
    start: u32,
    end: u32,
}

impl SharedArena {
    /// Scratch space for block-wide reductions, sized for the largest block of 1,024 threads.
    const SCRATCH: Self = Self { start: 0, end: OutputTeam::<1024, false>::SCRATCH_BYTES };
    /// The arena of [`ServingBlockMemory`]. Its end is chosen so that both this arena and
    /// [`PER_PATH`](Self::PER_PATH) are large enough, which is checked at compile time.
    const PERSISTENT: Self = Self { start: Self::SCRATCH.end, end: 1792 };
    /// The arena that each path, and the survey of the row lengths, lays out in its own way.
    pub(super) const PER_PATH: Self =
        Self { start: Self::PERSISTENT.end, end: ServingMemory::HISTOGRAM_OFFSET };

    /// Allocates `len` elements from the start of the free range. A region of 16 bytes or more is aligned to
    /// 16 bytes.
    ///
    /// # Safety
    ///
    /// The region may be used only in the serving kernel, and only while no other layout uses this arena's
    /// memory.
    #[inline(always)]
    pub(super) const unsafe fn alloc<T: Scalar>(&mut self, len: u32) -> SharedRegion<T> {
        let offset = self.start.next_multiple_of(if len * T::BYTES < 16 { T::BYTES } else { 16 });
        self.start = offset + len * T::BYTES;
        assert!(self.start <= self.end, "the regions do not fit in their arena");
        SharedRegion::new(offset, len)
    }

    /// Allocates `len` words from the end of the free range.
    ///
    /// # Safety
    ///
    /// The conditions of [`alloc`](Self::alloc) apply.
    #[inline(always)]
    pub(super) const unsafe fn alloc_from_end(&mut self, len: u32) -> SharedRegion<u32> {
        self.end -= 4 * len;
        assert!(self.start <= self.end, "the regions do not fit in their arena");
        SharedRegion::new(self.end, len)
    }

    /// Returns one region that covers the arena's *tail* and the first `buckets` words of the histogram,
    /// which follows the tail. The tail is all words that were [allocated from the
    /// end](Self::alloc_from_end), and the arena must be [`PER_PATH`](Self::PER_PATH). The region is aligned
    /// to 16 bytes, so that a single loop of vector stores can clear the counters and the histogram.
    ///
    /// # Safety
    ///
    /// The conditions of [`alloc`](Self::alloc) apply.
    #[inline(always)]
    pub(super) const unsafe fn tail_and_histogram(&mut self, buckets: u32) -> SharedRegion<u32> {
        // Pad the start of the region to a multiple of 16 bytes.
        self.alloc_from_end(self.end % 16 / 4);
        SharedRegion::new(self.end, (ServingMemory::HISTOGRAM_OFFSET - self.end) / 4 + buckets)
    }

    /// Allocates a cell for one value of type `T`.
    ///
    /// # Safety
    ///
    /// The conditions of [`alloc`](Self::alloc) apply.
    #[inline(always)]
    pub(super) const unsafe fn alloc_cell<T: SharedCellValue>(&mut self) -> SharedCell<T> {
        SharedCell { words: self.alloc(T::WORDS), value_type: PhantomData }
    }
}

/// Returns the region of shared memory that `span` describes.
///
/// # Safety
///
/// The region may be used only in the launch of the serving kernel for which `span` was computed, and only
/// while no overlapping region is in use.
#[inline(always)]
pub(super) const unsafe fn region<T: Scalar>(span: SmemSpan<T>) -> SharedRegion<T> {
    SharedRegion::new(span.offset, span.len)
}

/// A value that can be stored in a [`SharedCell`], for other threads or for a later step to read.
pub(super) trait SharedCellValue {
    /// The size of the stored value, in 32-bit words.
    const WORDS: u32;
    fn store(self, words: Shared<u32>);
    fn load(words: ReadOnlyShared<u32>) -> Self;
}

/// Shared memory that holds one value of type `T`. A barrier must separate a store from other threads' loads.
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

    /// Returns the cell's raw words, so that another block of the cluster can read them.
    #[inline(always)]
    pub(super) fn words(&self) -> ReadOnlyShared<u32> {
        self.words.get()
    }
}

/// The regions of shared memory that no path overlays. They keep their contents across paths and jobs, except
/// for the minima and maxima in `exchange`, which any block-wide reduction may overwrite.
pub(super) struct ServingBlockMemory {
    pub(super) exchange: GroupExchange,
    pub(super) jobs: JobQueue,
    pub(super) split: SplitRowState,
    /// The general path's description of its row. It is not overlaid, because the general path writes it
    /// before its first barrier.
    pub(super) general_header: GeneralRowHeader,
    /// The arguments that the fast path stores for the sort that follows it.
    pub(super) sort_arguments: FastSortArguments,
}

// Evaluating the layout as a constant checks that it fits.
// SAFETY: none of the regions is accessed.
const _: ServingBlockMemory = unsafe { ServingBlockMemory::new() };

impl ServingBlockMemory {
    /// # Safety
    ///
    /// Each thread of the serving kernel may call this only once.
    #[inline(always)]
    pub(super) const unsafe fn new() -> Self {
        let mut scratch = SharedArena::SCRATCH;
        let mut arena = SharedArena::PERSISTENT;
        Self {
            exchange: GroupExchange {
                warp_min_max: scratch.alloc(WARP_SIZE),
                group_min_max: scratch.alloc(1),
                published_words: arena.alloc(4),
            },
            jobs: JobQueue {
                rows: arena.alloc(ServingMemory::MAX_ROWS_PER_BLOCK),
                current: arena.alloc_cell(),
                completed_count: arena.alloc(1),
                first_job_claims: arena.alloc(1),
            },
            split: SplitRowState {
                slab_index: arena.alloc(1),
                slab_offset: arena.alloc(1),
                counter_set: arena.alloc(1),
                recovery: arena.alloc_cell(),
            },
            general_header: GeneralRowHeader::new(&mut arena),
            sort_arguments: FastSortArguments::new(&mut arena),
        }
    }
}

/// The shared memory through which the threads of a [group](super::group) combine their values.
pub(super) struct GroupExchange {
    /// Each warp's minimum and maximum, packed into one element.
    pub(super) warp_min_max: SharedRegion<u64>,
    /// The minimum and the maximum of a whole cluster. Only clusters of more than four blocks use this.
    pub(super) group_min_max: SharedRegion<u64>,
    /// Four words that this block publishes to the other blocks of its cluster.
    pub(super) published_words: SharedRegion<u32>,
}

impl GroupExchange {
    /// Returns the block as an [`OutputTeam`], which provides block-wide operations such as a prefix sum.
    /// This borrows `self` mutably because the team's operations overwrite `warp_min_max` and
    /// `group_min_max`.
    ///
    /// # Safety
    ///
    /// All threads of the block must call each of the team's operations together.
    #[inline(always)]
    pub(super) unsafe fn team<const THREADS: u32>(&mut self) -> OutputTeam<THREADS, false> {
        OutputTeam::new()
    }
}

/// The jobs of a block whose rows are [assigned](super::assign) by their lengths.
pub(super) struct JobQueue {
    /// The row of each job, by the job's index. Entry 0 is unused, because the first job goes straight to
    /// `current`.
    pub(super) rows: SharedRegion<u32>,
    pub(super) current: SharedCell<RowJob>,
    /// The number of jobs before the current one. It is kept in shared memory because no register is free.
    pub(super) completed_count: SharedRegion<u32>,
    /// The number of threads that have claimed a row as the block's first job. It is 0 if the block has no
    /// job, and exceeds 1 only if the lengths change during the launch.
    pub(super) first_job_claims: SharedRegion<u32>,
}

/// The state of a block that works on a part of a [split](super::split) row. The row's *slab* is the part of
/// the workspace in which its blocks collect their candidates.
pub(super) struct SplitRowState {
    /// The index of the row's slab, which selects the slab's counters.
    pub(super) slab_index: SharedRegion<u32>,
    /// The offset of the row's slab from the start of all slabs, in entries.
    pub(super) slab_offset: SharedRegion<u32>,
    /// Which of the slab's two [sets of counters](super::split) this launch uses: 0 or 1.
    pub(super) counter_set: SharedRegion<u32>,
    /// The state from which the block recovers. It is stored only if the block cannot publish its candidates,
    /// or is the last block and cannot load the slab's candidates.
    pub(super) recovery: SharedCell<RecoveryState>,
}

/// An array of counts, summed element-wise over the blocks of a cluster.
pub(super) struct ClusterSums {
    pub(super) total: SharedRegion<u32>,
    /// The sums over only the blocks whose rank is lower than this block's.
    pub(super) prefix: SharedRegion<u32>,
}

impl ClusterSums {
    /// Allocates the sums for an array of `len` counts.
    ///
    /// # Safety
    ///
    /// The conditions of [`SharedArena::alloc`] apply.
    #[inline(always)]
    pub(super) const unsafe fn new(arena: &mut SharedArena, len: u32) -> Self {
        Self { total: arena.alloc(len), prefix: arena.alloc(len) }
    }
}

/// The shared memory with which a block derives its jobs from the row lengths, before it starts the first
/// job.
pub(super) struct LengthSurveyMemory {
    /// For each warp, a 16-byte vector with the length totals of the warp's rows.
    pub(super) warp_totals: SharedRegion<u32>,
    /// For each warp, the number of jobs that its rows need.
    pub(super) warp_job_counts: SharedRegion<u32>,
    /// The start and the length of each row that the block examines, cached so that they are loaded only
    /// once. This region overlays the slot area.
    pub(super) extents: SharedRegion<u64>,
}

// Evaluating the layout as a constant checks that it fits.
// SAFETY: all zeros is a valid span, and none of the regions is accessed.
const _: LengthSurveyMemory = unsafe { LengthSurveyMemory::new(core::mem::zeroed()) };

impl LengthSurveyMemory {
    /// # Safety
    ///
    /// The block must not have started a job, and the span `extents` must have been computed for this launch.
    #[inline(always)]
    pub(super) const unsafe fn new(extents: SmemSpan<u64>) -> Self {
        let mut arena = SharedArena::PER_PATH;
        Self {
            warp_totals: arena.alloc(4 * WARP_SIZE),
            warp_job_counts: arena.alloc(WARP_SIZE),
            extents: region(extents),
        }
    }
}

/// Zeroes a region that consists of whole 16-byte vectors. All threads of the block call this, and a barrier
/// must follow.
#[inline(always)]
pub(super) fn clear<const THREADS: u32>(region: &mut SharedRegion<u32>, thread_index: u32) {
    let words = region.get_mut();
    strided(4 * thread_index, words.len(), 4 * THREADS)
        .for_each(|offset| words.store16(offset, Vec16([0; 4])));
}
