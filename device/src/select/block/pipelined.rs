//! [`block`](crate::select::block) for more segments than blocks run at once: each block selects from one
//! segment after another. Meanwhile a bulk copy brings the keys of its next segment to shared memory, the
//! *stage*, so that reading and selecting overlap (sm_90).
//!
//! Bulk copies need addresses and sizes that are multiples of 16. The other keys, few at either end of a
//! segment, are copied by threads.

use super::select;
use crate::arch::mbarrier::Mbarrier;
use crate::arch::shared::Shared;
use crate::arch::{begin_stage, block, bulk, fence, thread};
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::policy::StageMemory;

/// Selects from segments `block index`, `block index + blocks`, ….
///
/// # Safety
///
/// As for [`run`](super::run), but any number of blocks; at
/// [`LaunchParams::selecting_bytes`](cluster_topk_abi::params::LaunchParams::selecting_bytes) the dynamic
/// shared memory has a [`StageMemory`] for `ITEMS × THREADS` keys; the call is
/// [`CHECKED`](cluster_topk_abi::params::Flags::CHECKED), the keys of a segment are contiguous, and k is less
/// than their number, or the output is sorted.
#[inline(always)]
pub unsafe fn run<K: Key, const ITEMS: usize, const GROUPS: usize, const THREADS: u32>(
    params: &KernelParams,
) {
    let mut number = thread::block_index();
    if number >= params.num_segments {
        return;
    }
    let segment = |number: u32| Segment::<K>::checked(params, number.into());
    let stage = Stage::<K>::carve(params.launch.selecting_bytes, const { ITEMS as u32 * THREADS });
    if thread::index() == 0 {
        // SAFETY: one thread, before any use.
        unsafe { stage.barrier.init(1) };
        fence::proxy_async();
    }
    // SAFETY: nobody has used the stage.
    unsafe { stage.copy(&segment(number)) };
    // SAFETY: the whole block is here. The transaction barrier may be waited at after this.
    unsafe { block::sync() };
    let mut parity = 0;
    loop {
        begin_stage!("load");
        let current = segment(number);
        // The keys that threads have copied are there, too: a barrier has followed, the one above or those of
        // `select`. SAFETY: the copy has been started, and the next one is only after the barrier
        // below.
        unsafe { stage.barrier.wait(parity) };
        let held = stage.ordered_keys::<ITEMS, THREADS>(&current, KeyOrder::of(params));
        // All threads have read the stage, and are done with the segment before.
        // SAFETY: the trip count is the same in all threads.
        unsafe { block::sync() };
        number = number.saturating_add(thread::blocks());
        let is_last = number >= params.num_segments;
        if !is_last {
            // SAFETY: the barrier above.
            unsafe { stage.copy(&segment(number)) };
        }
        // SAFETY: the caller's promise, and the barrier above.
        unsafe { select::<K, ITEMS, GROUPS, THREADS>(params, current, |_| held) };
        if is_last {
            return;
        }
        parity ^= 1;
    }
}

/// The keys of a segment that a bulk copy can take.
struct Aligned {
    /// The number of keys before them.
    head: u32,
    /// Their number.
    len: u32,
}

impl Aligned {
    #[inline(always)]
    fn of<K: Key>(segment: &Segment<'_, K>) -> Self {
        let head = segment.keys().elements_to_align16().min(segment.len());
        Self { head, len: (segment.len() - head) & !(K::PER_VEC16 as u32 - 1) }
    }
}

/// Shared memory for the keys of a segment, and the barrier on which their copy completes.
#[derive(Clone, Copy)]
struct Stage<K> {
    barrier: Mbarrier,
    keys: Shared<K>,
}

impl<K: Key> Stage<K> {
    /// # Safety
    ///
    /// The launch provides [`StageMemory`] for `capacity` keys at `start`, a multiple of 16.
    #[inline(always)]
    unsafe fn carve(start: u32, capacity: u32) -> Self {
        let memory = StageMemory::of(K::BYTES, capacity);
        let barriers = Shared::carve(start, 1);
        let keys = Shared::carve(start + memory.keys, memory.len);
        Self { barrier: Mbarrier::at(barriers, 0), keys }
    }

    /// The places of a segment's keys. What a bulk copy takes starts at a multiple of 16 bytes there, too.
    #[inline(always)]
    fn places(&self, segment: &Segment<'_, K>) -> Shared<K> {
        let first = segment.keys().elements_to_align16().wrapping_neg() & (K::PER_VEC16 as u32 - 1);
        self.keys.slice(first, self.keys.len() - first)
    }

    /// Starts to copy the keys of a segment. They are there once a phase of the barrier has completed; those
    /// that a bulk copy cannot take, after a barrier of the block, too.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together; a barrier of the block has followed the last use of the
    /// stage.
    #[inline(always)]
    unsafe fn copy(&self, segment: &Segment<'_, K>) {
        let (Aligned { head, len }, places) = (Aligned::of(segment), self.places(segment));
        let own = thread::index();
        if own == 0 {
            // SAFETY: this thread is the phase's only arrival, and the copy brings these bytes, fewer than
            // 2^20.
            unsafe { self.barrier.arrive_expect(len * K::BYTES) };
            if len > 0 {
                let from = segment.keys().slice(head.into(), len.into());
                // SAFETY: both start at a multiple of 16 bytes, and whole vectors are copied. Whoever wrote
                // to the stage has fenced.
                unsafe { bulk::copy(places.slice(head, len), from, self.barrier) };
            }
        }
        let index = if own < head { own } else { own + len };
        if own < const { 2 * K::PER_VEC16 as u32 } && index < segment.len() {
            places.store(index, segment.load_key(index));
            fence::proxy_async();
        }
    }

    /// [`Segment::ordered_keys`] from the stage.
    #[inline(always)]
    fn ordered_keys<const ITEMS: usize, const STEP: u32>(
        &self,
        segment: &Segment<'_, K>,
        key_order: KeyOrder<K>,
    ) -> [K::Ordered; ITEMS] {
        let (own, places) = (thread::index(), self.places(segment));
        let from = places.slice(own, places.len() - own);
        let mut keys = [K::ZERO; ITEMS];
        if segment.len() >= const { ITEMS as u32 * STEP } {
            for (item, key) in keys.iter_mut().enumerate() {
                *key = from.load(item as u32 * STEP);
            }
        } else {
            let (left, worst) = (segment.left(own), key_order.worst());
            for (item, key) in keys.iter_mut().enumerate() {
                let at = item as u32 * STEP;
                *key = from.load_below(at, at, left, worst);
            }
        }
        key_order.ordered_each(&keys)
    }
}
