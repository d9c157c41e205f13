//! The load: initialises a block's shared memory and starts the copies of its chunks.
//!
//! Contiguous keys are loaded by bulk copies (`cp.async.bulk`), which complete on mbarriers. So a block can
//! read its first chunks while others are on their way: in [`LoadBatches`], or one by one if they are streamed
//! through the [`ring`]. Other keys are loaded by the threads.

use super::chunk_range::ChunkRange;
use super::group::RadixGroup;
use super::memory::{RadixSharedMemory, state_word};
use super::ring;
use super::tuning::RadixTuning;
use crate::arch::mbarrier::Mbarrier;
use crate::arch::{block, bulk, cluster, fence, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use crate::primitives::strided;

/// Keys that a thread loads at once if they are not adjacent in memory and cannot be copied in bulk.
const LOADS_IN_FLIGHT: usize = 4;

/// The batches of resident chunks. Each has one barrier, which all of its copies complete on, so that the
/// first batch can be used while others are on their way.
#[derive(Clone, Copy, Debug)]
pub(super) struct LoadBatches {
    /// Keys of a batch; the last may have fewer.
    pub(super) keys_per_batch: u32,
    /// All resident keys.
    resident_keys: u32,
}

impl LoadBatches {
    /// The batches of a block.
    #[inline(always)]
    pub(super) fn for_range<K: Key, T>(range: &ChunkRange<'_, K, T>) -> Self
    where
        T: RadixTuning,
    {
        let chunk = const { RadixSharedMemory::<K, T>::CHUNK_KEYS };
        let chunks = range.resident_keys.div_ceil(chunk);
        Self {
            keys_per_batch: chunks.div_ceil(T::POLICY.pipeline_stages) * chunk,
            resident_keys: range.resident_keys,
        }
    }

    /// The number of batches.
    #[inline(always)]
    fn count(self) -> u32 {
        self.resident_keys
            .checked_div(self.keys_per_batch)
            .map_or(0, |full| full + u32::from(full * self.keys_per_batch < self.resident_keys))
    }
}

/// Initialises this block's memory and starts the load.
///
/// A batch is there once [`wait`] has returned for it, and a chunk of the ring once
/// [`RingPass::wait`](ring::RingPass::wait) has. Keys that are not adjacent in memory are there at once.
///
/// # Safety
///
/// All threads of every block that works on the segment call it together, first of all.
#[inline(always)]
pub(super) unsafe fn start<K: Key, T>(
    segment: &Segment<'_, K>,
    range: &ChunkRange<'_, K, T>,
    group: &RadixGroup<K, T>,
) where
    T: RadixTuning,
{
    let memory = range.memory;
    let threads = const { RadixSharedMemory::<K, T>::THREADS };
    if thread::index() == 0 {
        segment.store_to_shared(memory.segment_words());
        if const { T::STREAMS_CHUNKS } || segment.is_contiguous() {
            if const { T::STREAMS_CHUNKS } {
                // SAFETY: one thread, first of all; the block's barrier is below.
                unsafe { ring::start(segment, range) };
            } else {
                start_resident_copies(segment, range);
            }
            range.prefetch_nonresident(segment);
        }
    }
    for at in strided(thread::index(), state_word::BLOCK_MIN_KEYS, threads) {
        memory.state.store(at, 0);
    }
    for bucket in strided(thread::index(), memory.histogram.len(), threads) {
        memory.histogram.store(bucket, 0);
    }
    if const { !T::STREAMS_CHUNKS } && !segment.is_contiguous() {
        let mut at = thread::index();
        while at < range.resident_keys {
            let mut keys = [K::ZERO; LOADS_IN_FLIGHT];
            for (row, key) in keys.iter_mut().enumerate() {
                let place = at + row as u32 * threads;
                if place < range.resident_keys {
                    *key = segment.load_key(range.first_index + place);
                }
            }
            for (row, key) in keys.iter().enumerate() {
                let place = at + row as u32 * threads;
                if place < range.resident_keys {
                    memory.staged_keys.store(place, *key);
                }
            }
            at += LOADS_IN_FLIGHT as u32 * threads;
        }
    }
    block::sync();
    // The search for large k needs no barrier here: no block uses another's memory before the barrier of its
    // first pass.
    if const { !T::USES_LARGE_K_SEARCH } && !group.is_single_block() {
        // Other blocks may use this block's memory once all have arrived, and wait for that as late as
        // possible. One thread fences for the block, whose other threads the barrier above has
        // ordered before it.
        if thread::index() == 0 {
            fence::cluster();
        }
        cluster::arrive_relaxed();
    }
}

/// Makes the barriers of the batches and starts the copies of all resident chunks.
///
/// # Safety
///
/// One thread calls it, before anyone uses the stages or the barriers.
#[inline(always)]
unsafe fn start_resident_copies<K: Key, T>(segment: &Segment<'_, K>, range: &ChunkRange<'_, K, T>)
where
    T: RadixTuning,
{
    let memory = range.memory;
    let batches = LoadBatches::for_range(range);
    for batch in 0..batches.count() {
        Mbarrier::new(memory.barriers, batch).init(1);
    }
    // This thread's copies complete on them.
    fence::proxy_async();
    let keys = segment.keys();
    let chunk = const { RadixSharedMemory::<K, T>::CHUNK_KEYS };
    let (mut batch, mut batch_end, mut at) = (0, 0, 0);
    while at < range.resident_keys {
        if at == batch_end {
            let in_batch = batches.keys_per_batch.min(range.resident_keys - at);
            // SAFETY: this thread is the phase's only arrival, and the batch's copies bring these bytes:
            // fewer than the shared memory of a block, hence fewer than 2^20.
            unsafe { Mbarrier::new(memory.barriers, batch).arrive_expect(in_batch * K::BYTES) };
            batch_end = at + in_batch;
            batch += 1;
        }
        let len = chunk.min(range.resident_keys - at);
        let from = keys.slice(u64::from(range.first_index + at), len.into());
        // SAFETY: chunks start and end on lines, in global memory by the split and in shared memory by the
        // layout; nobody has touched the stage, and the barrier's phase expects the bytes.
        unsafe {
            bulk::copy(memory.staged_keys.slice(at, len), from, Mbarrier::new(memory.barriers, batch - 1))
        };
        at += len;
    }
}

/// Waits for a batch.
///
/// # Safety
///
/// [`start`] has returned, bulk copies bring the keys, and there is a batch of that number.
#[inline(always)]
pub(super) unsafe fn wait_for_batch<K: Key, T>(range: &ChunkRange<'_, K, T>, batch: u32)
where
    T: RadixTuning,
{
    // SAFETY: the barrier was made before the block's barrier in `start`, and has one phase only, the first.
    unsafe { Mbarrier::new(range.memory.barriers, batch).wait(0) };
}
