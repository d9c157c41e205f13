//! The ring: a circular buffer of stages in shared memory, through which bulk copies stream all chunks of a
//! block in every pass.
//!
//! Chunk `c` uses stage `c mod S`, where `S` is the number of stages. If the block has no more chunks than
//! stages, each chunk is copied once and stays. Otherwise each pass visits the chunks in the opposite order
//! of the pass before. The last `S` chunks of that pass are still in their stages, so only the others are
//! copied again.
//!
//! Each stage has two mbarriers: `full_barrier` completes when its copy has landed, `empty_barrier` when every thread has
//! read the chunk. Only thread 0 waits for `empty_barrier`, before it refills the stage, so warps need not keep in
//! step. It refills a stage one chunk late, so that it rarely has to wait. Every thread arrives at `empty_barrier`:
//! one arrival per warp, behind a barrier of the warp, was slower, and the compute sanitizer's racecheck does
//! not follow that order.

use super::chunk_range::ChunkRange;
use super::memory::{RadixSharedMemory, state_word};
use super::tuning::RadixTuning;
use crate::arch::mbarrier::Mbarrier;
use crate::arch::{bulk, fence, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use core::hint::cold_path;

/// Set in [`state_word::RING_POSITION`] if the next pass goes backward.
const BACKWARD_BIT: u32 = 1 << 31;

/// The chunks that a pass visits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChunkScope {
    /// All chunks.
    All,
    /// Those that are in stages before the first pass over all.
    InitiallyStaged,
}

/// A pass over the ring, the same in all threads of a block.
#[derive(Clone, Copy, Debug)]
pub(super) struct RingPass {
    /// For each stage, the parity of the phase in which its last copy completes.
    phases: u32,
    /// The current chunk.
    chunk: u32,
    /// Its stage.
    stage: u32,
    /// The number of chunks yet to visit, this one included.
    remaining_chunks: u32,
    /// 1, or −1 backward.
    step: u32,
    /// Whether stages are filled again with other chunks.
    refills_stages: bool,
}

