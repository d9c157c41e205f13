//! The ring: a circular buffer of stages in shared memory. In every sweep over a block's keys, bulk copies
//! stream all of the block's keys through the ring. A *chunk* is the keys of one bulk copy, and a *stage* is
//! a buffer for one chunk. The loops in `sweep` drive the ring through [`RingSweep`].
//!
//! Chunk `c` uses stage `c mod S`, where `S` is the number of stages. If the block has no more chunks than
//! stages, each chunk is copied once and stays in its stage. Otherwise, consecutive sweeps visit the chunks
//! in opposite directions. The last `S` chunks of the previous sweep are then still in their stages, and only
//! the other chunks are copied again.
//!
//! Each stage has two mbarriers. [`full_barrier`] completes when the copy into the stage has finished, and
//! [`empty_barrier`] completes when every thread has read the chunk. Only thread 0 waits for the empty
//! barrier, before it refills the stage, so the warps need not run in lockstep. If there are several stages,
//! thread 0 refills one only after it has also read the following chunk, so that it rarely has to wait.
//!
//! Every thread arrives at the empty barrier. A warp barrier followed by one arrival per warp would be
//! slower, and Compute Sanitizer's racecheck does not recognise the ordering that it provides.

use super::chunk_range::ChunkRange;
use super::memory::{RadixSharedMemory, state_word};
use super::tuning::RadixTuning;
use crate::arch::mbarrier::Mbarrier;
use crate::arch::{bulk, fence, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use core::hint::cold_path;

/// This bit of [`state_word::RING_POSITION`] is set if the next sweep goes backward.
const BACKWARD_BIT: u32 = 1 << 31;

/// Which chunks a sweep over the ring visits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChunkScope {
    /// All of the block's chunks.
    All,
    /// Only the chunks that [`start`] has copied into the stages. Use this only before the first sweep over
    /// all chunks.
    InitiallyStaged,
}

/// The state of one sweep over the ring. It is the same in all threads of a block.
#[derive(Clone, Copy, Debug)]
pub(super) struct RingSweep {
    /// One bit for each stage: the parity of the mbarrier phase in which the stage's latest copy completes.
    phases: u32,
    /// The current chunk.
    chunk: u32,
    /// The stage that holds the current chunk.
    stage: u32,
    /// The number of chunks still to visit, including the current one.
    remaining_chunks: u32,
    /// The direction of the sweep: 1 for forward, or −1 in two's complement for backward.
    step: u32,
    /// Whether the sweep visits more chunks than there are stages, and so must refill the stages.
    refills_stages: bool,
}

