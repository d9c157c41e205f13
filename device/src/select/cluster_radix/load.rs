//! The load step, which initialises a block's shared memory and starts copying its keys there. A *chunk* is
//! the keys of one bulk copy, and a *stage* is the buffer that receives a chunk. A *resident* chunk keeps its
//! stage for the whole kernel.
//!
//! Contiguous keys are loaded by bulk copies (`cp.async.bulk`), which signal completion on mbarriers. A block
//! can therefore read its first chunks while the others are still in flight. Resident chunks become available
//! in [`LoadBatches`], and chunks that are streamed through the [`ring`] become available one by one. Strided
//! keys are loaded by the threads themselves.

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

/// The number of loads that each thread has in flight for strided keys, which cannot be copied in bulk.
const LOADS_IN_FLIGHT: usize = 4;

/// The division of a block's resident chunks into batches. All copies of a batch complete on one mbarrier, so
/// the first batch can be used while the others are still in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct LoadBatches {
    /// The number of keys in each batch. The last batch may have fewer.
    pub(super) keys_per_batch: u32,
    /// The number of keys in all batches together.
    resident_keys: u32,
}

impl LoadBatches {
    /// Divides the resident chunks of `range` into at most `pipeline_stages` batches.
    #[inline(always)]
    pub(super) fn for_range<K: Key, T>(range: &ChunkRange<'_, K, T>) -> Self
    where
        T: RadixTuning,
    {
        let chunk_keys = const { RadixSharedMemory::<K, T>::CHUNK_KEYS };
        let chunks = range.resident_keys.div_ceil(chunk_keys);
        Self {
            keys_per_batch: chunks.div_ceil(T::POLICY.pipeline_stages) * chunk_keys,
            resident_keys: range.resident_keys,
        }
    }

    /// Returns the number of batches.
    #[inline(always)]
    fn count(self) -> u32 {
        // This is `div_ceil` without its panic. `keys_per_batch` is 0 if no keys are resident.
        self.resident_keys.checked_div(self.keys_per_batch).map_or(0, |full_batches| {
            full_batches + u32::from(full_batches * self.keys_per_batch < self.resident_keys)
        })
    }
}

/// Initialises this block's shared memory and starts loading its keys. Includes a block barrier. The threads
/// then arrive at the cluster barrier that shows that all blocks have started, unless the group has one block
/// or `T` uses the search for large k. The group's first merge of its histograms waits at that barrier.
///
/// A batch of resident chunks can be read once [`wait_for_batch`] has returned for it, and a streamed chunk
/// once [`RingSweep::wait_for_chunk`](ring::RingSweep::wait_for_chunk) has returned for it. The resident keys
/// of a strided segment can be read as soon as this function returns.
///
/// # Safety
///
/// All threads of the group must call this together, once, and before they use the stages or any barrier. If
/// `T` streams its chunks, the segment must be contiguous.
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
                // SAFETY: only thread 0 is here, the stages are not in use yet, and a block barrier follows.
                unsafe { ring::start(segment, range) };
            } else {
                start_resident_copies(segment, range);
            }
            range.prefetch_nonresident(segment);
        }
    }
    // Clear the counters, which are the state words before `BLOCK_MIN_KEYS`.
    for word in strided(thread::index(), state_word::BLOCK_MIN_KEYS, threads) {
        memory.state.store(word, 0);
    }
    for bucket in strided(thread::index(), memory.histogram.len(), threads) {
        memory.histogram.store(bucket, 0);
    }
    if const { !T::STREAMS_CHUNKS } && !segment.is_contiguous() {
        let mut first_position = thread::index();
        while first_position < range.resident_keys {
            let mut keys = [K::ZERO; LOADS_IN_FLIGHT];
            for (i, key) in keys.iter_mut().enumerate() {
                let position = first_position + i as u32 * threads;
                if position < range.resident_keys {
                    *key = segment.load_key(range.first_index + position);
                }
            }
            for (i, key) in keys.iter().enumerate() {
                let position = first_position + i as u32 * threads;
                if position < range.resident_keys {
                    memory.staged_keys.store(position, *key);
                }
            }
            first_position += LOADS_IN_FLIGHT as u32 * threads;
        }
    }
    block::sync();
    // The search for large k does not need this cluster barrier, because no block accesses another block's
    // memory before the first barrier of the first pass.
    if const { !T::USES_LARGE_K_SEARCH } && !group.is_single_block() {
        // Blocks may access each other's memory only after all of them have arrived here. The matching wait
        // comes as late as possible, when the blocks first sum their histograms. Thread 0 fences for the
        // whole block, which suffices because of the block barrier above.
        if thread::index() == 0 {
            fence::cluster();
        }
        cluster::arrive_relaxed();
    }
}

/// Initialises the mbarriers of the batches, and starts the bulk copies of all resident chunks.
///
/// # Safety
///
/// Exactly one thread of the block must call this, before any thread uses the stages or the mbarriers. The
/// segment must be contiguous, and a block barrier must follow.
#[inline(always)]
unsafe fn start_resident_copies<K: Key, T>(segment: &Segment<'_, K>, range: &ChunkRange<'_, K, T>)
where
    T: RadixTuning,
{
    let memory = range.memory;
    let batches = LoadBatches::for_range(range);
    for batch in 0..batches.count() {
        // The only arrival comes from this thread, when it starts the batch's copies.
        Mbarrier::new(memory.barriers, batch).init(1);
    }
    // Make the initialised mbarriers visible to the bulk copies below, which complete on them.
    fence::proxy_async();
    let keys = segment.keys();
    let chunk_keys = const { RadixSharedMemory::<K, T>::CHUNK_KEYS };
    let (mut batch, mut batch_end, mut position) = (0, 0, 0);
    while position < range.resident_keys {
        if position == batch_end {
            let batch_keys = batches.keys_per_batch.min(range.resident_keys - position);
            // SAFETY: this is the only arrival of the phase, and the batch's copies transfer exactly this
            // many bytes. The bytes fit in a block's shared memory, so their number is below an mbarrier's
            // limit of 2^20 pending bytes.
            unsafe { Mbarrier::new(memory.barriers, batch).arrive_expect(batch_keys * K::BYTES) };
            batch_end = position + batch_keys;
            batch += 1;
        }
        let len = chunk_keys.min(range.resident_keys - position);
        let source = keys.slice(u64::from(range.first_index + position), len.into());
        // SAFETY: both ends of a chunk are aligned. `SegmentSplit` ensures this for the source, and the
        // layout of shared memory ensures it for the destination. No thread has accessed the stage, and the
        // mbarrier's phase expects these bytes.
        unsafe {
            bulk::copy(
                memory.staged_keys.slice(position, len),
                source,
                Mbarrier::new(memory.barriers, batch - 1),
            )
        };
        position += len;
    }
}

/// Waits until the keys of `batch` have arrived in shared memory.
///
/// # Safety
///
/// [`start`] must have returned, the segment must be contiguous, and `batch` must be less than the number of
/// [`LoadBatches`].
#[inline(always)]
pub(super) unsafe fn wait_for_batch<K: Key, T>(range: &ChunkRange<'_, K, T>, batch: u32)
where
    T: RadixTuning,
{
    // SAFETY: the mbarrier was initialised before the block barrier in `start`, and only its phase 0 is used.
    unsafe { Mbarrier::new(range.memory.barriers, batch).wait(0) };
}