impl RingPass {
    /// Begins a pass, at its first chunk.
    #[inline(always)]
    pub(super) fn begin<K: Key, T>(range: &ChunkRange<'_, K, T>, visit: ChunkScope) -> Self
    where
        T: RadixTuning,
    {
        let (chunks, stages) = (chunk_count(range), stage_count(range));
        if chunks <= stages || visit == ChunkScope::InitiallyStaged {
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
        let ring = state.load(state_word::RING_POSITION);
        let backward = ring & BACKWARD_BIT != 0;
        Self {
            phases: state.load(state_word::STAGE_PHASES),
            chunk: if backward { chunks - 1 } else { 0 },
            stage: ring & !BACKWARD_BIT,
            remaining_chunks: chunks,
            step: if backward { 1u32.wrapping_neg() } else { 1 },
            refills_stages: true,
        }
    }

    /// The current chunk, unless all have been visited.
    #[inline(always)]
    pub(super) fn current_chunk(&self) -> Option<u32> {
        (self.remaining_chunks > 0).then_some(self.chunk)
    }

    /// Waits until the current chunk is in its stage, and returns that.
    ///
    /// # Safety
    ///
    /// The load has been started, and there is a current chunk.
    #[inline(always)]
    pub(super) unsafe fn wait_for_chunk<K: Key, T>(&self, range: &ChunkRange<'_, K, T>) -> u32
    where
        T: RadixTuning,
    {
        // SAFETY: the barrier was made before the block barrier in `load::start`. The phase is that of the
        // stage's last copy, and the next one begins only when the whole block has read the stage.
        unsafe { full_barrier(range, self.stage).wait(self.phases >> self.stage & 1) };
        self.stage
    }

    /// Moves on to the next chunk, and has stages filled again for chunks to come.
    ///
    /// # Safety
    ///
    /// All threads of the block call it, having waited for the current chunk; this one has read it.
    #[inline(always)]
    pub(super) unsafe fn advance<K: Key, T>(&mut self, range: &ChunkRange<'_, K, T>)
    where
        T: RadixTuning,
    {
        let stages = stage_count(range);
        if self.refills_stages {
            if self.remaining_chunks > stages {
                // SAFETY: each thread arrives once for each chunk that another replaces.
                unsafe { empty_barrier(range, self.stage).arrive() };
                self.phases ^= 1 << self.stage;
            }
            if thread::index() == 0 {
                cold_path();
                // SAFETY: one thread.
                unsafe { self.refill(range) };
            }
        }
        self.remaining_chunks -= 1;
        self.chunk = self.chunk.wrapping_add(self.step);
        self.stage = wrap_stage(self.stage.wrapping_add(self.step), stages, self.step);
    }

    /// Starts the copy that refills the previous chunk's stage, if there is one, once all threads have read
    /// that chunk.
    ///
    /// # Safety
    ///
    /// One thread calls it after each chunk, having arrived for that itself.
    #[inline(always)]
    unsafe fn refill<K: Key, T>(&self, range: &ChunkRange<'_, K, T>)
    where
        T: RadixTuning,
    {
        // The compiler must not compute anything of this ahead of the loop: registers are scarce there.
        let range = &range.opaque();
        let stages = stage_count(range);
        // By now most threads have read the previous chunk, so its stage is refilled, not that of the current
        // one. A single stage leaves no choice.
        let late = u32::from(stages > 1);
        let left = self.remaining_chunks + late;
        if left > stages && left <= chunk_count(range) {
            let stage = wrap_stage(
                self.stage.wrapping_sub(self.step & late.wrapping_neg()),
                stages,
                self.step.wrapping_neg(),
            );
            // Each stage takes the chunk that is `stages` further than the one it held.
            let chunk = self.chunk.wrapping_add((stages - late).wrapping_mul(self.step));
            // SAFETY: the phase completes with the arrivals for the chunk in the stage; there is one for each
            // copy into it.
            unsafe { empty_barrier(range, stage).wait(self.phases >> stage & 1 ^ 1) };
            // SAFETY: the whole block has read the stage, and its last copy is complete.
            unsafe { start_chunk_copy(&range.segment(), range, chunk, stage) };
        }
    }

    /// Ends the pass: the next one begins where it ends, in the opposite direction.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, after the last chunk, and a barrier of the block follows
    /// before the next pass.
    #[inline(always)]
    pub(super) unsafe fn end<K: Key, T>(self, range: &ChunkRange<'_, K, T>)
    where
        T: RadixTuning,
    {
        if !self.refills_stages {
            return;
        }
        // All threads have read what is about to change: some chunk has replaced another, which waited for
        // every thread.
        if thread::index() == 0 {
            let state = range.memory.state;
            state.store(state_word::STAGE_PHASES, self.phases);
            let last =
                wrap_stage(self.stage.wrapping_sub(self.step), stage_count(range), self.step.wrapping_neg());
            state.store(state_word::RING_POSITION, last | if self.step == 1 { BACKWARD_BIT } else { 0 });
        }
    }
}

/// A stage that one step may have taken past the last of `stages`, or below the first, wrapped around.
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

/// Makes the barriers of the stages and starts the copies of the first wave, a chunk for each stage.
///
/// # Safety
///
/// One thread calls it, before anyone uses the stages or the barriers; a barrier of the block is to follow.
#[inline(always)]
pub(super) unsafe fn start<K: Key, T>(segment: &Segment<'_, K>, range: &ChunkRange<'_, K, T>)
where
    T: RadixTuning,
{
    let wave = chunk_count(range).min(stage_count(range));
    for stage in 0..wave {
        full_barrier(range, stage).init(1);
    }
    if chunk_count(range) > wave {
        for stage in 0..wave {
            empty_barrier(range, stage).init(const { RadixSharedMemory::<K, T>::THREADS });
        }
    }
    // This thread's copies complete on them.
    fence::proxy_async();
    for stage in 0..wave {
        start_chunk_copy(segment, range, stage, stage);
    }
}

/// The number of stages of this block.
#[inline(always)]
fn stage_count<K: Key, T>(range: &ChunkRange<'_, K, T>) -> u32
where
    T: RadixTuning,
{
    range.memory.staged_keys.len() / const { RadixSharedMemory::<K, T>::CHUNK_KEYS }
}

/// The number of chunks of this block.
#[inline(always)]
fn chunk_count<K: Key, T>(range: &ChunkRange<'_, K, T>) -> u32
where
    T: RadixTuning,
{
    range.chunk_key_count().div_ceil(const { RadixSharedMemory::<K, T>::CHUNK_KEYS })
}

/// The barrier of a stage that completes when its copy has landed.
#[inline(always)]
fn full_barrier<K: Key, T>(range: &ChunkRange<'_, K, T>, stage: u32) -> Mbarrier
where
    T: RadixTuning,
{
    Mbarrier::new(range.memory.barriers, stage)
}

/// The barrier of a stage that completes when every thread has read it.
#[inline(always)]
fn empty_barrier<K: Key, T>(range: &ChunkRange<'_, K, T>, stage: u32) -> Mbarrier
where
    T: RadixTuning,
{
    Mbarrier::new(range.memory.barriers, const { T::POLICY.pipeline_stages } + stage)
}

/// Starts the copy of a chunk into a stage.
///
/// # Safety
///
/// One thread; the stage's barriers are made, its last copy, if any, is complete, and all threads have read
/// what that brought.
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
    let number = chunk * chunk_keys;
    let len = chunk_keys.min(range.chunk_key_count() - number);
    let to = range.memory.staged_keys.slice(stage * chunk_keys, len);
    let from = segment.keys().slice(u64::from(range.first_index + number), len.into());
    let barrier = full_barrier(range, stage);
    // SAFETY: this thread is the phase's only arrival, and the copy brings these bytes, fewer than
    // 2^20.
    unsafe {
        barrier.arrive_expect(len * K::BYTES);
    }
    // SAFETY: chunks begin on lines and are whole vectors, in global memory by the split and in shared memory
    // by the layout.
    unsafe {
        bulk::copy(to, from, barrier);
    }
}