impl RingSweep {
    /// Begins a sweep over the chunks in `scope`.
    #[inline(always)]
    pub(super) fn begin<K: Key, T>(range: &ChunkRange<'_, K, T>, scope: ChunkScope) -> Self
    where
        T: RadixTuning,
    {
        let (chunks, stages) = (chunk_count(range), stage_count(range));
        if chunks <= stages || scope == ChunkScope::InitiallyStaged {
            // Each stage has been filled only once, by `start`, so its copy completes in phase 0.
            return Self {
                phases: 0,
                chunk: 0,
                stage: 0,
                remaining_chunks: chunks.min(stages),
                step: 1,
                refills_stages: false,
            };
        }
        let state = range.memory.state;
        let ring_position = state.load(state_word::RING_POSITION);
        let is_backward = ring_position & BACKWARD_BIT != 0;
        Self {
            phases: state.load(state_word::STAGE_PHASES),
            chunk: if is_backward { chunks - 1 } else { 0 },
            stage: ring_position & !BACKWARD_BIT,
            remaining_chunks: chunks,
            step: if is_backward { 1u32.wrapping_neg() } else { 1 },
            refills_stages: true,
        }
    }

    /// Returns the current chunk, or `None` if all chunks have been visited.
    #[inline(always)]
    pub(super) fn current_chunk(&self) -> Option<u32> {
        (self.remaining_chunks > 0).then_some(self.chunk)
    }

    /// Waits until the current chunk has arrived in its stage, and returns the stage.
    ///
    /// # Safety
    ///
    /// [`load::start`](super::load::start) must have returned, and [`Self::current_chunk`] must be `Some`.
    #[inline(always)]
    pub(super) unsafe fn wait_for_chunk<K: Key, T>(&self, range: &ChunkRange<'_, K, T>) -> u32
    where
        T: RadixTuning,
    {
        // SAFETY: the mbarrier was initialised before the block barrier in `load::start`. We wait for the
        // phase of the stage's latest copy, and the next copy starts only after the whole block has read the
        // stage.
        unsafe { full_barrier(range, self.stage).wait(self.phases >> self.stage & 1) };
        self.stage
    }

    /// Releases the current chunk's stage and moves to the next chunk. Thread 0 also refills a stage if
    /// needed.
    ///
    /// # Safety
    ///
    /// Every thread of the block must call this once per chunk, after it has waited for the chunk and has
    /// finished reading it.
    #[inline(always)]
    pub(super) unsafe fn advance<K: Key, T>(&mut self, range: &ChunkRange<'_, K, T>)
    where
        T: RadixTuning,
    {
        let stages = stage_count(range);
        if self.refills_stages {
            if self.remaining_chunks > stages {
                // SAFETY: each thread arrives exactly once for each chunk that will be replaced.
                unsafe { empty_barrier(range, self.stage).arrive() };
                // The stage's next copy completes in the next phase, which has the opposite parity.
                self.phases ^= 1 << self.stage;
            }
            if thread::index() == 0 {
                // Tell the compiler that this branch is rare, since only one thread of the block takes it.
                cold_path();
                // SAFETY: only thread 0 is here, and it has made its own arrival above.
                unsafe { self.refill(range) };
            }
        }
        self.remaining_chunks -= 1;
        self.chunk = self.chunk.wrapping_add(self.step);
        self.stage = wrap_stage(self.stage.wrapping_add(self.step), stages, self.step);
    }

    /// If the stage of the previous chunk is needed for a later chunk, waits until all threads have read the
    /// stage, and starts the copy that refills it.
    ///
    /// # Safety
    ///
    /// Exactly one thread must call this after each chunk. If that chunk will be replaced, the thread must
    /// already have arrived at the chunk's empty barrier.
    #[inline(always)]
    unsafe fn refill<K: Key, T>(&self, range: &ChunkRange<'_, K, T>)
    where
        T: RadixTuning,
    {
        // `opaque` keeps the compiler from hoisting this code out of the loop over the chunks, where
        // registers are scarce.
        let range = &range.opaque();
        let stages = stage_count(range);
        // `lag` is the number of chunks by which the refill trails the sweep. It is normally 1, because most
        // threads have finished reading the previous chunk by now. With a single stage, it must be 0.
        let lag = u32::from(stages > 1);
        // The number of chunks that remained when the sweep was at the chunk that is to be replaced.
        let remaining_with_lag = self.remaining_chunks + lag;
        if remaining_with_lag > stages && remaining_with_lag <= chunk_count(range) {
            // `self.step & lag.wrapping_neg()` is `self.step * lag`, as `lag` is 0 or 1.
            let stage = wrap_stage(
                self.stage.wrapping_sub(self.step & lag.wrapping_neg()),
                stages,
                self.step.wrapping_neg(),
            );
            // The new chunk is `stages` chunks further along than the chunk that it replaces.
            let chunk = self.chunk.wrapping_add((stages - lag).wrapping_mul(self.step));
            // SAFETY: the empty barrier has one phase for each chunk that is replaced. The awaited phase
            // completes when all threads have arrived for the chunk that is in the stage now. `advance` has
            // already flipped the stage's bit in `phases`, so `^ 1` restores that chunk's parity.
            unsafe { empty_barrier(range, stage).wait(self.phases >> stage & 1 ^ 1) };
            // SAFETY: the whole block has read the stage, so the stage's previous copy is complete too.
            unsafe { start_chunk_copy(&range.segment(), range, chunk, stage) };
        }
    }

    /// Ends the sweep. If it has refilled the stages, records that the next sweep starts at the last chunk of
    /// this one and goes in the opposite direction.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this after the last chunk, and a block barrier must precede the
    /// next sweep.
    #[inline(always)]
    pub(super) unsafe fn end<K: Key, T>(self, range: &ChunkRange<'_, K, T>)
    where
        T: RadixTuning,
    {
        if !self.refills_stages {
            return;
        }
        // No barrier is needed before these stores. Thread 0 has refilled at least one stage, and has waited
        // for every thread before that refill. So all threads have already read these words in `begin`.
        if thread::index() == 0 {
            let state = range.memory.state;
            state.store(state_word::STAGE_PHASES, self.phases);
            let last_stage =
                wrap_stage(self.stage.wrapping_sub(self.step), stage_count(range), self.step.wrapping_neg());
            state
                .store(state_word::RING_POSITION, last_stage | if self.step == 1 { BACKWARD_BIT } else { 0 });
        }
    }
}

/// Wraps `stage` around if adding `step` has moved it past the last stage or below stage 0.
#[inline(always)]
fn wrap_stage(stage: u32, stages: u32, step: u32) -> u32 {
    if stage < stages {
        stage
    } else if step == 1 {
        0
    } else {
        stages - 1
    }
}

/// Initialises the mbarriers of the stages, and starts copying the block's first chunks, one into each stage.
///
/// # Safety
///
/// Exactly one thread of the block must call this, before any thread uses the stages or the mbarriers. A
/// block barrier must follow. The segment must be contiguous, and there may be at most `pipeline_stages`
/// stages.
#[inline(always)]
pub(super) unsafe fn start<K: Key, T>(segment: &Segment<'_, K>, range: &ChunkRange<'_, K, T>)
where
    T: RadixTuning,
{
    let used_stages = chunk_count(range).min(stage_count(range));
    for stage in 0..used_stages {
        // The only arrival at a full barrier comes from the thread that starts the copy.
        full_barrier(range, stage).init(1);
    }
    // The empty barriers are needed only if stages will be refilled.
    if chunk_count(range) > used_stages {
        for stage in 0..used_stages {
            empty_barrier(range, stage).init(const { RadixSharedMemory::<K, T>::THREADS });
        }
    }
    // Make the initialised mbarriers visible to the bulk copies below, which complete on them.
    fence::proxy_async();
    for stage in 0..used_stages {
        // Chunk `i` goes to stage `i`.
        start_chunk_copy(segment, range, stage, stage);
    }
}

/// Returns the number of stages in the ring.
#[inline(always)]
fn stage_count<K: Key, T>(range: &ChunkRange<'_, K, T>) -> u32
where
    T: RadixTuning,
{
    range.memory.staged_keys.len() / const { RadixSharedMemory::<K, T>::CHUNK_KEYS }
}

/// Returns the number of chunks that this block works on.
#[inline(always)]
fn chunk_count<K: Key, T>(range: &ChunkRange<'_, K, T>) -> u32
where
    T: RadixTuning,
{
    range.chunk_key_count().div_ceil(const { RadixSharedMemory::<K, T>::CHUNK_KEYS })
}

/// Returns the mbarrier that completes when the copy into `stage` has finished.
#[inline(always)]
fn full_barrier<K: Key, T>(range: &ChunkRange<'_, K, T>, stage: u32) -> Mbarrier
where
    T: RadixTuning,
{
    Mbarrier::new(range.memory.barriers, stage)
}

/// Returns the mbarrier that completes when every thread has read `stage`.
#[inline(always)]
fn empty_barrier<K: Key, T>(range: &ChunkRange<'_, K, T>, stage: u32) -> Mbarrier
where
    T: RadixTuning,
{
    // The empty barriers follow the full barriers in one array.
    Mbarrier::new(range.memory.barriers, const { T::POLICY.pipeline_stages } + stage)
}

/// Starts the bulk copy of `chunk` into `stage`.
///
/// # Safety
///
/// Only one thread may call this, and the stage's mbarriers must be initialised. If the stage has been filled
/// before, that copy must be complete, and all threads must have finished reading it.
#[inline(always)]
unsafe fn start_chunk_copy<K: Key, T>(
    segment: &Segment<'_, K>,
    range: &ChunkRange<'_, K, T>,
    chunk: u32,
    stage: u32,
) where
    T: RadixTuning,
{
    let chunk_keys = const { RadixSharedMemory::<K, T>::CHUNK_KEYS };
    let position = chunk * chunk_keys;
    let len = chunk_keys.min(range.chunk_key_count() - position);
    let destination = range.memory.staged_keys.slice(stage * chunk_keys, len);
    let source = segment.keys().slice(u64::from(range.first_index + position), len.into());
    let barrier = full_barrier(range, stage);
    // SAFETY: this is the only arrival of the phase, and the copy transfers exactly this many bytes, which is
    // below an mbarrier's limit of 2^20 pending bytes.
    unsafe {
        barrier.arrive_expect(len * K::BYTES);
    }
    // SAFETY: a chunk starts at an aligned address and consists of whole vectors. `SegmentSplit` ensures this
    // for the source, and the layout of shared memory ensures it for the destination.
    unsafe {
        bulk::copy(destination, source, barrier);
    }
}
